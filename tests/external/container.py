#!/usr/bin/env python3
"""A server sizes its threads, its buffers and its index by its control groups, as a container has them, not by the
machine. Needs root, for the groups, and more than 6 GiB of memory: buffers grow only from 4 GiB on.

usage: container.py BINARY WORK_DIR
"""

import contextlib
import json
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

from control_group import ControlGroup

MIB = 1 << 20
TIMEOUT_S = 60


def check(condition, what):
    if not condition:
        raise AssertionError(what)


@contextlib.contextmanager
def service(binary, work, group):
    """`vmemkv dev` in a group, which goes with it: what it says of itself."""
    with tempfile.TemporaryDirectory(dir=work) as data:
        command = [binary, "dev", "--json", "--data", f"{data}/data", "--router-port", "0", "--server-port", "0"]
        with open(f"{data}/log", "wb") as log:
            process = subprocess.Popen(group.around(command), stdout=subprocess.PIPE, stderr=log)
        try:
            ready = process.stdout.readline()
            check(ready, f"it has ended: {Path(data, 'log').read_text()[-2000:]}")
            yield json.loads(ready)
        finally:
            process.kill()
            process.wait()
            group.remove()


def gauge(address, name):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}/metrics", timeout=TIMEOUT_S) as page:
        return next(int(line.split()[1]) for line in page.read().decode().splitlines() if line.startswith(f"{name} "))


def threads_follow_the_quota(binary, work):
    with service(binary, work, ControlGroup.of_processors("container", 1)) as told:
        # Without a storm it is `io_threads`.
        readers = gauge(told["server_http"], "vmemkv_cold_read_limit")
        check(readers == 16, f"{readers} threads read from the disk, with one processor")


def sizes_follow_the_memory(binary, work):
    for limit, buffers in [(1024 * MIB, 256 * MIB), (6144 * MIB, 384 * MIB)]:
        with service(binary, work, ControlGroup.of_memory("container", limit)) as told:
            found = gauge(told["server_http"], "vmemkv_rpc_buffer_limit_bytes")
            check(found == buffers, f"{found} bytes of buffers under a limit of {limit}")
            index = gauge(told["server_http"], "vmemkv_engine_index_budget_bytes")
            check(limit // 2 < index < limit, f"{index} bytes for the index under a limit of {limit}")


def main():
    binary, work = sys.argv[1:]
    threads_follow_the_quota(binary, work)
    sizes_follow_the_memory(binary, work)
    print("container: passed")


if __name__ == "__main__":
    main()
