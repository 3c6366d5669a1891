// The matrix: its cells, how reasons and cells point at each other, and the figures behind a cell. Starts the page.
"use strict";

const BADGES = {
  "win-clearly": "\u2713 WIN",
  win: "WIN",
  even: "\u2248 EVEN",
  lose: "LOSE",
  "lose-clearly": "\u2717 LOSE",
  "no-rival": "no rival",
  failed: "FAILED",
};
const FLAVOURS = new Map([["seed", "Seed"], ["field", "Field"]]);

// The reason or the cell under the pointer or the focus, and the reason that was clicked.
const pointed = { reason: null, cell: null, pinned: null };

function count(found, ...badges) {
  return found.filter((cell) => badges.includes(cell.verdict.badge)).length;
}

function tally(found) {
  const parts = [
    [count(found, "win-clearly", "win"), "won"],
    [count(found, "even"), "even"],
    [count(found, "lose", "lose-clearly"), "lost"],
    [count(found, "failed"), "failed"],
    [count(found, "no-rival"), "without a rival"],
  ];
  return parts.filter(([number], index) => number > 0 || index < 3).map((part) => part.join(" ")).join(", ");
}

function isLoss(cell) {
  return cell.verdict.problems.length > 0 || ["lose", "lose-clearly", "failed"].includes(cell.verdict.badge);
}

function rivalOf(verdict) {
  return storeLabel({ store: verdict.rival, config: verdict.rival_config });
}

// Badge, ratio and rival in a line.
function outcome(verdict) {
  const badge = BADGES[verdict.badge] ?? verdict.badge;
  return verdict.ratio === null ? badge : `${badge} ${times(verdict.ratio)} vs ${rivalOf(verdict)}`;
}

function drawHead() {
  const origins = [...cells, ...page.results.others].sort((a, b) => a.measured_at.localeCompare(b.measured_at));
  const newest = origins.at(-1);
  const machine = page.results.environments[newest?.environment];
  const commits = [...new Set(origins.map((origin) => origin.commit))].reverse();
  const parts = newest ? [
    newest.measured_at.slice(0, 10),
    `${commits.length > 1 ? "commits" : "commit"} ${commits.join(", ")}`,
    `${machine.cpu}, ${machine.cpus} CPUs, ${mebibytes(machine.memory_bytes)}, ${machine.device}`,
  ] : ["Nothing was measured"];
  document.getElementById("origin").textContent = `${parts.join(" \u00b7 ")} \u00b7 ${page.generated_with}`;
}

function drawSummary() {
  const found = [...WORKLOADS.keys()].flatMap((workload) =>
    [...SCENARIOS.keys()].map((scenario) => cellOf(workload, scenario)));
  const measured = found.filter((cell) => cell !== undefined);
  const missing = found.length - measured.length;
  const flavour = FLAVOURS.get(shown.flavour) ?? shown.flavour;
  const view = `${flavour} flavour, ${threadsText(shown.threads)}: ${tally(measured)}`;
  document.getElementById("summary").textContent = `${view}${missing > 0 ? `, ${missing} ${NOT_MEASURED}` : ""}. `
    + `All ${cells.length} measured cells, both flavours and every number of threads: ${tally(cells)}.`;
  const lost = measured.filter(isLoss).map((cell) => {
    const { verdict } = cell;
    const text = [outcome(verdict), ...verdict.problems].join("; ");
    return make("li", null,
      make("button", { type: "button", onclick: () => openCell(cell) }, `${titleOf(cell)}: ${text}`));
  });
  document.getElementById("losses").replaceChildren(...lost);
}

// From a quarter of the rival to four times it, in per cent of the bar; even is in the middle.
function placeOf(ratio) {
  return 50 + 25 * Math.log2(Math.min(4, Math.max(0.25, ratio)));
}

function errorBar({ ratio, ratio_low: low, ratio_high: high }) {
  const from = placeOf(low ?? ratio);
  const width = placeOf(high ?? ratio) - from;
  return make("span", { class: "bar", "aria-hidden": "true" },
    make("span", { class: "interval", style: `left:${from}%;width:${width}%` }),
    make("span", { class: "point", style: `left:${placeOf(ratio)}%` }));
}

function oursText(verdict) {
  if (!verdict.ours) return "vmemkv has no figure";
  const ties = verdict.ties.map(variantLabel);
  return `vmemkv ${variantLabel(verdict.ours)}${ties.length > 0 ? `, tied ${ties.join(", ")}` : ""}`;
}

function reasonTag(reason) {
  const entry = page.legend.find((one) => one.reason === reason);
  return make("button", { type: "button", class: "tag", "data-reason": reason, title: entry?.title }, reason);
}

