"""Runs containers as Docker and Kubernetes do, without either: each has a network and names of its own, a root
file system that is read-only but for its volume, and a user without rights.

All of it lives in mount, network and process namespaces that go with the process: start it by `unshare`, as
root.
"""

import dataclasses
import os
import pathlib
import signal
import subprocess
import sys
import time

from control_group import ControlGroup
from image import PATH, Image

# How long a step may take on a busy machine, seconds.
PATIENCE = 60


class Failed(Exception):
    """A command in a pod has failed; it may work later."""


def run(*command):
    subprocess.run([str(part) for part in command], check=True)


def until(what, attempt):
    """Tries until there is no error; the last one is the reason."""
    end = time.monotonic() + PATIENCE
    while True:
        try:
            return attempt()
        except (OSError, Failed) as error:
            if time.monotonic() > end:
                raise RuntimeError(f"{what}: {error}") from error
            time.sleep(0.1)


def bytes_of(size):
    """Of 512Mi, 512m or 1g."""
    units = {"k": 1 << 10, "m": 1 << 20, "g": 1 << 30}
    return int(size[:-2] if size.endswith("i") else size[:-1]) * units[size.removesuffix("i")[-1].lower()]


@dataclasses.dataclass
class Container:
    """What is to be run, and as whom."""

    name: str
    command: list
    environment: dict
    user: int
    group: int
    # User and group of the volume at /var/lib/vmemkv; the process is in this group too.
    volume_owner: tuple
    # Paths and texts of the files that it is given. Its group may read them.
    files: dict = dataclasses.field(default_factory=dict)
    # The most memory that it may take, such as 512Mi, as Kubernetes and Docker write it; `None`: any.
    memory: str | None = None


class Machine:
    """A network of pods. The logs are printed if it is left by an error."""

    def __init__(self, dockerfile, binary, folder):
        if os.getpid() != 1:
            sys.exit("pods: only as the first process of namespaces of its own: see tests/external/chart")
        self.folder = pathlib.Path(folder)
        self.image = Image(dockerfile, binary, self.folder / "image")
        self.pods = []
        # Addresses by name.
        self.names = {"localhost": "127.0.0.1"}
        # Where `ip netns` keeps its own.
        run("mount", "-t", "tmpfs", "none", os.path.realpath("/var/run"))
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "pods", "type", "bridge")
        run("ip", "address", "add", "10.0.0.1/24", "dev", "pods")
        run("ip", "link", "set", "pods", "up")

    def __enter__(self):
        return self

    def __exit__(self, kind, error, trace):
        for pod in self.pods if error else []:
            print(f"--- {pod.container.name}:\n{pod.log_end()}", file=sys.stderr)
        for pod in self.pods:
            pod.end()

    def add(self, container, name):
        """A pod on the network, under that name."""
        number = len(self.pods) + 2
        address, device = f"10.0.0.{number}", f"pod{number}"
        run("ip", "netns", "add", container.name)
        run("ip", "link", "add", device, "type", "veth", "peer", "name", "eth0", "netns", container.name)
        run("ip", "link", "set", device, "master", "pods", "up")
        run("ip", "-n", container.name, "address", "add", f"{address}/24", "dev", "eth0")
        run("ip", "-n", container.name, "link", "set", "eth0", "up")
        run("ip", "-n", container.name, "link", "set", "lo", "up")
        self.names[name] = address
        self.pods.append(Pod(container, address, self.folder / container.name, self.image))
        return self.pods[-1]

    def introduce(self):
        """Tells all pods, and this machine, who is where."""
        hosts = "".join(f"{address} {name}\n" for name, address in self.names.items())
        (self.folder / "hosts").write_text(hosts)
        run("mount", "--bind", self.folder / "hosts", "/etc/hosts")
        for pod in self.pods:
            (pod.root / "etc/hosts").write_text(hosts)

    def seal(self):
        """The same; from now on pods write to their volumes only."""
        self.introduce()
        for pod in self.pods:
            run("mount", "-o", "remount,bind,ro", pod.root)


class Pod:
    """A container at its address, with its files."""

    def __init__(self, container, address, folder, image):
        self.container = container
        self.address = address
        self.folder = folder
        self.image = image
        self.root = folder / "root"
        self.process = None
        self.memory = ControlGroup.of_memory(container.name, bytes_of(container.memory)) if container.memory else None
        folder.mkdir()
        run("cp", "--archive", "--link", image.root, self.root)
        run("mount", "--bind", self.root, self.root)
        for path in ["dev", "proc", "sys"]:
            self._mount(pathlib.Path("/", path), path, "--rbind")
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        for path, text in container.files.items():
            file = self.root / path.strip("/")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            os.chown(file, *container.volume_owner)
            file.chmod(0o440)
        volume = folder / "volume"
        volume.mkdir()
        # As a new file system has it.
        (volume / "lost+found").mkdir(mode=0o700)
        os.chown(volume, *container.volume_owner)
        volume.chmod(0o2775)
        self._mount(volume, "var/lib/vmemkv")

    def _mount(self, source, path, how="--bind"):
        (self.root / path).mkdir(parents=True, exist_ok=True)
        run("mount", how, source, self.root / path)

    def inside(self, command):
        """What runs a command in the container."""
        container = self.container
        variables = [f"{name}={value}" for name, value in container.environment.items()]
        inside = [
            *["ip", "netns", "exec", container.name],
            *["chroot", f"--userspec={container.user}:{container.group}"],
            *[f"--groups={container.volume_owner[1]}", str(self.root)],
            *["env", "-i", f"--chdir={self.image.workdir}", f"PATH={PATH}", *variables, *command],
        ]
        return self.memory.around(inside) if self.memory else inside

    def start(self):
        with open(self.folder / "log", "ab") as log:
            command = self.inside(self.container.command)
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def execute(self, *command):
        """Runs a command to its end; what it prints."""
        done = subprocess.run(
            self.inside(command), capture_output=True, text=True, timeout=PATIENCE, check=False
        )
        if done.returncode != 0:
            raise Failed(f"{command} in {self.container.name}: {done.stderr.strip()}")
        return done.stdout

    def stop(self):
        """Asks the process to end, which it has to do in order."""
        self.process.send_signal(signal.Signals[self.image.stop_signal])
        status = self.process.wait(PATIENCE)
        if status != 0:
            raise RuntimeError(f"{self.container.name} has ended with status {status} after {self.image.stop_signal}")

    def end(self):
        """Whatever it does, it is no more."""
        if self.process and self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        if self.memory:
            until(f"the memory of {self.container.name} is free", self.memory.remove)

    def check_runs(self):
        status = self.process.poll()
        if status is not None:
            raise RuntimeError(f"{self.container.name} has ended with status {status}")

    def log_end(self):
        log = self.folder / "log"
        return "\n".join(log.read_text(errors="replace").splitlines()[-30:]) if log.exists() else ""
