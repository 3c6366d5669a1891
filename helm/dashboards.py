#!/usr/bin/env python3
"""The dashboards of vmemkv/dashboards, for Grafana 9 and newer.

usage: dashboards.py [--write]        without --write it only looks, and fails if they differ
"""

import json
import pathlib
import sys

FOLDER = pathlib.Path(__file__).resolve().parent / "vmemkv/dashboards"
SOURCE = {"type": "prometheus", "uid": "${datasource}"}
CLUSTER = 'job="vmemkv", release="$release"'
NODE = CLUSTER + ', instance="$instance"'
PER_S = "[$__rate_interval]"
COLUMNS = 24


def rate(name, labels):
    return f"rate(vmemkv_{name}{{{labels}}}{PER_S})"


def graph(title, unit, *queries, stacked=False):
    """Lines over time. A query is its expression and the name of its lines."""
    custom = {"fillOpacity": 15, "showPoints": "never", "stacking": {"mode": "normal" if stacked else "none"}}
    return panel("timeseries", title, unit, queries, (12, 8), custom=custom) | {
        "options": {"tooltip": {"mode": "multi", "sort": "desc"}, "legend": {"showLegend": True}},
    }


def number(title, unit, expression, *, wrong_below=None):
    """The latest value; red if it is below what it has to be."""
    steps = [{"color": "green", "value": None}]
    if wrong_below is not None:
        steps = [{"color": "red", "value": None}, {"color": "green", "value": wrong_below}]
    return panel("stat", title, unit, [(expression, "")], (4, 4), thresholds={"mode": "absolute", "steps": steps}) | {
        "options": {"reduceOptions": {"calcs": ["lastNotNull"]}},
    }


def panel(kind, title, unit, queries, size, **defaults):
    targets = [
        {"refId": chr(ord("A") + place), "datasource": SOURCE, "expr": expression, "legendFormat": legend}
        for place, (expression, legend) in enumerate(queries)
    ]
    return {
        "type": kind,
        "title": title,
        "datasource": SOURCE,
        "gridPos": dict(zip("wh", size)),
        "fieldConfig": {"defaults": {"unit": unit, "min": 0, **defaults}, "overrides": []},
        "targets": targets,
    }


def choice(name, query):
    return {
        "name": name,
        "type": "query",
        "datasource": SOURCE,
        "definition": query,
        "query": {"query": query, "refId": name},
        "refresh": 2,
        "sort": 1,
    }


def dashboard(name, title, panels, *, of_one_node=False):
    """Panels from left to right, those of a row as high as each other."""
    x = y = height = 0
    for place, each in enumerate(panels, 1):
        at = each["gridPos"]
        if x + at["w"] > COLUMNS or (x and at["h"] != height):
            x, y = 0, y + height
        each["id"] = place
        at |= {"x": x, "y": y}
        x, height = x + at["w"], at["h"]
    variables = [
        {"name": "datasource", "type": "datasource", "query": "prometheus"},
        choice("release", 'label_values(up{job="vmemkv"}, release)'),
    ]
    if of_one_node:
        variables.append(choice("instance", f"label_values(vmemkv_ready{{{CLUSTER}}}, instance)"))
    return {
        "uid": f"vmemkv-{name}",
        "title": f"vmemkv: {title}",
        "tags": ["vmemkv"],
        "schemaVersion": 37,
        "editable": True,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "links": [{"type": "dashboards", "tags": ["vmemkv"], "title": "vmemkv", "keepTime": True, "includeVars": True}],
        "templating": {"list": variables},
        "panels": panels,
    }


def cluster():
    def of_nodes(name):
        return f"vmemkv_{name}{{{CLUSTER}}}"

    calls, errors = rate("rpc_calls_total", CLUSTER), rate("rpc_errors_total", CLUSTER)
    by_router = rate("router_calls_total", CLUSTER)
    return [
        number("Healthy", "bool_yes_no", f"min({of_nodes('router_healthy')})", wrong_below=1),
        number("Routers have a leader", "bool_yes_no", f"max({of_nodes('router_leads')})", wrong_below=1),
        number("Servers that serve", "none", f"sum({of_nodes('ready')})"),
        number("Shards", "none", f"max({of_nodes('router_shards')})"),
        number("Keys", "short", f"sum({of_nodes('engine_keys')})"),
        number("Live data", "bytes", f"sum({of_nodes('engine_value_live_bytes')})"),
        graph("Calls of servers", "reqps", (f"sum by (method) ({calls})", "{{method}}"), stacked=True),
        graph("Calls that end in an error", "reqps", (f"sum by (method) ({errors})", "{{method}}"), stacked=True),
        graph("Calls of routers", "reqps", (f"sum by (instance) ({by_router})", "{{instance}}"), stacked=True),
        graph("Servers by state", "none", (f"max by (state) ({of_nodes('router_nodes')})", "{{state}}")),
        graph("Live data of each server", "bytes", (of_nodes("engine_value_live_bytes"), "{{instance}}")),
        graph("Splits, merges and moves under way", "none", (f"max({of_nodes('router_active_operations')})", "all")),
    ]


