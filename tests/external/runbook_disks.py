"""Cases of runbook.py: a disk that is full, and one that returns other bytes than were written."""

import pathlib
import re
import signal

from hosts import lines_of
from pods import Failed, until
from runbook_site import await_servers, check, check_keys, failure_of, fill

# What a data directory may take: the least that is allowed.
CAPACITY_BYTES = 64 << 20
# Before the records in a file of the log.
HEADER_BYTES = 4096


def owner(host, servers):
    """The server that has the only shard."""
    (shard,) = host.ask("shard list")["shards"]
    (server,) = [its for its in servers if shard["address"] == f"{its.name}:7410"]
    return server


def full_disk(site):
    """Puts are refused, until somebody deletes what nobody needs."""
    (admin,), _ = site.cluster(1, 2, {"VMEMKV_SERVER__ENGINE__CAPACITY_BYTES": CAPACITY_BYTES})
    told = admin.run(site.take("Slow disk"))
    check(re.search(r"syncs .* each, the longest ", told), f"no times of syncs: {told}")
    fill(admin)
    # Its second line is a key that has to stay.
    admin.run("vmemkv put --encoding hex " + b"old:\nm".hex() + " 00")
    admin.run("head -c 2000000 /dev/urandom >value")
    refusal = ""
    for number in range(CAPACITY_BYTES // 2_000_000):
        try:
            admin.run(f"vmemkv put old:{number} --file value")
        except Failed as error:
            refusal = str(error)
            break
    check("RESOURCE_EXHAUSTED" in refusal, f"a disk is not full: {refusal}")
    look, delete = lines_of(site.take("Disk space"))

    def is_listed():
        if "disk-full" not in admin.run(look):
            raise Failed("it is not listed")

    until("a full disk", is_listed)
    admin.run(delete)
    until("a put after the deletes", lambda: admin.run("vmemkv put new --file value"))
    check_keys(admin)


def damaged_log(site):
    """A server does not start, and does so again without the end of its log."""
    (admin,), servers = site.cluster(1, 2)
    fill(admin)
    server = owner(admin, servers)
    admin.run(f"vmemkv node checkpoint {server.name}:7410")
    keys = [f"key-{number:02}" for number in range(20)]
    fill(admin, keys)
    server.end("vmemkv@server", signal.SIGKILL)
    damage(server)
    server.run("systemctl start vmemkv@server")

    def has_ended():
        if server.services["vmemkv@server"].poll() is None:
            raise Failed("it runs")

    until("the end of a server with a damaged log", has_ended)
    stop, verify = lines_of(site.take("Damaged log", "systemctl stop"))
    server.run(stop)
    told = failure_of(server, verify)
    check(" at offset " in told, f"the damage is not named: {told}")
    copy, ask, repair, start = lines_of(site.take("Damaged log", "cp -a"))
    server.run(copy)
    (lsn,) = re.findall(r"--to-lsn (\d+)", server.run(ask))
    server.run("chown -R 4711 damaged")
    for command in [f"repair damaged --to-lsn {lsn} --yes", "backup damaged copy"]:
        told = failure_of(server, f"vmemkv engine {command}")
        check("is of user 4711" in told, f"root takes another user's files: {told}")
    server.run(repair, LSN=lsn)
    server.run(start)
    await_servers(admin, 2)
    check_keys(admin)
    left = admin.run("vmemkv scan --prefix key- --keys-only").split()
    check(0 < len(left) < len(keys) and left == keys[: len(left)], f"after the repair there are {left}")


def damage(server):
    """Changes some bytes in the middle of what the server would replay."""
    found = server.ask("engine inspect /var/lib/vmemkv/server")
    segments = found["wal_segments"]
    middle = (found["checkpoint_lsn"] + max(its["end_lsn"] for its in segments)) // 2
    (segment,) = [its for its in segments if its["start_lsn"] <= middle < its["end_lsn"]]
    with open(server.volume / "server/wal" / pathlib.Path(segment["file"]).name, "r+b") as file:
        at = HEADER_BYTES + middle - segment["start_lsn"]
        file.seek(at)
        # More than may lie between two records.
        changed = bytes(byte ^ 0xFF for byte in file.read(24))
        file.seek(at)
        file.write(changed)
