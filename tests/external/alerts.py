"""Each alert of the chart fires when it should, alone, and none does in a cluster that is well.

usage: alerts.py PROMTOOL FOLDER
"""

import pathlib
import re
import subprocess
import sys

import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
ALERTS = ROOT / "helm/vmemkv/alerts.yaml"
RUNBOOK = ROOT / "docs/operations.md"
# What a cluster says each minute when all is well, in promtool's notation: first value, then what is added.
WELL = {
    'up{instance="router"}': "1+0x60",
    'up{instance="server"}': "1+0x60",
    "vmemkv_router_leads": "1+0x60",
    "vmemkv_router_healthy": "1+0x60",
    'vmemkv_router_nodes{state="up"}': "3+0x60",
    'vmemkv_router_nodes{state="down"}': "0+0x60",
    "vmemkv_ready": "1+0x60",
    "vmemkv_certificate_seconds_left": "3000000-60x60",
    "vmemkv_router_certificate_seconds_left": "3000000-60x60",
    'vmemkv_engine_state{state="healthy"}': "1+0x60",
    'vmemkv_engine_state{state="read-only"}': "0+0x60",
    'vmemkv_engine_state{state="disk-full"}': "0+0x60",
    'vmemkv_engine_state{state="memory-full"}': "0+0x60",
    "vmemkv_engine_corrupt_reads_total": "3+0x60",
    "vmemkv_engine_checkpoints_failed_total": "1+0x60",
    "vmemkv_engine_value_live_bytes": "690+0x60",
    "vmemkv_engine_disk_capacity_bytes": "1000+0x60",
    "vmemkv_engine_index_bytes": "840+0x60",
    "vmemkv_engine_index_budget_bytes": "1000+0x60",
    # 4 ms each.
    "vmemkv_engine_wal_fsyncs_total": "0+1000x60",
    "vmemkv_engine_wal_fsync_seconds_total": "0+4x60",
    "vmemkv_rpc_shed_total": "7+0x60",
    "vmemkv_rpc_buffer_shed_total": "2+0x60",
    "vmemkv_router_shed_total": "5+0x60",
    "vmemkv_router_buffer_shed_total": "3+0x60",
}
# What is different when something is wrong, and should raise this alert only.
WRONG = {
    "VmemkvNoLeader": {"vmemkv_router_leads": "0+0x60"},
    "VmemkvServerDown": {'vmemkv_router_nodes{state="down"}': "1+0x60"},
    "VmemkvReadOnly": {'vmemkv_engine_state{state="read-only"}': "1+0x60"},
    "VmemkvDiskFull": {'vmemkv_engine_state{state="disk-full"}': "1+0x60"},
    "VmemkvMemoryFull": {'vmemkv_engine_state{state="memory-full"}': "1+0x60"},
    "VmemkvDamagedRecords": {"vmemkv_engine_corrupt_reads_total": "3+1x60"},
    "VmemkvCheckpointsFail": {"vmemkv_engine_checkpoints_failed_total": "1+1x60"},
    "VmemkvNotScraped": {'up{instance="server"}': "0+0x60"},
    "VmemkvNotServing": {"vmemkv_ready": "0+0x60"},
    "VmemkvNotHealthy": {"vmemkv_router_healthy": "0+0x60"},
    "VmemkvCertificateEnds": {"vmemkv_router_certificate_seconds_left": "1200000-60x60"},
    "VmemkvDiskFilling": {"vmemkv_engine_value_live_bytes": "710+0x60"},
    "VmemkvMemoryFilling": {"vmemkv_engine_index_bytes": "860+0x60"},
    "VmemkvSlowDisk": {"vmemkv_engine_wal_fsync_seconds_total": "0+60x60"},
    "VmemkvOverloaded": {"vmemkv_rpc_shed_total": "7+1x60"},
}


def labelled(series):
    """With the labels that all metrics have."""
    name, _, labels = series.partition("{")
    return f'{name}{{job="vmemkv", release="store", {labels or "}"}'


def case(values, alert):
    """That after an hour of these values the alert fires, and nothing else; `None`: nothing at all."""
    fires = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    expression = 'count by (alertname) (ALERTS{alertstate="firing"})'
    return {
        "interval": "1m",
        "input_series": [{"series": labelled(series), "values": its} for series, its in values.items()],
        "promql_expr_test": [{"expr": expression, "eval_time": "55m", "exp_samples": fires}],
    }


def main():
    promtool, folder = sys.argv[1:]
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    alerts = {rule["alert"] for group in groups for rule in group["rules"]}
    if alerts != set(WRONG):
        sys.exit(f"alerts.py: no test, or no alert: {alerts ^ set(WRONG)}")
    explained = set(re.findall(r"^\| `(Vmemkv\w+)` \|", RUNBOOK.read_text(), re.MULTILINE))
    if alerts != explained:
        sys.exit(f"{RUNBOOK}: no row, or no alert: {alerts ^ explained}")
    for alert, values in WRONG.items():
        if not set(values) <= set(WELL):
            sys.exit(f"alerts.py: {alert} changes a series that a cluster does not have")
    cases = [case(WELL, None), *(case(WELL | values, alert) for alert, values in WRONG.items())]
    tests = pathlib.Path(folder, "alerts-test.yaml")
    tests.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": cases}))
    subprocess.run([promtool, "check", "rules", ALERTS], check=True, stdout=subprocess.DEVNULL)
    subprocess.run([promtool, "test", "rules", tests], check=True, stdout=subprocess.DEVNULL)
    print(f"alerts: {len(alerts)} fire when they should, and only then")


if __name__ == "__main__":
    main()
