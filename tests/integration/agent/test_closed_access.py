# SPDX-License-Identifier: Apache-2.0
"""The calls that a real gateway denies reach the incident list through its agent, under the right cause."""

import asyncio
from contextlib import suppress

import aiohttp
import pytest

from gtm.incidents.compute import compute_incidents
from gtm.policy.load import load_documents
from gtm.routing.compute import compute_plan
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from tests.integration.agent.stage import GATEWAY, METRICS, PORTS, stage
from tests.support.closed_access import CASES, HTTP, accepted, annotated, resource, text_of
from tests.support.envoy import REPORTS_LOAD
from tests.support.ports import free_port
from tests.support.skips import not_applicable
from tests.support.tcp_backend import TcpBackend, answers

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not REPORTS_LOAD, reason=not_applicable("Envoy 1.36 reports no signals")),
]

HOST = "web.shop.example.com"
WEB = resource("GlobalService", "shop/web", {"hosts": [HOST], "ports": PORTS})
DENY_ADMIN = {"action": "DENY", "rules": [{"to": [{"operation": {"paths": ["/admin"]}}]}]}
OFFICE = {"rules": [{"from": [{"source": {"ipBlocks": ["127.0.0.9/32"]}}]}]}
GRPC = {"content-type": "application/grpc"}
HTTP_CALLS = {
    "caller-identity": ("egress", "web.identity.global"),
    "gateway-restriction": ("public", "mutual.example.org"),
    "plaintext-ingress": ("ingress", "web.plain.global"),
    "source-match": ("egress", "web.source.global"),
    "unmet-tls": ("egress", "api.example.net"),
}


class Scene:
    def __init__(self, made, manager, session):
        self.made, self.manager, self._session = made, manager, session

    async def store(self, *manifests):
        """Bypass the safety checks, as the previous release stored these resources."""
        documents, _ = load_documents(text_of(*manifests))
        assert len(documents) == len(manifests)
        await self.manager.store.commit(
            (), [Put(keys.document(each.key), encode(each)) for each in documents]
        )

    async def status(self, listener, host, path="/", headers=()):
        url = f"http://127.0.0.1:{getattr(self.made, listener)}{path}"
        with suppress(aiohttp.ClientError):
            async with self._session.post(url, headers={"host": host, **dict(headers)}) as response:
                return response.status
        return 0

    @property
    def denied(self):
        status = self.manager.world.gateways.get("eu", {}).get(GATEWAY)
        return {
            (kind.partition("@")[0], name)
            for kind, names in (status.denied_services if status else {}).items()
            for name in names
        }

    @property
    def incidents(self):
        world = self.manager.world
        found = compute_incidents(world, compute_plan(world)[0])
        return {
            each.id.removeprefix("access-closed/"): each for each in found if each.kind == "access-closed"
        }

    async def until(self, condition, call):
        async def holds():
            await call()
            await asyncio.sleep(0.3)
            return condition()

        try:
            await self.made.until(holds, "the gateway's reports have their effect")
        except AssertionError as error:
            error.add_note(f"{self.denied} {list(self.incidents)}")
            raise


def export(name, backend, **fields):
    namespace, own_name = name.split("/")
    endpoints = [{"address": "127.0.0.1", "port": backend.port}]
    return {"namespace": namespace, "name": own_name, "port": 80, "endpoints": endpoints} | fields


def resources(made, tcp_port):
    cases = [CASES[cause] for cause in HTTP_CALLS]
    manifests = [
        each for case in cases for each in (case.affected, *case.others) if each["kind"] != "ServiceEntry"
    ]
    entry = {
        "hosts": ["api.example.net"],
        "ports": [{"number": 80, "name": "http", "protocol": "HTTP"}],
        "resolution": "STATIC",
        "endpoints": [{"address": "127.0.0.1", "ports": {"http": made.metrics.port}}],
    }
    return [
        *manifests,
        resource("ServiceEntry", "tls/api", entry),
        resource("GlobalService", "data/db", {"ports": [HTTP | {"port": tcp_port, "protocol": "TCP"}]}),
        resource("AuthorizationPolicy", "data/db", OFFICE),
        resource("GlobalService", "idle/web", {"ports": [HTTP]}),
        resource("AuthorizationPolicy", "shop/admin", DENY_ADMIN),
    ]


