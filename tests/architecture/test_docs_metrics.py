# SPDX-License-Identifier: Apache-2.0
"""docs/reference/metrics.md lists exactly the metrics that the code registers, by their Prometheus names."""

import ast
import re

from gtm.model.telemetry import LABELS
from gtm.xds.resources.names import BACKEND_STAT, ListenerName
from gtm.xds.resources.telemetry import response_stats
from gtm.xds.resources.telemetry.access_logs_metrics import STATISTICS, default_log_fields
from tests.architecture.tree import ROOT, modules

KINDS = {
    "Counter": "_total",
    "CounterMetricFamily": "_total",
    "Gauge": "",
    "GaugeMetricFamily": "",
    "Histogram": "",
    "Info": "_info",
}
ROW = re.compile(r"^\| `(gtm_[a-z_]+)` \|", re.MULTILINE)
PREFIXES = {"gtm.store.follower": "gtm_follower_"}
"""Modules whose own `gauge(name, …)` and `counter(name, …)` put a prefix before the name."""


def exported(kind: str, name: str) -> str:
    return name.removesuffix(KINDS[kind]) + KINDS[kind] if KINDS[kind] else name


def registered() -> set[str]:
    found = set()
    for source in modules():
        prefix = PREFIXES.get(source.module)
        for node in ast.walk(source.tree):
            if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.args):
                continue
            name = node.args[0].value if isinstance(node.args[0], ast.Constant) else None
            if not isinstance(name, str):
                continue
            if node.func.id in KINDS and name.startswith("gtm_"):
                found.add(exported(node.func.id, name))
            elif prefix and node.func.id.title() in KINDS:
                found.add(exported(node.func.id.title(), prefix + name))
    return found


def test_every_metric_is_documented_and_no_other() -> None:
    text = (ROOT / "docs" / "reference" / "metrics.md").read_text(encoding="utf-8")
    documented = set(ROW.findall(text))
    assert registered() - documented == set(), "missing from docs/reference/metrics.md"
    assert documented - registered() == set(), "named by docs/reference/metrics.md, but nobody registers them"


def test_every_metric_of_requests_at_gateways_is_documented_and_no_other() -> None:
    text = (ROOT / "docs" / "reference" / "gateway-metrics.md").read_text(encoding="utf-8")
    documented = set(re.findall(r"^\| `envoy_gtm_([a-z_]+)` \|", text, re.MULTILINE))
    backend_events = BACKEND_STAT.removeprefix("gtm_").replace(".", "_")
    failed_calls = response_stats.STAT.removeprefix("gtm_").replace(".", "_")
    assert documented == {backend_events, failed_calls, *(name for name, _, _ in STATISTICS.values())}
    assert all(f"`{label}`" in text for label in LABELS)


def test_every_field_of_access_logs_is_documented() -> None:
    text = (ROOT / "docs/gateways/telemetry.md").read_text(encoding="utf-8")
    assert {
        name for side in ListenerName for name in default_log_fields(side) if f"`{name}`" not in text
    } == set()