def node():
    def of_node(name):
        return f"vmemkv_{name}{{{NODE}}}"

    calls = rate("rpc_calls_total", NODE)
    refused = ["shed", "refused_no_lease", "misrouted", "stopped_by_deadline", "stopped_by_caller"]
    return [
        number("Serves", "bool_yes_no", of_node("ready"), wrong_below=1),
        number("Engine is healthy", "bool_yes_no", of_node("engine_healthy"), wrong_below=1),
        number("Lease left", "s", of_node("lease_left_seconds")),
        number("Shards", "none", of_node("shards")),
        number("Keys", "short", of_node("engine_keys")),
        number("Calls under way", "none", of_node("rpc_in_flight")),
        graph("Calls", "reqps", (f"sum by (method) ({calls})", "{{method}}"), stacked=True),
        graph(
            "Time of a call, mean; a stream is one call",
            "s",
            (f"sum by (method) ({rate('rpc_seconds_total', NODE)}) / sum by (method) ({calls})", "{{method}}"),
        ),
        graph("Calls refused or stopped", "reqps", *((rate(f"rpc_{why}_total", NODE), why) for why in refused)),
        graph("State of the engine", "none", (of_node("engine_state"), "{{state}}")),
        graph("Jobs that an operator has started", "none", (of_node("job_running"), "{{kind}}")),
        graph(
            "Disk",
            "bytes",
            (of_node("engine_disk_capacity_bytes"), "capacity"),
            (of_node("engine_disk_free_bytes"), "free"),
            (of_node("engine_value_live_bytes"), "live data"),
        ),
        graph(
            "Memory of the index",
            "bytes",
            (of_node("engine_index_budget_bytes"), "budget"),
            (of_node("engine_index_bytes"), "used"),
        ),
    ]


def engine():
    def per_second(name):
        return rate(f"engine_{name}_total", NODE)

    def of_engine(name):
        return f"vmemkv_engine_{name}{{{NODE}}}"

    operations = ["puts", "deletes", "get_hits", "get_misses", "scan_entries"]
    return [
        graph("Operations", "ops", *((per_second(name), name.replace("_", " ")) for name in operations)),
        graph("Time that writers wait, for each second", "s", (per_second("stall_seconds"), "{{cause}}"), stacked=True),
        graph("Syncs of the log", "ops", (per_second("wal_fsyncs"), "syncs")),
        graph("Time of a sync, mean", "s", (f"{per_second('wal_fsync_seconds')} / {per_second('wal_fsyncs')}", "sync")),
        graph("Log written", "Bps", (per_second("wal_bytes"), "log")),
        graph("Log that a restart would read", "bytes", (of_engine("wal_replay_bytes"), "log")),
        graph(
            "Values",
            "bytes",
            (of_engine("value_live_bytes"), "live"),
            (of_engine("value_dead_bytes"), "dead"),
            stacked=True,
        ),
        graph(
            "Scans that wait for the disk",
            "ops",
            (per_second("scan_cold_jumps"), "jumps between records"),
            (per_second("scan_fetched"), "values asked for ahead"),
        ),
        graph(
            "Records copied by jobs, and space freed",
            "Bps",
            (per_second("order_bytes"), "put in key order"),
            (per_second("defragment_copied_bytes"), "copied to free space"),
            (per_second("defragment_freed_bytes"), "freed"),
        ),
        graph(
            "Keys that wait to be sorted",
            "short",
            (of_engine("append_entries"), "all"),
            (of_engine("frozen_entries"), "being merged"),
        ),
        graph(
            "Jobs in an hour",
            "none",
            *(
                (f"increase(vmemkv_engine_{name}_total{{{NODE}}}[1h])", name.replace("_", " "))
                for name in [
                    "reorganizes",
                    "checkpoints",
                    "checkpoints_failed",
                    "shard_splits",
                    "shard_merges",
                    "defragments",
                    "order_runs",
                ]
            ),
        ),
        graph(
            "Time in jobs, for each second",
            "s",
            *(
                (per_second(f"{name}_seconds"), name.replace("_", " "))
                for name in ["reorganize", "checkpoint", "shard_change", "defragment", "order"]
            ),
        ),
        graph(
            "Refused for want of space, and damaged",
            "ops",
            (per_second("memory_refusals"), "memory"),
            (per_second("disk_refusals"), "disk"),
            (per_second("corrupt_reads"), "damaged records"),
        ),
    ]


def main():
    for name, its in {
        "cluster": dashboard("cluster", "cluster", cluster()),
        "node": dashboard("node", "server", node(), of_one_node=True),
        "engine": dashboard("engine", "engine of a server", engine(), of_one_node=True),
    }.items():
        file, text = FOLDER / f"{name}.json", json.dumps(its, indent=1) + "\n"
        if sys.argv[1:] == ["--write"]:
            file.write_text(text)
        elif sys.argv[1:]:
            sys.exit(__doc__)
        elif not file.exists() or file.read_text() != text:
            sys.exit(f"{file} is not what helm/dashboards.py makes: run it with --write")


if __name__ == "__main__":
    main()
