"""What documents, the chart, alerts and dashboards name is there: commands and their flags, settings, variables, values
of the chart, ports, files and headings, pages, and metrics, which running processes are asked for. And the other way
round: each command is in a document.

usage: documents.py BINARY ROUTER_HTTP SERVER_HTTP
"""

import functools
import json
import pathlib
import re
import subprocess
import sys
import urllib.error
import urllib.request

import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
# An older release had other names.
HISTORY = {"CHANGELOG.md"}
# What only processes with TLS export, which are not asked here.
OF_TLS = {"vmemkv_certificate_seconds_left", "vmemkv_router_certificate_seconds_left"}
# Behind what a shell begins a command.
COMMAND = re.compile(r"(?:^|\$\(|&& |\|\| |\| |; |do |until |sudo -u \w+ |-- |exec [\w-]+ )(?:[A-Z_]+=\S+ )*vmemkv (.*)")
# A document in which everything is wrong: each line has to be found.
WRONG = """
    vmemkv nod list
    vmemkv node lst
    vmemkv status --jsn
    vmemkv --adr 127.0.0.1:7400 status
    curl http://127.0.0.1:7403/metrics
`server.engine.blom`
`router.lease`
`helm install vmemkv helm/vmemkv --set server.replica=3`
`VMEMKV_SERVER__LISTN=127.0.0.1:7410`
`VMEMKV_ADRESS`
`docs/operation.md`
`/readz`
`vmemkv_engine_key`
`vmemkv_engine_state{state="ful"}`
[Runbook](operation.md)
[Alerts](operations.md#alert)
"""


class Commands:
    """The command line, as its help tells it."""

    def __init__(self, binary):
        self.binary = binary
        # Those that somebody has asked for.
        self.seen = set()

    @functools.cache
    def help(self, path):
        """Commands below one, and for each of its flags whether a value follows."""
        text = subprocess.run([self.binary, *path, "--help"], check=True, capture_output=True, text=True).stdout
        _, _, below = text.partition("\nCommands:\n")
        below = set(re.findall(r"^  ([\w-]+)", below.partition("\n\n")[0], re.MULTILINE)) - {"help"}
        flags = re.findall(r"^ +(?:(-\w), )?(--[\w-]+)( <)?", text, re.MULTILINE)
        return below, {name: bool(value) for short, long, value in flags for name in (short, long)}

    def problem(self, words):
        """What is wrong with a command's words, if anything."""
        path, words = (), iter(words)
        for word in words:
            below, flags = self.help(path)
            if not word.startswith("-"):
                if word in below:
                    path += (word,)
                    self.seen.add(path)
                elif below and re.fullmatch(r"[a-z-]+", word):
                    return f"no command {word}"
                continue
            name, _, value = word.partition("=")
            if name not in flags:
                return f"no flag {name}"
            if flags[name] and not value:
                next(words, None)
        return None

    def all(self, path=()):
        below, _ = self.help(path)
        for name in below:
            yield (*path, name)
            yield from self.all((*path, name))


def code(text):
    """The code in a document, by line: blocks, and what is between ticks."""
    text = re.sub(r" *\\\n *", " ", text)
    fenced = False
    for line in text.splitlines():
        if line.startswith("```"):
            fenced = not fenced
        elif fenced or line.startswith("    "):
            yield line.strip()
        else:
            yield from re.findall(r"`([^`]+)`", line)


def commands(line):
    """The words of each call of vmemkv in a line."""
    # What follows after some blanks is an explanation.
    line = re.split(r"\s{2,}|\s#", line)[0]
    for part in re.split(r"(?=&& |\|\| |\| |; |\$\()", line):
        called = COMMAND.search(part)
        if called:
            words = re.sub(r"[\[\]()]|'[^']*'|\"[^\"]*\"", " ", called[1]).split()
            yield [word for word in words if word not in ("..", "...")]


