# SPDX-License-Identifier: Apache-2.0
"""Upgrades of the charts: pods start again when what they read at their start has changed, and only then."""

from pathlib import Path

import pytest

from tests.integration.deploy.test_charts import AGENT, MANAGER, SPREAD
from tests.support.helm import CHARTS, Tree, helm, parse, render
from tests.support.kubernetes import tool

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.kubernetes,
    pytest.mark.skipif(not tool("helm"), reason="no helm: make kubernetes-tools"),
]


def pods(objects: list[Tree]) -> dict[str, Tree]:
    """What pods are made from, by their owner's name."""
    kinds = ("StatefulSet", "Deployment")
    return {each["metadata"]["name"]: each["spec"]["template"] for each in objects if each["kind"] in kinds}


@pytest.mark.parametrize(
    ("chart", "values", "changed", "restarted"),
    [
        ("gtm-manager", MANAGER, {"etcd": {"endpoints": ["etcd-2:2379"]}}, {"gtm-manager", "gtm-dns"}),
        ("gtm-manager", MANAGER, {"dns": {"workers": 3}}, {"gtm-dns"}),
        ("gtm-cluster-agent", AGENT, {"managers": ["manager-us:18000"]}, {"gtm-agent"}),
        # Gateways know by it which agent to believe.
        ("gtm-cluster-agent", AGENT, {"trustDomain": "new.test"}, {"gtm-gateway"}),
        # The agent follows this file.
        ("gtm-cluster-agent", AGENT, {"agent": {"services": []}}, set()),
    ],
    ids=["etcd", "workers", "managers", "trust-domain", "services"],
)
async def test_pods_start_again_for_changed_settings(
    chart: str, values: Tree, changed: Tree, restarted: set[str]
) -> None:
    before, after = pods(await render(chart, values)), pods(await render(chart, {**values, **changed}))
    assert {name for name, pod in after.items() if pod != before[name]} == restarted


@pytest.mark.parametrize(
    ("chart", "values", "name"),
    [("gtm-manager", SPREAD, "gtm-etcd"), ("gtm-cluster-agent", AGENT, "gtm-gateway")],
)
async def test_a_new_chart_leaves_connections_alone(
    chart: str, values: Tree, name: str, tmp_path: Path
) -> None:
    """Gateways and etcd have images of others: a version of gtm changes nothing for them."""
    made = []
    for version in ("0.1.0", "0.2.0"):
        later = (f"--version={version}", f"--app-version={version}", f"--destination={tmp_path}")
        await helm("package", str(CHARTS / chart), *later)
        package = str(tmp_path / f"{chart}-{version}.tgz")
        made.append(pods(parse(await helm("template", "gtm", package, "--namespace=gtm", values=values))))
    assert made[0][name] == made[1][name]
