# SPDX-License-Identifier: Apache-2.0
"""A stored EnvoyFilter that restricts access and cannot be applied closes what it would have checked."""

import aiohttp
import pytest

from tests.integration.gateways.mesh import ask, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.invalid_filters import AUTHORIZER, FILE_SECRET
from tests.unit.xds.patched import CHAIN, CODE, A, N, envoy_filter, patch, sub

pytestmark = pytest.mark.integration

PUBLIC = {"context": "GATEWAY"}
CLOSED = 0
DENY = {"@type": "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC", "rules": {}}
BLOCK = {"match": {"prefix": "/admin"}, "direct_response": {"status": 403}}
RESERVED = {"request_headers_to_remove": ["x-gtm-source"]}
CLIENT_CERTIFICATES = {
    **FILE_SECRET,
    "typed_config": {**FILE_SECRET["typed_config"], "require_client_certificate": True},
}
CASES = {
    # The statuses of shop and pay on the public listener, and of shop on the egress listener.
    "deleted authorizer": ("shop", [patch("HTTP_FILTER", "ADD", AUTHORIZER, **PUBLIC)], (503, 200, 200)),
    "for all services": (
        "istio-system",
        [patch("HTTP_FILTER", "ADD", AUTHORIZER, **PUBLIC)],
        (503, 503, 200),
    ),
    "blocked path": ("shop", [patch("HTTP_ROUTE", "INSERT_FIRST", BLOCK | RESERVED)], (503, 200, 503)),
    "listener": (
        "istio-system",
        [patch("FILTER_CHAIN", "MERGE", {"transport_socket": CLIENT_CERTIFICATES}, **PUBLIC)],
        (CLOSED, CLOSED, 200),
    ),
    "on a shared listener": ("shop", [patch("NETWORK_FILTER", "INSERT_FIRST", N)], (503, 200, 503)),
    "added filter chain": (
        "istio-system",
        [
            patch(
                "FILTER_CHAIN",
                "ADD",
                CHAIN
                | {
                    "filter_chain_match": {
                        "direct_source_prefix_ranges": [{"address_prefix": "127.0.0.0", "prefix_len": 8}]
                    },
                    "transport_socket": CLIENT_CERTIFICATES,
                },
                **PUBLIC,
            )
        ],
        (CLOSED, CLOSED, 200),
    ),
    "after a rejected filter": (
        "shop",
        [
            patch("HTTP_FILTER", "ADD", A | {"typed_config": CODE}, **PUBLIC),
            patch(
                "HTTP_FILTER", "INSERT_AFTER", {"name": "deny", "typed_config": DENY}, **PUBLIC, **sub("a")
            ),
        ],
        (503, 200, 200),
    ),
}


async def test_a_rejected_restriction_admits_no_more_callers(tmp_path, pki):
    services = tuple(service_document(f"{team}/web", [f"{team}.example.com"]) for team in ("shop", "pay"))
    routes = {str(each.service): (route("eu", {"eu": 100}),) for each in services}
    calls = (("public", "shop.example.com"), ("public", "pay.example.com"), ("egress", "web.shop.global"))
    async with running_mesh(tmp_path, pki, ["eu"], services, routes, backends=1) as mesh:

        async def status(side, host):
            try:
                async with aiohttp.ClientSession() as session:
                    return (await ask(session, mesh.sites["eu"], side=side, host=host))[0]
            except aiohttp.ClientConnectionError:
                return CLOSED

        async def come_to(expected, name):
            async def reached():
                return tuple([await status(*call) for call in calls]) == expected

            await mesh.settle()
            await eventually(reached, f"{name}: {expected}")

        for name, (namespace, patches, expected) in CASES.items():
            mesh.publish(policies=(envoy_filter(*patches, namespace=namespace),))
            await come_to(expected, name)
            mesh.publish(policies=())
            await come_to((200, 200, 200), f"without {name}")
        assert mesh.refusals == []