async def test_only_the_calls_that_a_default_denies_open_its_incident(tmp_path):
    async with stage(tmp_path) as made, made.manager() as manager, aiohttp.ClientSession() as session:
        scene, tcp_port, database = (
            Scene(made, manager, session),
            free_port(),
            await TcpBackend("db").start("127.0.0.1"),
        )
        made.further = [
            export(f"{name}/web", made.metrics) for name in ("identity", "mutual", "source", "plain")
        ]
        made.further.append(export("data/db", database, port=tcp_port, protocol="TCP"))
        made.further.append(export("idle/web", made.metrics, endpoints=[]))
        made.write_config()
        await scene.store(*resources(made, tcp_port))
        statuses = set()

        async def unrelated_calls():
            statuses.add(await scene.status("public", HOST))
            await scene.status("public", HOST, "/admin", GRPC)
            await scene.status("public", f"unknown.example.com:{METRICS}")
            statuses.add(await answers("127.0.0.1", tcp_port, source="127.0.0.9"))

        async def denied_calls():
            await asyncio.gather(*(scene.status("public", HOST) for _ in range(20)))
            assert await scene.status("public", f"{HOST}:{METRICS}") == 404
            assert not await answers("127.0.0.1", tcp_port)
            assert await scene.status("egress", "web.idle.global") == 503
            for listener, host in HTTP_CALLS.values():
                assert await scene.status(listener, host) in (403, 503)

        async with made.agent(), made.envoy():
            await made.answered_by("b0", "b1")
            made.backends[0].status, made.backends[1].status = 403, 404
            await scene.until(lambda: scene.denied, unrelated_calls)
            assert statuses >= {403, 404, "db"}
            assert (scene.denied, scene.incidents) == ({("policy", "shop/web")}, {})

            for backend in made.backends:
                backend.reset()
            port, tcp = "private-port/GlobalService/shop/web", "caller-address/AuthorizationPolicy/data/db"
            expected = {port, tcp, *(f"{cause}/{CASES[cause].name}" for cause in HTTP_CALLS)}
            await scene.until(lambda: scene.incidents.keys() == expected, denied_calls)
            await scene.until(lambda: ("unreachable", "idle/web") in scene.denied, denied_calls)
            incident = scene.incidents[port]
            assert (incident.severity, incident.services, incident.clusters) == (
                "critical",
                ("shop/web",),
                ("eu",),
            )
            assert f'gtm.internal/public-ports: "{METRICS}"' in incident.next_step

            await scene.store(
                annotated(WEB, {"gtm.internal/public-ports": str(METRICS)}),
                accepted(resource("AuthorizationPolicy", "data/db", OFFICE), "caller-address"),
                *(fix for cause in HTTP_CALLS for fix in CASES[cause].fixes),
            )
            await made.until(lambda: not scene.incidents, "the incidents end")

            async def is_published():
                return await scene.status("public", f"{HOST}:{METRICS}") == 200

            await made.until(is_published, "the incident's fix works")
        await database.close()


async def test_a_404_opens_the_incident_only_for_a_request_that_skipped_a_rule(tmp_path):
    def rule(destination, **uri):
        return {"match": [{"uri": uri}], "route": [{"destination": {"host": destination}}]}

    rules = [rule("web", prefix="/cart/help"), rule("cart", prefix="/cart"), rule("web", prefix="/")]
    route = resource("VirtualService", "shop/web", {"hosts": ["web"], "http": rules})
    async with stage(tmp_path) as made, made.manager() as manager, aiohttp.ClientSession() as session:
        scene = Scene(made, manager, session)
        await scene.store(
            route,
            resource("GlobalService", "shop/cart", {"ports": [HTTP]}),
            resource("AuthorizationPolicy", "shop/admin", DENY_ADMIN),
        )

        async def call(path, status):
            for backend in made.backends:
                backend.status = status
            assert await scene.status("public", HOST, path) == status

        async def unrelated_calls():
            await call("/cart", 200)
            await call("/other", 404)
            await call("/cart/help", 404)
            await call("/admin", 403)  # Its denial shows that the agent has reported these calls.

        async with made.agent(), made.envoy():
            await made.answered_by("b0", "b1")
            await scene.until(lambda: scene.denied, unrelated_calls)
            assert (scene.denied, scene.incidents) == ({("policy", "shop/web")}, {})

            await scene.until(lambda: scene.incidents, lambda: call("/cart/7?full=1", 404))
            incident = scene.incidents["private-route/VirtualService/shop/web"]
            assert (incident.severity, incident.services) == ("critical", ("shop/web",))
            assert "list `mesh` and a Gateway" in incident.next_step
