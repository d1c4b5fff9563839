# SPDX-License-Identifier: Apache-2.0
"""Which services an EnvoyFilter affects when they share gateways and listeners."""

from pathlib import Path

import aiohttp
import pytest

from tests.integration.gateways.mesh import Mesh, apply, ask, running_mesh
from tests.integration.gateways.test_connections_of_rules import keepalives
from tests.integration.gateways.test_envoy_filter import lua
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki

pytestmark = pytest.mark.integration

HOSTS = {"shop/web": "web.shop.global", "shop/cart": "cart.shop.global", "pay/web": "web.pay.global"}
PATCHES = """
  - applyTo: VIRTUAL_HOST
    patch: {operation: MERGE, value: {response_headers_to_add: [{header: {key: x-host, value: a}}]}}
  - applyTo: HTTP_ROUTE
    patch: {operation: MERGE, value: {response_headers_to_add: [{header: {key: x-route, value: a}}]}}
  - applyTo: CLUSTER
    patch: {operation: MERGE, value: {upstream_connection_options: {tcp_keepalive: {keepalive_time: 500}}}}
""" + lua("a").replace("GATEWAY", "ANY")
OPEN = """apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {namespace: %s, name: %s, annotations: {gtm.internal/plaintext-ingress: 'true'}}
spec: {selector: {matchLabels: {app: %s}}, mtls: {mode: PERMISSIVE}}
"""


def public_host(service: str) -> str:
    return HOSTS[service].replace("global", "example.com")


async def signs(mesh: Mesh, service: str) -> set[bool]:
    """For each patch and listener, whether it affects a request to the service."""
    eu, found = mesh.sites["eu"], set()
    async with aiohttp.ClientSession() as fresh:
        for side in ("egress", "ingress", "public"):
            host = public_host(service) if side == "public" else HOSTS[service]
            status, headers, body = await ask(fresh, eu, side=side, host=host)
            assert (status, body["backend"]) == (200, f"eu/{service}/0")
            found |= {name in headers for name in ("x-host", "x-route", "x-lua")}
    return found | {any(keepalives(eu.backends[service][0]))}


@pytest.mark.parametrize(
    ("namespace", "choice", "changed"),
    [
        ("shop", "workloadSelector: {labels: {app: web}}", {"shop/web"}),
        ("shop", "targetRefs: [{kind: Service, name: cart}]", {"shop/cart"}),
        ("shop", "", {"shop/web", "shop/cart"}),
        ("istio-system", "workloadSelector: {labels: {app: web}}", {"shop/web", "pay/web"}),
    ],
)
async def test_patches_for_selected_services_do_not_affect_other_services(
    tmp_path: Path, pki: LabPki, namespace: str, choice: str, changed: set[str]
) -> None:
    services = tuple(service_document(key, [public_host(key)], per_try="5s") for key in HOSTS)
    routes = {key: (route("eu", {"eu": 100}),) for key in HOSTS}
    # In plaintext the ingress is asked by itself, with no egress side before it that has the same patches.
    opened = [OPEN % (each.service.namespace, each.service.name, each.service.name) for each in services]
    document = f"""apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {{namespace: {namespace}, name: one}}
spec:
  {choice}
  configPatches:{PATCHES}"""
    async with running_mesh(tmp_path, pki, ["eu"], services, routes, backends=1) as mesh:
        await apply(mesh, "---\n".join([*opened, document]))

        async def patched() -> bool:
            return [await signs(mesh, key) for key in changed] == [{True}] * len(changed)

        await eventually(patched, f"every patch shows for {changed}")
        for key in HOSTS.keys() - changed:
            assert await signs(mesh, key) == {False}, key
        assert mesh.refusals == []
