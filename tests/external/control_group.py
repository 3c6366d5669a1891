"""A control group that bounds the memory or the processors of a process, of version 1 or 2."""

import contextlib
import fcntl
import os
import pathlib

ROOT = pathlib.Path("/sys/fs/cgroup")
# Begins the names.
PREFIX = "vmemkv-pod-"
# Of a quota of processors, as the kernel has it by default.
PERIOD_US = 100_000


class ControlGroup:
    """As a container has one. It has to be removed when its processes have ended; if this one is killed, the next
    one that makes a group does it."""

    @classmethod
    def of_memory(cls, name, limit_bytes):
        return cls(name, "memory", ("memory.limit_in_bytes", "memory.max"), limit_bytes)

    @classmethod
    def of_processors(cls, name, count):
        return cls(name, "cpu", ("cpu.cfs_quota_us", "cpu.max"), count * PERIOD_US)

    def __init__(self, name, controller, files, limit):
        """`files` take the limit, in version 1 and in version 2."""
        groups = {}
        for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            groups |= dict.fromkeys(controllers.split(","), path.strip("/"))
        if controller in groups:
            parent, file = ROOT / controller / groups[controller], files[0]
        else:
            parent, file = handing_down(controller, ROOT / groups[""]), files[1]
        self.path = parent / f"{PREFIX}{name}-{os.urandom(4).hex()}"
        with held(parent):
            remove_left(parent)
            self.path.mkdir()
            # For as long as this process lives.
            self.lock = hold(self.path)
        (self.path / file).write_text(str(limit))

    def around(self, command):
        """The command, to be run in the group."""
        return ["/bin/sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', str(self.path), *command]

    def remove(self):
        self.path.rmdir()


def handing_down(controller, own):
    """The nearest group of version 2 whose children have a controller. Above one's own: a group with processes in it
    cannot bound others below."""
    for group in own.parents:
        if group.is_relative_to(ROOT) and controller in (group / "cgroup.subtree_control").read_text().split():
            return group
    return ROOT


def hold(path, how=0):
    """Locks a folder until what this returns is closed, by the end of the process too."""
    lock = os.open(path, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | how)
    except OSError:
        os.close(lock)
        raise
    return lock


@contextlib.contextmanager
def held(path):
    lock = hold(path)
    try:
        yield
    finally:
        os.close(lock)


def remove_left(parent):
    """Removes the groups that nobody holds any more."""
    for path in parent.glob(f"{PREFIX}*"):
        # Somebody's, or one that has just gone.
        with contextlib.suppress(OSError):
            lock = hold(path, fcntl.LOCK_NB)
            try:
                path.rmdir()
            finally:
                os.close(lock)