function matrixCell(workload, scenario) {
  const cell = cellOf(workload, scenario);
  const place = `${workload} ${scenario}`;
  if (!cell) {
    return make("td", { class: "cell none", "data-cell": place, "data-reasons": "" },
      make("span", { class: "badge" }, NOT_MEASURED));
  }
  const { verdict } = cell;
  const interval = typeof verdict.ratio_low === "number"
    ? `${verdict.ratio_low.toFixed(2)} to ${verdict.ratio_high.toFixed(2)}` : "one round";
  const compared = verdict.ratio === null ? [] : [
    make("span", { class: "ratio" }, times(verdict.ratio)),
    errorBar(verdict),
    make("span", { class: "small" }, interval),
  ];
  const open = make("button", { type: "button", class: "open", onclick: () => openCell(cell) },
    make("span", { class: "badge" }, BADGES[verdict.badge] ?? verdict.badge),
    compared,
    make("span", { class: "small" }, oursText(verdict)),
    verdict.rival ? make("span", { class: "small" }, `vs ${rivalOf(verdict)}`) : null,
    verdict.problems.length > 0 ? make("span", { class: "small problem" }, "with failures: see inside") : null);
  const attributes = {
    class: `cell ${verdict.badge}`, "data-cell": place, "data-reasons": verdict.reasons.join(" "),
  };
  return make("td", attributes, open, make("div", { class: "tags" }, verdict.reasons.map(reasonTag)));
}

function drawMatrix() {
  const heads = ["Workload", ...SCENARIOS.values()].map((name) => make("th", { scope: "col" }, name));
  const rows = [...WORKLOADS].map(([workload, name]) => make("tr", null,
    make("th", { scope: "row" }, name),
    [...SCENARIOS.keys()].map((scenario) => matrixCell(workload, scenario))));
  document.getElementById("matrix").replaceChildren(
    make("table", null, make("thead", null, make("tr", null, heads)), make("tbody", null, rows)));
  drawSummary();
  drawHighlight();
}

// A button that points at the cells of a reason, or of all reasons of a concept.
function legendButton(name, title) {
  return make("button", { type: "button", "data-reason": name }, make("b", null, name), ` ${title}`);
}

function legendEntry({ reason, title, text }) {
  const isAbsent = reason === "R8" && page.results.environments.every((machine) => machine.mglru !== "on");
  return make("li", { "data-reason": reason },
    legendButton(reason, isAbsent ? `${title}: not here` : title),
    make("p", null, isAbsent ? "This kernel chose what stays in memory without it; with it ratios may differ." : text));
}

function drawLegend() {
  const concepts = [...new Set(page.legend.map((entry) => entry.concept))];
  document.getElementById("legend").append(...concepts.map((concept) => {
    const entries = page.legend.filter((entry) => entry.concept === concept);
    return make("section", null,
      make("h4", null, concept ? legendButton(concept, entries[0].concept_title) : "Notes"),
      make("ul", null, entries.map(legendEntry)));
  }));
}

// Marks the cells of a reason or a concept, or the reasons of a cell, and dims the others.
function drawHighlight() {
  const name = pointed.reason ?? pointed.pinned;
  const named = page.legend.filter((entry) => name !== null && [entry.reason, entry.concept].includes(name));
  const reasons = name ? named.map((entry) => entry.reason) : pointed.cell ?? [];
  for (const cell of document.querySelectorAll("#matrix td")) {
    const has = name !== null && cell.dataset.reasons.split(" ").some((reason) => reasons.includes(reason));
    cell.classList.toggle("lit", has);
    cell.classList.toggle("dim", name !== null && !has);
  }
  for (const entry of document.querySelectorAll("#legend li")) {
    const has = reasons.includes(entry.dataset.reason);
    entry.classList.toggle("lit", has);
    entry.classList.toggle("dim", reasons.length > 0 && !has);
  }
  for (const button of document.querySelectorAll("button[data-reason]")) {
    button.setAttribute("aria-pressed", String(button.dataset.reason === pointed.pinned));
  }
}

function pointAt(element) {
  const reason = element?.closest("[data-reason]")?.dataset.reason ?? null;
  const cell = element?.closest("[data-reasons]")?.dataset.reasons.split(" ").filter(Boolean) ?? null;
  if (reason === pointed.reason && String(cell) === String(pointed.cell)) return;
  pointed.reason = reason;
  pointed.cell = cell;
  drawHighlight();
}

function pin(reason) {
  pointed.pinned = reason === pointed.pinned ? null : reason;
  drawHighlight();
}

// A finger does not hover, and the focus that a click leaves behind is none to follow: a tap pins and unpins.
function listen() {
  // A page that scrolls under a mouse that rests, as it does when the focus moves, points at nothing new.
  let rests = "";
  document.addEventListener("pointerover", (event) => {
    const place = `${event.screenX} ${event.screenY}`;
    if (event.pointerType === "mouse" && place !== rests) pointAt(event.target);
    rests = place;
  });
  document.addEventListener("focusin", (event) => {
    if (event.target.matches(":focus-visible")) pointAt(event.target);
  });
  document.addEventListener("focusout", () => pointAt(null));
  document.addEventListener("click", (event) => {
    const button = event.target.closest("button[data-reason]");
    if (button) pin(button.dataset.reason);
  });
  document.addEventListener("keydown", (event) => {
    if (event.key === "Escape" && pointed.pinned) pin(pointed.pinned);
  });
  document.addEventListener("scroll", () => { document.getElementById("tip").hidden = true; }, true);
}

