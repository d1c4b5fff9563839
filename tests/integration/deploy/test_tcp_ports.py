# SPDX-License-Identifier: Apache-2.0
"""The agent chart's published TCP ports, as a real API server stores them."""

import json
import re
from pathlib import Path

import pytest
import yaml

from tests.integration.deploy.test_charts import AGENT
from tests.support.helm import CHARTS, Tree, find, render
from tests.support.kubernetes import ControlPlane, needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.kubernetes,
    needs("kube-apiserver", "kubectl", "helm"),
]

GUIDE = CHARTS.parents[1] / "docs/gateways/ports.md"


def peers_of(policy: Tree, port: int) -> list[object]:
    """Return the `from` of each rule that covers a TCP port. None means everyone."""
    return [
        rule.get("from")
        for rule in policy["spec"]["ingress"]
        for entry in rule["ports"]
        if entry["protocol"] == "TCP" and isinstance(entry["port"], int)
        if entry["port"] <= port <= entry.get("endPort", entry["port"])
    ]


async def test_published_ports_reach_the_services_and_the_policy(plane: ControlPlane, tmp_path: Path) -> None:
    (example,) = re.findall(r"```yaml\n(values:.*?)```", GUIDE.read_text(), re.S)
    (database,) = yaml.safe_load(example)["values"]["agent"]["gateway"]["tcpPorts"]
    peers = database["from"]
    ports = [{"port": 65535, "from": peers}, database, {"port": 5433, "from": peers}, {"port": 6379}]
    rendered = await render("gtm-cluster-agent", AGENT | {"gateway": AGENT["gateway"] | {"tcpPorts": ports}})
    file = tmp_path / "objects.yaml"
    file.write_text(
        yaml.safe_dump_all(item for item in rendered if item["kind"] in {"Service", "NetworkPolicy"})
    )
    output = await plane.kubectl("apply", "-n", "default", "--dry-run=server", "-o", "json", "-f", str(file))
    stored = json.loads(output)["items"]

    def targets(service: str) -> dict[int, object]:
        return {
            port["port"]: port["targetPort"] for port in find(stored, "Service", service)["spec"]["ports"]
        }

    assert targets("gtm-gateway") == {15443: "ingress", 443: "public", 5432: 5432}
    assert targets("gtm-egress") == {80: "egress", 5432: 5432, 5433: 5433, 6379: 6379, 65535: 65535}
    policy = find(stored, "NetworkPolicy", "gtm-gateway")
    assert [port for port in range(1, 65536) if None not in peers_of(policy, port)] == [
        5432,
        5433,
        15090,
        65535,
    ]
    assert peers_of(policy, 5432) == [peers]


@pytest.mark.parametrize(
    ("gateway", "message"),
    [
        ({"tcpPorts": [{"port": 443}]}, "443 is taken by gateway.ports.public"),
        ({"tcpPorts": [{"port": 15090}]}, "15090 is taken by the metrics listener"),
        ({"tcpPorts": [{"port": 25}, {"port": 25}]}, "25 is taken by another entry"),
        ({"tcpPorts": [{"port": 25, "from": [{"podSelector": {}}]}]}, "needs networkPolicy.enabled"),
        ({"tcpPorts": [{"port": 25, "public": True}], "ports": {"ingress": 0, "public": 0}}, "25 is public"),
    ],
)
async def test_a_port_that_cannot_work_is_rejected(gateway: Tree, message: str) -> None:
    values = AGENT | {"gateway": AGENT["gateway"] | gateway, "networkPolicy": {"enabled": False}}
    with pytest.raises(RuntimeError, match=message):
        await render("gtm-cluster-agent", values)
