# SPDX-License-Identifier: Apache-2.0
"""What charts say after an install is true wherever load balancers have names instead of addresses."""

import pytest

from tests.integration.deploy.test_charts import AGENT, MANAGER
from tests.support.helm import CHARTS, Tree, helm
from tests.support.kubernetes import ControlPlane, needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.kubernetes,
    needs("kube-apiserver", "kubectl", "helm"),
]


@pytest.mark.parametrize(
    ("chart", "values", "service", "told"),
    [
        # The agent follows the name's addresses.
        ("gtm-cluster-agent", {**AGENT, "gateway": {}, "agent": {}}, "gateway", "reached at lb.example.com"),
        # Glue records have addresses alone.
        ("gtm-manager", MANAGER, "dns", "IN  A  <address of lb.example.com>"),
    ],
)
async def test_notes_know_named_load_balancers(
    plane: ControlPlane, chart: str, values: Tree, service: str, told: str
) -> None:
    place = ("--namespace=gtm", f"--kubeconfig={plane.kubeconfig()}")
    install = ("upgrade", "--install", "named", str(CHARTS / chart), *place)
    assert told not in await helm(*install, values=values)
    status = '{"status": {"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}}}'
    patch = (
        "patch",
        "service",
        f"named-{service}",
        "--subresource=status",
        "--type=merge",
        f"--patch={status}",
    )
    await plane.kubectl("--namespace=gtm", *patch)
    assert told in await helm(*install, values=values)
    await helm("uninstall", "named", *place)
