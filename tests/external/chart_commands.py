"""What documents tell an operator to do with helm, kubectl and docker, done as far as that goes without a cluster: Helm
takes the flags and values, what kubectl names is in what Helm makes or was made before, and secrets are made of files
that come out of the commands above them.

usage: chart_commands.py BINARY HELM
"""

import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

import yaml

from documents import code

ROOT = pathlib.Path(__file__).resolve().parents[2]
DOCUMENTS = ["docs/operations.md", "helm/vmemkv/README.md", "docker/README.md"]
# Flags of an upgrade: with them it begins with the values of before.
REUSE = {"--reuse-values", "--reset-then-reuse-values"}
# Commands of Helm that take no chart.
PLAIN = {"test", "uninstall"}


def check(condition, message):
    if not condition:
        raise ValueError(message)


class Reader:
    """Somebody who does what a document says, from its begin to its end."""

    def __init__(self, binary, helm, folder):
        self.binary = pathlib.Path(binary).absolute()
        self.helm = pathlib.Path(helm).absolute()
        # Where vmemkv leaves its files.
        self.folder = pathlib.Path(folder)
        self.values = []
        # What there is, by kind: names.
        self.objects = {}
        # What somebody has made by hand stays.
        self.secrets, self.jobs = set(), set()
        self.ports = {}

    def do(self, line):
        """Does what a line of code says; how many commands of these tools are in it."""
        count = 0
        for part in re.split(r" && |; ", line):
            try:
                tool, *words = shlex.split(part, comments=True)
            except ValueError:
                # Nothing, or no shell.
                continue
            # Less names a command only.
            if tool in ("helm", "kubectl", "docker") and len(words) > 1:
                getattr(self, f"_{tool}")(words)
                count += 1
            elif tool == "vmemkv" and len(words) > 2 and words[0] in ("cert", "token"):
                self._make(part)
        for pod, service, port in re.findall(r"([\w-]+)\.([\w-]+)\.default\.svc:(\d+)", line):
            self._named("pod", pod)
            self._named("service", service)
            self._has_port(pod, port)
        return count

    def _make(self, command):
        """Certificates or tokens."""
        environment = {"PATH": f"{self.binary.parent}:{os.environ['PATH']}"}
        made = subprocess.run(
            ["sh", "-c", command], cwd=self.folder, env=environment, capture_output=True, text=True, check=False
        )
        check(made.returncode == 0, made.stderr)

    def _helm(self, words):
        verb, release, *flags = words
        if verb in PLAIN:
            return
        check(verb in ("install", "upgrade"), f"no check of helm {verb}")
        is_again = not REUSE.isdisjoint(flags)
        self.values = (self.values if is_again else []) + [flag for flag in flags[1:] if flag not in REUSE]
        command = [self.helm, "template", release, flags[0], *self.values]
        made = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        check(made.returncode == 0, made.stderr)
        self.objects = {}
        manifests = list(yaml.safe_load_all(made.stdout))
        for manifest in manifests:
            self._add(manifest["kind"], manifest["metadata"]["name"])
            if manifest["kind"] == "Certificate":
                self._add("secret", manifest["spec"]["secretName"])
        for manifest in manifests:
            if manifest["kind"] == "StatefulSet":
                self._look_at_set(manifest["metadata"]["name"], manifest["spec"])

    def _look_at_set(self, name, spec):
        pod = spec["template"]["spec"]
        (container,) = pod["containers"]
        self.ports[name] = {str(port["containerPort"]) for port in container["ports"]}
        for ordinal in range(spec["replicas"]):
            self._add("pod", f"{name}-{ordinal}")
            for claim in spec["volumeClaimTemplates"]:
                self._add("pvc", f"{claim['metadata']['name']}-{name}-{ordinal}")
        for volume in pod["volumes"]:
            if "secret" in volume:
                self._named("secret", volume["secret"]["secretName"])
        for source in container.get("envFrom", []):
            self._named("secret", source["secretRef"]["name"])

    def _add(self, kind, name):
        self.objects.setdefault(kind.lower(), set()).add(name)

    def _named(self, kind, name):
        known = self.objects.get(kind, set()) | {"secret": self.secrets, "job": self.jobs}.get(kind, set())
        check(name in known, f"there is no {kind} {name}, but {sorted(known)}")

    def _has_port(self, pod, port):
        ports = self.ports[pod.rpartition("-")[0]]
        check(port in ports, f"{pod} has no port {port}, but {sorted(ports)}")

    def _kubectl(self, words):
        match words:
            case ["exec", pod, "--", "vmemkv" | "rm", *_]:
                self._named("pod", pod)
            case ["exec", pod, "--", "cat", _, ">", file]:
                self._named("pod", pod)
                (self.folder / file).touch()
            case ["scale", "statefulset", name, "--replicas=0"]:
                self._named("statefulset", name)
            case ["port-forward", pod, port]:
                self._named("pod", pod)
                self._has_port(pod, port)
            case ["delete", "pvc", _, _, *_]:
                # Of pods that were stopped.
                for name in words[2:]:
                    self._named("pvc", name)
            case ["delete", "pvc", name]:
                # That of the first pod which is no more.
                claims = self.objects["pvc"]
                base, _, ordinal = name.rpartition("-")
                check(name not in claims and f"{base}-{int(ordinal) - 1}" in claims, f"{name} is none to delete")
            case ["patch" | "delete", "pvc" | "statefulset" as kind, name, *_]:
                self._named(kind, name)
            case ["create", "job", name, source]:
                self._named("cronjob", source.removeprefix("--from=cronjob/"))
                self.jobs.add(name)
            case ["logs", name]:
                self._named("job", name.removeprefix("job/"))
            case ["create", "secret", "generic", name, *sources]:
                files = [source.split("=")[-1] for source in sources if source.startswith("--from-file=")]
                missing = [file for file in files if not (self.folder / file).exists()]
                check(not missing, f"nobody has made {missing}")
                self.secrets.add(name)
            case _:
                raise ValueError(f"no check of kubectl {' '.join(words)}")

    def _docker(self, words):
        files = [file for flag, file in zip(words, words[1:]) if flag == "--file"]
        check(all((ROOT / file).exists() for file in files), f"not all of {files} are there")
        if words[0] == "compose" and "exec" in words:
            services = yaml.safe_load((ROOT / files[0]).read_text())["services"]
            service = words[words.index("exec") + 1]
            check(service in services, f"there is no service {service}")


def main():
    binary, helm = sys.argv[1:]
    count = 0
    for name in DOCUMENTS:
        with tempfile.TemporaryDirectory() as folder:
            reader = Reader(binary, helm, folder)
            for line in code((ROOT / name).read_text()):
                try:
                    count += reader.do(line)
                except ValueError as error:
                    sys.exit(f"{name}: {line}: {error}")
    print(f"chart: {count} commands of helm, kubectl and docker in documents fit what there is")


if __name__ == "__main__":
    main()
