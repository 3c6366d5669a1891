"""Cases of runbook.py: daily work, and what is lost."""

from hosts import lines_of
from pods import Failed, run, until
from runbook_site import await_servers, check, check_keys, fill


def split(site, host):
    """Cuts the only shard at K; the ids of the halves."""
    (shard,) = host.ask("shard list")["shards"]
    host.run(site.take("Splitting shards", "vmemkv shard list"), SHARD=shard["shard_id"])
    left, right = [its["shard_id"] for its in host.ask("shard list")["shards"]]
    return left, right


def place(host, shard_id, server):
    """Moves a shard there, unless it is there."""
    (address,) = [its["address"] for its in host.ask("shard list")["shards"] if its["shard_id"] == shard_id]
    if address != server:
        host.run(f"vmemkv shard move {shard_id} {server}")


def await_given_up(host, server):
    """Waits until a server has removed what it has given away: a backup would have that, too."""

    def look():
        if any(shard["state"] == "sealed" for shard in host.ask(f"node stats {server}")["shards"]):
            raise Failed(f"{server} still has a shard that it has given away")

    until("the end of what was given away", look)


def one_machine(site):
    """Both processes by hand."""
    host = site.host("one")
    site.introduce()
    host.run(site.take("Processes and ports"))
    fill(host)
    check_keys(host)


def daily_work(site):
    """Looking, a split, a merge and moves, an update, a server that comes and one that leaves."""
    (admin, *_), servers = site.cluster(3, 3)
    fill(admin)
    admin.run(site.take("Looking", "vmemkv status"))
    admin.run(site.take("Looking", "vmemkv node log-level"))
    left, right = split(site, admin)
    admin.run(site.take("Splitting shards", "vmemkv shard merge"), LEFT=left, RIGHT=right)

    (shard,) = admin.ask("shard list")["shards"]
    place(admin, shard["shard_id"], "server-0:7410")
    move, begin, look, cancel = lines_of(site.take("Moving shards", "vmemkv"))
    admin.run(move, SHARD=shard["shard_id"])
    # Now a move that does not end by itself: the one server does not reach the other.
    elsewhere = ["ip", "-n", "server-1", "neigh", "replace", servers[2].pod.address, "lladdr", "02:00:00:00:00:01"]
    run(*elsewhere, "dev", "eth0")
    admin.run(begin, SHARD=shard["shard_id"])
    (operation,) = admin.ask("operation list --active")["operations"]
    check(str(operation["operation_id"]) in admin.run(look), "a move that runs is not listed")
    admin.run(cancel, OPERATION=operation["operation_id"])
    run("ip", "-n", "server-1", "neigh", "flush", "dev", "eth0", "nud", "permanent")
    (shard,) = admin.ask("shard list")["shards"]
    check(shard["address"] == "server-1:7410", f"the move was cancelled: {shard}")

    for server in servers:
        # Once nothing is wrong with the one before.
        until("an update", lambda server=server: server.run(site.take("Updates")))
    await_servers(admin, 3)
    servers[2].run("systemctl stop vmemkv@server")
    servers[2].run(site.take("Looking", "vmemkv engine"))
    servers[2].run("systemctl start vmemkv@server")
    await_servers(admin, 3)

    more = site.host("server-3", servers[0].settings)
    site.introduce()
    site.install(more)
    more.run(site.take("Moving shards", "systemctl"))
    await_servers(admin, 4)
    admin.run(site.take("Taking a server out", "vmemkv node drain"))
    servers[1].run("systemctl stop vmemkv@server")
    await_servers(admin, 3)
    check_keys(admin)


def lost_routers(site):
    """One is lost with its disk, then two of three."""
    routers, servers = site.cluster(3, 3)
    desk = routers[2]
    fill(desk)
    routers[1].lose("vmemkv@router")
    routers[1].run("systemctl start vmemkv@router")
    add, look, remove = lines_of(site.take("Several routers"))
    until("a new router", lambda: desk.run(add))

    def unreached():
        found = [its["router_id"] for its in desk.ask("router list")["routers"] if not its["reachable"]]
        if len(found) != 1:
            raise Failed(f"not reached are {found}")
        return found[0]

    desk.run(look)
    desk.run(remove, ID=until("the old router", unreached))
    await_servers(desk, 3)
    check(len(desk.ask("router list")["routers"]) == 3, "there are not three routers")

    for router in routers[:2]:
        router.lose("vmemkv@router")
    section = "Most routers lost"
    desk.run(site.take(section, "vmemkv router recover"))
    table, _, setting = site.take(section, "[router]").partition("\n")
    for router in routers:
        router.write("/var/lib/vmemkv/cluster.json", (desk.volume / "cluster.json").read_text())
        file = (router.root / "etc/vmemkv.toml").read_text()
        router.write("/etc/vmemkv.toml", file.replace(table, f"{table}\n{setting}"))
    desk.run(site.take(section, "systemctl stop"))
    for router in routers:
        router.run(site.take(section, "systemctl start"))
    await_servers(desk, len(servers))
    check_keys(desk)


def lost_data(site):
    """A server dies with its disk. Its keys come back from a backup, and so does a whole cluster elsewhere."""
    (admin,), servers = site.cluster(1, 3)
    fill(admin)
    left, right = split(site, admin)
    place(admin, left, "server-0:7410")
    place(admin, right, "server-1:7410")
    await_given_up(admin, "server-1:7410")
    admin.run(site.take("Backups", "vmemkv backup create"))
    backup, backup_closed, restore = lines_of(site.take("Backups", "vmemkv node backup"))
    admin.run(backup)
    servers[1].run("systemctl stop vmemkv@server")
    servers[1].run(backup_closed)
    servers[1].run("systemctl start vmemkv@server")
    await_servers(admin, 3)

    servers[1].lose("vmemkv@server")
    give_up = site.take("Taking a server out", "vmemkv node remove")
    # It has to be silent for a while.
    until("the end of what is lost", lambda: admin.run(give_up))
    await_servers(admin, 2)
    check(admin.run("vmemkv scan --keys-only") == "A\n", "what was lost is there")
    admin.run(site.take("Copies"))
    check_keys(admin)

    new, last = site.host("new"), site.host("last")
    site.introduce()
    new.run(site.take("Backups", "vmemkv router --data"))
    check_keys(new)
    last.run(restore)
    last.run(site.take("Backups", "vmemkv server --data"))
    check_keys(last, ["m", "z"])
