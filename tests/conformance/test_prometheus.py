# SPDX-License-Identifier: Apache-2.0
"""promtool accepts the alert rules and chart queries, alerts fire as expected, and metrics are documented."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml

from gtm.control.views.service_metrics import ServiceMetrics
from tests.architecture.tree import ROOT
from tests.support.tables import rows
from tests.unit.control.views.test_service_metrics import measured_fleet

RULES = ROOT / "deploy" / "prometheus" / "rules.yaml"
DASHBOARDS = sorted((ROOT / "deploy" / "grafana").glob("*.json"))
ERROR_PANELS = (
    "gateways: Failed requests",
    "global: Failed requests",
    "global: Services with the highest error rate",
    "service: Error rate",
)
LOSS_PANELS = (
    "global: Unresponsive gateway listeners",
    "global: Gateways disconnected from their agent",
    "global: Processes disconnected from etcd",
)
needs_promtool = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="promtool is not installed (apt-get install prometheus)"
)


@cache
def rules() -> list[dict[str, Any]]:
    return [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]


def alerts() -> list[str]:
    return [rule["expr"] for rule in rules()]


def panel_queries() -> Iterator[tuple[str, str, str]]:
    """Yield each query's panel as `dashboard: title`, its legend and its expression."""
    for dashboard in DASHBOARDS:
        for panel in json.loads(dashboard.read_text())["panels"]:
            for target in panel["targets"]:
                expression = target["expr"].replace("$__rate_interval", "5m")
                yield f"{dashboard.stem}: {panel['title']}", target.get("legendFormat", ""), expression


def charts() -> Iterator[str]:
    return (expression for _, _, expression in panel_queries())


