// Results of the other subcommands, and the machines: small tables. What is absent is said to be.
"use strict";

const PERCENT = decimals(1, " %");

// Subcommands with one figure to a line: name, title, and for each line the words, the field and its form.
const FIGURES = [
  ["splits", "Pauses of writers at splits", [
    ["Splits", "splits", whole],
    ["Pause, median", "pause_p50_ms", decimals(3, " ms")],
    ["Pause, p99.9", "pause_p999_ms", decimals(3, " ms")],
    ["Pause, longest", "pause_max_ms", decimals(3, " ms")],
    ["Inserts per second", "insert_ops_per_s", whole],
    ["Inserts lost while splits are under way", "insert_loss_pct", PERCENT],
  ]],
  ["recovery", "Restart", [
    ["Keys", "keys", whole],
    ["Open after a clean stop, cold cache", "open_s", decimals(2, " s")],
    ["Replay of the log after kill -9", "replay_mb_per_s", decimals(0, " MB/s")],
  ]],
  ["memory", "Memory of the index", [
    ["Keys", "keys", whole],
    ["Length of a key", "key_bytes", decimals(0, " B")],
    ["Resident for each key", "bytes_per_key", decimals(1, " B")],
  ]],
  ["amplification", "Amplification under random overwrites", [
    ["Disk in use over live data", "space", times],
    ["Device writes over user writes", "write", times],
    ["Length of the run", "minutes", decimals(1, " min")],
    ["Seconds without any acknowledged write", "stalls", whole],
  ]],
];

function otherResult(name) {
  return page.results.others.find((other) => other.name === name);
}

// A table with its source, or the word that there is none.
function resultBox(name, title, tableOf) {
  const other = otherResult(name);
  if (!other) {
    return make("div", { class: "result", "data-result": name },
      make("h3", null, title), make("p", { class: "none" }, NOT_MEASURED));
  }
  return make("div", { class: "result", "data-result": name },
    tableOf(other.result),
    make("details", null, make("summary", null, "How it was measured"), sourceOf(other)));
}

function jobsTable(result) {
  const heads = ["Job", "Duration", "Work", "Window", "Insert loss", "Update loss", "Scan loss"];
  const places = { mem: "in memory", ltm: "LTM" };
  const rows = result.jobs.map((job) => [
    `${job.job}, ${places[job.scenario] ?? job.scenario}`,
    decimals(2, " s")(job.duration_s),
    mebibytes(job.work_bytes),
    decimals(1, " s")(job.window_s),
    PERCENT(job.insert_loss_pct),
    PERCENT(job.update_loss_pct),
    PERCENT(job.scan_loss_pct),
  ]);
  return table("Background jobs, and what they cost those who read and write meanwhile", heads, rows);
}

function defragmentTable(result) {
  const rows = result.points.map((point) => [
    String(point.churn),
    whole(point.records),
    decimals(2, " s")(point.duration_s),
    mebibytes(point.freed_bytes),
    point.capped ? "yes" : "no",
  ]);
  return table("Defragment, by how much was overwritten", ["Churn", "Records", "Duration", "Freed", "Capped"], rows);
}

// The service over the network: every entry is a cell, with ours beside others.
function serviceBox() {
  const title = "One server over the network, beside others";
  const entries = page.results.others.filter((other) => other.name.startsWith("service "));
  if (entries.length === 0) {
    return make("div", { class: "result", "data-result": "service" },
      make("h3", null, title), make("p", { class: "none" }, NOT_MEASURED));
  }
  const heads = ["Operation, size of a value", "Server", "Operations a second", "p50 of a frame", "p99", "Ours is"];
  const row = (side, ratio) => [
    `${side.op}, ${whole(side.value_bytes)} B`,
    side.target,
    whole(side.ops_per_s),
    decimals(0, " us")(side.p50_us),
    decimals(0, " us")(side.p99_us),
    ratio === undefined ? "" : times(ratio),
  ];
  const rows = entries.flatMap(({ result }) =>
    [row(result), ...(result.others ?? []).map((side, index) => row(side, result.ratios[index]))]);
  return make("div", { class: "result", "data-result": "service" },
    table(title, heads, rows),
    make("p", { class: "note" }, "plain: a gRPC server without an engine; engine: ours without a server."),
    make("details", null, make("summary", null, "How it was measured"), entries.map(sourceOf)));
}

function drawResults() {
  const figures = FIGURES.map(([name, title, lines]) => resultBox(name, title, (result) =>
    table(title, [], lines.map(([words, field, form]) => [words, form(result[field])]))));
  document.getElementById("results").replaceChildren(
    resultBox("jobs", "Background jobs", jobsTable),
    serviceBox(),
    make("div", { class: "boxes" }, figures, resultBox("defragment", "Defragment", defragmentTable)));
}

function swapText(machine, position) {
  const stores = cells.filter((cell) => cell.environment === position).flatMap((cell) => cell.stores);
  const file = Math.max(0, ...stores.map((store) => store.median_round?.swap_file_bytes ?? 0));
  return mebibytes(machine.swap_bytes) + (file > 0 ? `; under a memory limit a file of ${mebibytes(file)}` : "");
}

function drawEnvironment() {
  const machines = page.results.environments;
  const heads = machines.length > 1 ? ["", ...machines.map((_, index) => `Machine ${index + 1}`)] : [];
  const row = (words, text) => [words, ...machines.map(text)];
  const versions = new Map();
  for (const store of cells.flatMap((cell) => cell.stores)) {
    const known = versions.get(store.store) ?? new Set();
    versions.set(store.store, known.add(store.version));
  }
  document.getElementById("machines").replaceChildren(
    table("Machine", heads, [
      row("Processor", (machine) => `${machine.cpu}, ${machine.cpus} CPUs`),
      row("Memory", (machine) => mebibytes(machine.memory_bytes)),
      row("Kernel", (machine) => machine.kernel),
      row("Device", (machine) => machine.device),
      row("File system", (machine) => machine.file_system),
      row("Swap", swapText),
      row("Transparent huge pages", (machine) => machine.huge_pages),
      row("Multi-generational LRU", (machine) => machine.mglru),
      row("Memory cgroup", (machine) => machine.cgroup),
    ]),
    table("Versions", [], [...versions].map(([store, known]) => [store, [...known].join(", ")])));
}