def headings(path):
    """The anchors of a document, as they are made of its headings."""
    titles = re.findall(r"^#+ (.+)$", path.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def broken_links(path, text):
    for target in re.findall(r"\]\(([^)\s]+)\)", text):
        if "://" in target:
            continue
        file, _, anchor = target.partition("#")
        file = (path.parent / file) if file else path
        if not file.exists():
            yield f"no file {target}"
        elif anchor and file.suffix == ".md" and anchor not in headings(file):
            yield f"no heading {target}"


def values(tree, path=()):
    """All paths of the chart's values; one that takes any name ends with a point."""
    for name, value in tree.items():
        yield ".".join((*path, name))
        if isinstance(value, dict):
            yield from values(value, (*path, name))
        if value == {}:
            yield ".".join((*path, name, ""))


def above(name):
    return name[: name.rfind(".") + 1]


def read(address, path):
    with urllib.request.urlopen(f"http://{address}{path}", timeout=60) as page:
        return page.read().decode()


class Truth:
    """What there is, as the program, two processes and the repository tell it."""

    def __init__(self, binary, addresses):
        self.addresses = addresses
        self.cli = Commands(binary)
        settings = json.loads(subprocess.run([binary, "config", "--json"], check=True, capture_output=True).stdout)
        self.names = set(values(yaml.safe_load((ROOT / "helm/vmemkv/values.yaml").read_text())))
        self.sections = "|".join({setting.partition(".")[0] for setting in settings})
        self.variables = set()
        for setting in settings:
            parts = setting.split(".")
            self.names |= {".".join(parts[:length]) for length in range(1, len(parts) + 1)}
            self.names.add(".".join([parts[0], "config", *parts[1:]]))
            self.variables.add(f"VMEMKV_{'__'.join(parts).upper()}")
        self.names = (self.names | {"server.labels."}) - {"server.config."}
        # Where processes listen, and others that the compose file and the chart know.
        places = [ROOT / name for name in ("docker/compose.yaml", "helm/vmemkv/values.yaml")]
        places = "".join([json.dumps(settings), *(path.read_text() for path in places)])
        self.ports = set(re.findall(r":(\d{4,5})\b", places))
        # What they export, also what they have not counted yet; and all of it as text.
        self.metrics_page = "".join(read(address, "/metrics") for address in addresses)
        self.metrics = set(re.findall(r"^# TYPE (\w+) ", self.metrics_page, re.MULTILINE)) | OF_TLS
        # Crates are called so too.
        self.metrics |= {f"vmemkv_{path.parent.name}" for path in ROOT.glob("*/Cargo.toml")}
        # And the target under which keys are logged.
        self.metrics.add("vmemkv_keys")
        tracked = subprocess.run(["git", "ls-files"], cwd=ROOT, check=True, capture_output=True, text=True).stdout
        self.files = tracked.splitlines()
        self.folders = {name.partition("/")[0] for name in self.files if "/" in name}
        sources = "".join((ROOT / name).read_text() for name in self.files if name.endswith(".rs"))
        # Those of commands and tests; tests also have wrong names of settings.
        self.variables |= {name for name in re.findall(r"VMEMKV_\w+", sources) if "__" not in name}

    @functools.cache
    def has_page(self, path):
        for address in self.addresses:
            try:
                read(address, path)
                return True
            except urllib.error.HTTPError as error:
                if error.code != 404:
                    return True
        return False

    def has_file(self, name):
        """Also from the folder of a crate."""
        return (ROOT / name).exists() or any(file.endswith(f"/{name}") for file in self.files)

    def wrong_code(self, line, ports):
        """What a line of code names that is not there."""
        for words in commands(line):
            problem = self.cli.problem(words)
            if problem:
                yield f"{problem}: vmemkv {' '.join(words)}"
        named = re.findall(rf"^(?:{self.sections})\.[\w.]*\w$", line) + re.findall(r"--set (\w[\w.]*)=", line)
        yield from (f"no setting or value {name}" for name in named if not self.names & {name, above(name)})
        variables = re.findall(r"\bVMEMKV_[A-Z_]*[A-Z]\b", line)
        yield from (f"no variable {name}" for name in variables if name not in self.variables)
        yield from (f"no port {port}" for port in re.findall(r"[\w.]:(\d{4,5})\b", line) if port not in ports)
        is_path = re.fullmatch(r"[\w.@-]+(?:/[\w.@-]+)*/?", line) and line.partition("/")[0] in self.folders
        if "/" in line and is_path and not self.has_file(line):
            yield f"no file {line}"
        if re.fullmatch(r"/[a-z]+(\.json)?(\?\S*)?", line) and not self.has_page(line):
            yield f"no page {line}"

    def wrong_metrics(self, text):
        for name in set(re.findall(r"\bvmemkv_[a-z_]+\b", text)) - self.metrics:
            yield f"no metric {name}"
        for label in set(re.findall(r'state=\\?"([a-z-]+)\\?"', text)):
            if f'state="{label}"' not in self.metrics_page:
                yield f"no metric has the state {label}"

    def wrong(self, path, text):
        """What is wrong with a document."""
        # Those that its own examples choose, and the next two.
        chosen = re.findall(r"(?:-port |listen [\d.]+:)(\d+)", text)
        ports = self.ports | {str(int(port) + more) for port in chosen for more in range(3)}
        for line in code(text):
            yield from self.wrong_code(line, ports)
        yield from broken_links(path, text)
        yield from self.wrong_metrics(text)


def main():
    binary, *addresses = sys.argv[1:]
    truth = Truth(binary, addresses)
    for line in WRONG.strip("\n").splitlines():
        if not list(truth.wrong(ROOT / "docs/wrong.md", line)):
            sys.exit(f"documents.py does not find what is wrong in: {line}")
    truth.cli.seen.clear()
    documents = [ROOT / name for name in truth.files if name.endswith(".md") and name not in HISTORY]
    problems = {path: list(truth.wrong(path, path.read_text())) for path in documents}
    for path in [*ROOT.glob("helm/vmemkv/alerts.yaml"), *ROOT.glob("helm/vmemkv/dashboards/*.json")]:
        problems[path] = list(truth.wrong_metrics(path.read_text()))
    lines = [f"{path.relative_to(ROOT)}: {problem}" for path, its in problems.items() for problem in its]
    lines += [f"no document has vmemkv {' '.join(path)}" for path in set(truth.cli.all()) - truth.cli.seen]
    if lines:
        sys.exit("\n".join(lines))
    print(f"documents: {len(truth.cli.seen)} commands, and what {len(documents)} documents name, are there")


if __name__ == "__main__":
    main()
