# SPDX-License-Identifier: Apache-2.0
"""The manual lists the gateways' request metrics and the fields of their access logs."""

import re

from gtm.model.telemetry import LABELS
from gtm.xds.resources.names import BACKEND_STAT, ListenerName
from gtm.xds.resources.telemetry import response_stats
from gtm.xds.resources.telemetry.access_logs_metrics import STATISTICS, default_log_fields
from tests.architecture.tree import ROOT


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
