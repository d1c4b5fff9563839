# SPDX-License-Identifier: Apache-2.0
"""A stored EnvoyFilter that restricts access and cannot be applied closes what it would have checked."""

import aiohttp
import pytest

from gtm.xds import service_policies
from tests.integration.gateways.mesh import ask, running_mesh
from tests.support.envoy import eventually
from tests.support.failed_translation import break_web, fleet_with_route_to_web
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.invalid_filters import AUTHORIZER, FILE_SECRET
from tests.support.ports import free_port
from tests.support.tcp_backend import answers
from tests.unit.xds.patched import CHAIN, CODE, A, N, envoy_filter, patch, sub

pytestmark = pytest.mark.integration

PUBLIC = {"context": "GATEWAY"}
CLOSED = 0
DENY = {"@type": "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC", "rules": {}}
DENY_TCP = N | {"typed_config": N["typed_config"] | {"rules": {}}}
EDITED_WEB = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: edit}
spec: {host: web, subsets: [{name: other}]}"""
BLOCK = {"match": {"prefix": "/"}, "direct_response": {"status": 403}}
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
    "on a shared listener": ("shop", [patch("NETWORK_FILTER", "INSERT_FIRST", DENY_TCP)], (503, 200, 503)),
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
    "after a deleted filter": (
        "istio-system",
        [patch("HTTP_FILTER", "INSERT_AFTER", {"name": "deny", "typed_config": DENY}, **PUBLIC, **sub("a"))],
        (503, 503, 200),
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


async def test_a_skipped_network_filter_or_a_failed_translation_closes_only_its_own_ports(
    tmp_path, pki, monkeypatch
):
    ports = {team: free_port() for team in ("data", "audit")}
    databases = tuple(
        service_document(
            f"{team}/db",
            request=None,
            spec={"ports": [{"name": "db", "port": 5432, "protocol": "TCP", "gatewayPort": port}]},
        )
        for team, port in ports.items()
    )
    fleet = fleet_with_route_to_web({})
    services = (*fleet.services, *databases)
    routes = {str(each.service): (route("eu", {"eu": 100}),) for each in services}
    requests = {
        "web": ("shop", "/"),
        "routed": ("front", "/web"),
        "front": ("front", "/"),
        "pay": ("pay", "/"),
    }
    async with running_mesh(tmp_path, pki, ["eu"], services, routes, backends=1) as mesh:
        site = mesh.sites["eu"]

        async def is_served(name):
            if name in ports:
                return bool(await answers(site.address, ports[name]))
            host, path = requests[name]
            async with aiohttp.ClientSession() as session:
                return (await ask(session, site, side="public", host=f"{host}.example.com", path=path))[
                    0
                ] == 200

        async def closes(expected, *policies):
            async def reached():
                return {name for name in (*ports, *requests) if not await is_served(name)} == expected

            mesh.publish(policies=(*fleet.policies, *policies))
            await mesh.settle()
            await eventually(reached, f"only {expected} are closed")

        await closes(set())
        await closes(
            {"data"}, envoy_filter(patch("NETWORK_FILTER", "INSERT_FIRST", DENY_TCP), namespace="data")
        )
        break_web(monkeypatch, service_policies, "translate_rate_limits")
        await closes({"web", "routed"}, policy_document(EDITED_WEB))
        assert mesh.refusals == []
