"""What processes export at /metrics, read as Prometheus reads it, without the values."""

import pathlib
import re
import urllib.request

from prometheus_client.parser import text_string_to_metric_families

PROTO = pathlib.Path(__file__).resolve().parents[2] / "proto/proto"
TIMEOUT_S = 60
# Prometheus, its operator and the chart put these on every series, and rename ours of the same name.
TARGET_LABELS = {"job", "instance", "namespace", "pod", "service", "container", "endpoint", "release"}


def api_methods():
    """The values that the label `method` may have: as many as the API has methods, and one for all others."""
    methods = {"other"}
    for path in PROTO.rglob("*.proto"):
        text = path.read_text()
        package = re.search(r"^package (.+);", text, re.MULTILINE)[1]
        for service, body in re.findall(r"^service (\w+) {(.*?)^}", text, re.MULTILINE | re.DOTALL):
            methods |= {f"{package}.{service}/{method}" for method in re.findall(r"^  rpc (\w+)", body, re.MULTILINE)}
    return methods


def series(address):
    """The series of a process, but for those by method; and the methods."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}/metrics", timeout=TIMEOUT_S) as page:
        text = page.read().decode()
    samples = [sample for family in text_string_to_metric_families(text) for sample in family.samples]
    clashing = {sample.name for sample in samples if TARGET_LABELS & sample.labels.keys()}
    assert not clashing, f"{clashing}: a label is one of {TARGET_LABELS}"
    by_method = {sample.labels["method"] for sample in samples if "method" in sample.labels}
    others = {(sample.name, *sorted(sample.labels.items())) for sample in samples if "method" not in sample.labels}
    return others, by_method