// Every store of a cell with all its figures, and the command that measures them again.
function openCell(cell) {
  const dialog = document.getElementById("cell");
  const { verdict } = cell;
  const ratios = [["seed", verdict.seed_ratio], ["tuned", verdict.tuned_ratio]]
    .filter(([, ratio]) => typeof ratio === "number")
    .map(([config, ratio]) => `${times(ratio)} with ${config} settings`);
  const result = outcome(verdict);
  document.getElementById("cell-title").textContent = titleOf(cell);
  document.getElementById("cell-body").replaceChildren(
    make("p", null, `${cell.flavour} flavour, ${threadsText(cell.threads)}, ${whole(cell.records)} records, `
      + `windows of at least ${cell.seconds} s`),
    make("p", null, `${result}${ratios.length > 0 ? `; of the fastest rival: ${ratios.join(", ")}` : ""}`),
    make("ul", { class: "problem" }, verdict.problems.map((problem) => make("li", null, problem))),
    storesTable(cell),
    limitTable(cell),
    make("h3", null, "Measure it again"),
    sourceOf(cell));
  dialog.showModal();
  dialog.scrollTop = 0;
}

function storesTable(cell) {
  const heads = ["Store", "ops/s", "Rounds", "p50", "p99", "p99.9", "CPU", "Device reads", "Peak memory", "Version"];
  const microseconds = decimals(1, " us");
  const stores = [...cell.stores].sort((a, b) => (b.ops_per_s ?? 0) - (a.ops_per_s ?? 0));
  return table("Median of the rounds; the other figures are those of the round nearest to it", heads,
    stores.map((store) => {
      const round = store.median_round ?? {};
      return [
        storeLabel(store),
        store.failure ? `failed: ${store.failure}` : whole(store.ops_per_s),
        store.rounds.length > 0 ? store.rounds.map(whole).join("  ") : null,
        microseconds(round.p50_us),
        microseconds(round.p99_us),
        microseconds(round.p999_us),
        decimals(2, " s")(round.cpu_s),
        whole(round.device_reads),
        mebibytes(round.peak_rss_bytes),
        store.verified ? store.version : `${store.version}, NOT VERIFIED`,
      ];
    }));
}

// What each store used of the memory limit; nothing for a cell without one.
function limitTable(cell) {
  const rows = cell.stores.filter((store) => store.median_round?.memory_limit_bytes).map((store) => {
    const { memory_limit_bytes: limit, memory_peak_bytes: peak, swap_peak_bytes: swap } = store.median_round;
    return [storeLabel(store), ...[limit, peak, swap].map(mebibytes)];
  });
  return rows.length > 0 ? table("Memory, page cache included", ["Store", "Limit", "Peak", "Peak of swap"], rows) : "";
}

// One of a few: a group of radio buttons.
function choice(title, name, options, chosen, choose) {
  return make("fieldset", { class: "choice" },
    make("legend", null, title),
    options.map(([value, words]) => make("label", null,
      make("input", { type: "radio", name, value, checked: value === chosen, onchange: () => choose(value) }),
      make("span", null, words))));
}

function drawSwitches() {
  const threads = [...new Set(cells.map((cell) => cell.threads))].sort((a, b) => a - b);
  const flavours = [...FLAVOURS].filter(([flavour]) => cells.some((cell) => cell.flavour === flavour));
  shown.threads = threads.includes(32) ? 32 : threads.at(-1) ?? 32;
  shown.flavour = flavours[0]?.[0] ?? "seed";
  document.getElementById("switches").append(
    choice("Flavour", "flavour", flavours, shown.flavour, (flavour) => {
      shown.flavour = flavour;
      drawMatrix();
      drawCharts();
    }),
    choice("Threads", "threads", threads.map((number) => [number, String(number)]), shown.threads, (number) => {
      shown.threads = number;
      drawMatrix();
      drawTimelines();
    }),
    choice("Colours", "scheme", [["auto", "Auto"], ["light", "Light"], ["dark", "Dark"]], "auto", (scheme) => {
      document.documentElement.dataset.scheme = scheme;
      drawCharts();
    }));
}

function drawCharts() {
  drawThroughput();
  drawTimelines();
}

function start() {
  drawHead();
  drawSwitches();
  drawLegend();
  drawMatrix();
  drawResults();
  drawEnvironment();
  drawCharts();
  listen();
  const dialog = document.getElementById("cell");
  dialog.addEventListener("click", (event) => { if (event.target === dialog) dialog.close(); });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", drawCharts);
  new ResizeObserver(() => requestAnimationFrame(fitCharts)).observe(document.querySelector("main"));
}

start();