def promtool(*arguments: str | Path, folder: Path = RULES.parent) -> None:
    done = subprocess.run(
        ["promtool", *arguments], cwd=folder, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@needs_promtool
def test_alert_rules_pass_their_promtool_tests() -> None:
    promtool("check", "rules", RULES.name)
    promtool("test", "rules", "rules_test.yaml")


def input_metrics(expression):
    """Return the scraped metrics that an expression reads, also through recording rules."""
    names = set(re.findall(r"\b(?:envoy|gtm)_\w+", expression))
    for rule in rules():
        if "record" in rule and re.search(rf"{rule['record']}(?![\w:])", expression):
            names |= input_metrics(rule["expr"])
    return names


def test_every_rule_has_a_firing_and_a_silent_case():
    """A case counts only if it has a series that the rule reads, because any rule is silent without data."""
    inputs = {rule.get("alert") or rule["record"]: input_metrics(rule["expr"]) for rule in rules()}
    covered = set()
    for test in yaml.safe_load(RULES.with_name("rules_test.yaml").read_text())["tests"]:
        metrics = {series["series"].partition("{")[0] for series in test["input_series"]}
        cases = [(case["alertname"], case.get("exp_alerts")) for case in test.get("alert_rule_test", ())]
        cases += [(case["expr"], case.get("exp_samples")) for case in test.get("promql_expr_test", ())]
        covered |= {
            (name, "firing" if result else "silent") for name, result in cases if inputs[name] & metrics
        }
    assert covered == {(name, state) for name in inputs for state in ("firing", "silent")}


@needs_promtool
def test_chart_queries_are_valid_promql(tmp_path: Path) -> None:
    rules = [{"record": f"chart:{index}", "expr": text} for index, text in enumerate(charts())]
    (tmp_path / "charts.yaml").write_text(yaml.safe_dump({"groups": [{"name": "charts", "rules": rules}]}))
    promtool("check", "rules", "charts.yaml", folder=tmp_path)


@needs_promtool
def test_charts_are_empty_while_nothing_is_scraped(tmp_path: Path) -> None:
    """A zero would claim that nothing fails."""
    queries = [{"expr": chart, "exp_samples": []} for chart in charts()]
    targets = [{"series": 'up{job="gtm"}', "values": "0"}]
    tests = {"tests": [{"interval": "1m", "input_series": targets, "promql_expr_test": queries}]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(tests))
    promtool("test", "rules", "test.yaml", folder=tmp_path)


@needs_promtool
def test_service_charts_do_not_double_count_two_managers(tmp_path: Path) -> None:
    text = ServiceMetrics().render(*measured_fleet(1, 1))
    subprocess.run(["promtool", "check", "metrics"], input=text, timeout=60, check=True)
    samples = [line.split() for line in text.decode().splitlines() if not line.startswith("#")]
    series = [
        {"series": name.replace("{", f'{{instance="{manager}",'), "values": value}
        for name, value in samples
        for manager in "ab"
    ]
    values = {"share_ratio": 1, "per_second": 1, "error_ratio": 0.5, "healthy_ratio": 0.75}
    queries = [
        {
            "expr": f"sum({chart.replace('$service', 'shop/s0')})",
            "exp_samples": [{"labels": "{}", "value": value}],
        }
        for suffix, value in values.items()
        for chart in charts()
        if re.search(rf"gtm_service_(cluster_|demand_requests_)?{suffix}", chart)
    ]
    assert len(queries) == 8
    tests = {"tests": [{"interval": "1m", "input_series": series, "promql_expr_test": queries}]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(tests))
    promtool("test", "rules", "test.yaml", folder=tmp_path)


def check_panels(tmp_path, series, expected, restriction=""):
    """`expected` has the sum of a panel's first query for shop/web, after five minutes."""
    first = {panel: query for panel, _, query in reversed(list(panel_queries()))}
    queries = [
        {
            "expr": f"round(100 * sum(({first[panel].replace('$service', 'shop/web')}) {restriction}))",
            "eval_time": "5m",
            "exp_samples": [{"labels": "{}", "value": round(100 * value)}],
        }
        for panel, value in expected.items()
    ]
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    tests = {"tests": [{"interval": "1m", "input_series": inputs, "promql_expr_test": queries}]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(tests))
    promtool("test", "rules", "test.yaml", folder=tmp_path)


@needs_promtool
@rows(
    ("status", "flags", "attempts", "is_routed", "failed"),
    {
        "no route": (404, "NR", 0, False, 0.75),
        "denied": (403, "-", 0, False, 0.75),
        "a denied gRPC call": (200, "-", 0, False, 0.75),
        "a redirect": (301, "-", 0, False, 0),
        "no healthy endpoint": (503, "UH", 0, True, 0.75),
        "a timeout": (504, "UT", 1, True, 0.75),
        "cut after its headers": (200, "UT", 1, True, 0.75),
        "the backend's own 404": (404, "-", 1, True, 0),
    },
)
def test_panels_count_each_response_once(tmp_path, status, flags, attempts, is_routed, failed):
    """Of four requests a second, one succeeds. The upstream cluster counts only the routed ones."""
    listener = 'envoy_http_downstream_rq_xx{envoy_http_conn_manager_prefix="egress"'
    cluster = 'envoy_cluster_upstream_rq_xx{gtm_reach="egress",gtm_service="shop/web"'
    tags = f'gtm_host="shop/web",gtm_status="{status}",gtm_flags="{flags}",gtm_attempt_count="{attempts}"'
    series = {f"envoy_gtm_attempts_errors_by_host{{{tags}}}": "0+180x5", "gtm_service_error_ratio": "0x5"}
    for counter in (listener, cluster):
        series[f'{counter},instance="a",envoy_response_code_class="2"}}'] = "0+60x5"
        if is_routed or counter is listener:
            series[f'{counter},envoy_response_code_class="{status // 100}"}}'] = "0+180x5"
    series["envoy_control_plane_connected_state"] = "1x5"
    totals = {"gateways: Requests by service": 4, "service: Responses by status class": 4}
    check_panels(tmp_path, series, totals | dict.fromkeys(ERROR_PANELS, failed))


@needs_promtool
@rows(
    ("own", "served"),
    {
        "without a scrape label": ("", 'cluster="us"'),
        "with a scrape label": ('cluster="eu"', 'cluster="eu",exported_cluster="us"'),
    },
)
def test_a_gateways_own_responses_belong_to_no_cluster(tmp_path, own, served):
    counter = 'envoy_gtm_requests_total{side="egress",service="shop/web",source_cluster="eu"'
    series = {f"{counter},{own}}}": "0+180x5", f'{counter},reason="failover",{served}}}': "0+60x5"}
    panels = {"global: Requests by serving cluster": 3, "service: Traffic split": 0.75}
    check_panels(
        tmp_path,
        series,
        panels,
        'and on (cluster) label_replace(vector(1), "cluster", "(no cluster)", "", "")',
    )
    check_panels(tmp_path, series, {"service: Cross-cluster requests": 1})


@needs_promtool
@pytest.mark.parametrize("is_lost", [True, False])
def test_panels_count_the_processes_of_a_lost_cluster(tmp_path, is_lost):
    series = {'up{instance="eu"}': "1x5", 'up{instance="ap"}': "1 1 0x3" if is_lost else "1x5"}
    for metric in ("gtm_gateway_self_probe", "envoy_control_plane_connected_state", "gtm_store_reachable"):
        series[f'{metric}{{instance="eu"}}'] = "1x5"
        series[f'{metric}{{instance="ap"}}'] = "1 1 stale" if is_lost else "1x5"
    check_panels(tmp_path, series, dict.fromkeys(LOSS_PANELS, int(is_lost)))


def test_every_alert_links_to_its_runbook_section() -> None:
    named = {rule["alert"]: rule["annotations"]["runbook_url"] for rule in rules() if "alert" in rule}
    assert named == {name: f"docs/operations/incidents.md#{name.lower()}" for name in named}
    text = (ROOT / "docs" / "operations" / "incidents.md").read_text(encoding="utf-8")
    assert set(re.findall(r"^#### (\w+)$", text, re.MULTILINE)) == named.keys()


def test_alerts_and_charts_use_only_documented_metrics() -> None:
    known = "".join(
        page.read_text(encoding="utf-8") for page in (ROOT / "docs" / "reference").glob("*metrics.md")
    )
    for expression in (*alerts(), *charts()):
        bare = re.sub(r'\{[^}]*\}|\([a-z_, ]+\)|"[^"]*"', "", expression)
        for name in re.findall(r"\b(?:envoy|gtm)_[a-z_0-9]+", bare):
            assert f"`{name.removesuffix('_bucket')}`" in known, name
