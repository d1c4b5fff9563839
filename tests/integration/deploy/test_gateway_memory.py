# SPDX-License-Identifier: Apache-2.0
"""The chart gives its gateways the same overload manager as `gtm xds bootstrap --memory-limit`."""

import pytest
import yaml

from gtm.xds.gateway.connection_limits import render_public_limit
from gtm.xds.gateway.overload_manager import render_overload_manager, reported_memory_limit_mib
from tests.integration.deploy.test_charts import AGENT
from tests.support.helm import find, render
from tests.support.kubernetes import needs

pytestmark = [pytest.mark.integration, pytest.mark.kubernetes, needs("helm")]


@pytest.mark.parametrize(
    ("limit", "limit_bytes"),
    [("2Gi", 2 << 30), ("1.5Gi", 3 << 29), ("500M", 500 * 10**6), (1 << 30, 1 << 30), (None, None)],
)
async def test_the_overload_manager_follows_the_memory_limit(limit, limit_bytes) -> None:
    gateway = {**AGENT["gateway"], "resources": {"limits": limit and {"memory": limit}}}
    objects = await render("gtm-cluster-agent", {**AGENT, "gateway": gateway})
    (envoy,) = find(objects, "Deployment", "gtm-gateway")["spec"]["template"]["spec"]["containers"]
    expected = render_overload_manager(limit_bytes) if limit else None
    assert yaml.safe_load(envoy["args"][1]).get("overload_manager") == expected
    extensions = [each["name"] for each in yaml.safe_load(envoy["args"][1])["node"]["extensions"]]
    assert reported_memory_limit_mib(extensions) == (limit_bytes >> 20 if limit else 0)
    layers = yaml.safe_load(envoy["args"][1])["layered_runtime"]["layers"]
    assert (render_public_limit(limit_bytes or 0) in layers) == bool(limit)
