# SPDX-License-Identifier: Apache-2.0
"""Services that aren't HTTP, through real gateways: by port, across clusters, and only for gateways."""

import asyncio
import ssl
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.document import Document, GlobalService
from gtm.policy.load import load_documents
from gtm.xds.resources.names import tcp_host
from tests.integration.gateways.mesh import Mesh, Site, running_mesh
from tests.integration.gateways.test_identity import client_context
from tests.integration.gateways.test_telemetry import lines, providers, telemetry
from tests.support.envoy import eventually
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.pki import LabPki, Leaf, cluster_trust_domain, forge
from tests.support.ports import free_port
from tests.support.tcp_backend import Line, TcpBackend, answers, dial

pytestmark = pytest.mark.integration

DB = "shop/db"
DRAIN_S = 1


def tcp_service(key: str, port: int, hosts: tuple[str, ...] = ()) -> GlobalService:
    return service_document(key, hosts, protocol="TCP", port=port)


@pytest.fixture
async def tcp_mesh(tmp_path: Path, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu and us, both with shop/db; each serves its own callers first."""
    routes = {DB: (route("eu", {"eu": 100}, ["us"]), route("us", {"us": 100}, ["eu"]))}
    services = (tcp_service(DB, free_port("127.0.61.1")),)
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, routes) as found:
        yield found
        assert found.refusals == []


def port_of(mesh: Mesh, service: str = DB) -> int:
    return next(doc.spec.ports[0].port for doc in mesh.fleet.services if str(doc.service) == service)


async def ask(mesh: Mesh, site: Site, service: str = DB) -> str:
    """Return the cluster that serves one connection to a site's egress listener."""
    return (await answers(site.address, port_of(mesh, service))).partition("/")[0]


async def test_connections_follow_the_shares_and_none_fails_when_backends_die(tcp_mesh: Mesh) -> None:
    eu, us = tcp_mesh.sites["eu"], tcp_mesh.sites["us"]
    assert {await ask(tcp_mesh, eu) for _ in range(4)} == {"eu"}
    tcp_mesh.route(DB, route("eu", {"eu": 50, "us": 50}), route("us", {"us": 100}, ["eu"]))
    await tcp_mesh.settle()
    counted = Counter([await ask(tcp_mesh, eu) for _ in range(200)])
    assert counted[""] == 0
    assert 60 <= counted["us"] <= 140
    tcp_mesh.route(DB, route("eu", {"eu": 100}, ["us"]), route("us", {"us": 100}, ["eu"]))
    await tcp_mesh.settle()
    # Nobody tells the gateway: the next connections find out, and none of them fails.
    for backend in eu.backends[DB]:
        await backend.close()
    assert Counter([await ask(tcp_mesh, eu) for _ in range(50)]) == {"us": 50}
    assert await ask(tcp_mesh, us) == "us"


async def test_an_ingress_admits_only_gateways_and_only_to_exported_services(
    tcp_mesh: Mesh, pki: LabPki, tmp_path: Path
) -> None:
    eu, port = tcp_mesh.sites["eu"], port_of(tcp_mesh)
    key = tcp_mesh.fleet.services[0].service

    async def arrive(context: ssl.SSLContext, host: str = tcp_host(key, port)) -> str:
        line = await dial(eu.address, eu.ports["ingress"], context, host)
        if line is None:
            return ""
        echoed = await line.echo("select 1")
        await line.close()
        return line.backend.partition("/")[0] if echoed else "closed"

    known = client_context(pki.gateway("us"))
    assert await arrive(known) == "eu"
    for host in (
        tcp_host(key, port + 1),
        tcp_host(key, port, "canary"),
        tcp_host(key._replace(name="cart"), port),
        "us.gateway.gtm.internal",
    ):
        assert await arrive(known, host) == "", host
    assert await arrive(client_context(None)) == ""
    for identity in (pki.manager(), pki.agent("us"), pki.cluster_agent("us")):
        assert await arrive(client_context(identity)) == ""
    ours, theirs = cluster_trust_domain("us"), cluster_trust_domain("eu")
    uris = (f"spiffe://{ours}/x", f"spiffe://{theirs}/gtm/gateway/eu")
    chain, private_key = forge(pki.root / "authorities" / ours, Leaf(uris=uris))
    (tmp_path / "svid.pem").write_bytes(chain)
    (tmp_path / "key.pem").write_bytes(private_key)
    # Envoy asks who it is at its first byte, none of which gets through.
    assert await arrive(client_context(IdentityFiles(tmp_path))) == "closed"


async def test_connections_survive_adding_and_removing_other_services(tcp_mesh: Mesh) -> None:
    eu, us = tcp_mesh.sites["eu"], tcp_mesh.sites["us"]
    tcp_mesh.route(DB, route("eu", {"us": 100}), route("us", {"us": 100}))
    await tcp_mesh.settle()
    across, within = await dial(eu.address, port_of(tcp_mesh)), await dial(us.address, port_of(tcp_mesh))
    assert across is not None
    assert within is not None
    before = tcp_mesh.fleet
    cache, web = "shop/cache", "shop/web"
    added = (tcp_service(cache, free_port(eu.address), ("cache.example.com",)), service_document(web))
    for site in (eu, us):
        site.backends[cache] = [await TcpBackend(f"{site.name}/cache").start(site.address)]
    tcp_mesh.publish(
        services=(*before.services, *added),
        exports={**before.exports, cache: ("eu", "us"), web: ("eu",)},
        routes={**before.routes, cache: (route("eu", {"us": 100}), route("us", {"eu": 100}))},
    )
    await tcp_mesh.settle()
    assert await ask(tcp_mesh, eu, cache) == "us"
    assert await ask(tcp_mesh, us, cache) == "eu"
    # Planners send nobody to a gateway that doesn't say so.
    assert {str(key) for key in eu.served().ingress} == {DB, cache, web}
    assert {str(key) for key in eu.served().public} == {cache}
    assert [await across.echo("still"), await within.echo("there")] == [True, True]
    for site in (eu, us):
        assert site.envoy is not None
        assert set((await site.envoy.counters("total_filter_chains_draining")).values()) == {0}
    tcp_mesh.publish(services=before.services, exports=before.exports, routes=before.routes)
    await tcp_mesh.settle()
    assert await ask(tcp_mesh, eu, DB) == "us"
    assert [await across.echo("still"), await within.echo("there")] == [True, True]
    await across.close()
    await within.close()


def access(action: str, rules: str) -> Document:
    text = f"""
    apiVersion: security.istio.io/v1
    kind: AuthorizationPolicy
    metadata: {{namespace: shop, name: db}}
    spec: {{action: {action}, rules: {rules}}}
    """
    return policy_document(text)


async def test_policies_on_principals_addresses_and_ports_apply_to_connections(tcp_mesh: Mesh) -> None:
    eu, port = tcp_mesh.sites["eu"], port_of(tcp_mesh)
    public = (tcp_service(DB, port, ("db.example.com",)),)

    async def passes(**changes: object) -> bool:
        """Publish the changes, and return whether a connection from eu gets an echo."""
        tcp_mesh.publish(**changes)
        await tcp_mesh.settle()
        line = await dial(eu.address, port)
        if line is None:
            return False
        found = await line.echo("select 1")
        await line.close()
        return found

    def gateway_of(name: str) -> str:
        return f"[{{from: [{{source: {{principals: [{cluster_trust_domain(name)}/gtm/gateway/{name}]}}}}]}}]"

    get = "[{to: [{operation: {methods: [GET]}}]}]"
    here = (
        f"[{{from: [{{source: {{ipBlocks: [127.0.0.0/8]}}}}], to: [{{operation: {{ports: ['{port}']}}}}]}}]"
    )
    across = {DB: (route("eu", {"us": 100}), route("us", {"us": 100}))}
    assert await passes(routes=across, policies=(access("ALLOW", gateway_of("eu")),))
    assert not await passes(policies=(access("ALLOW", gateway_of("us")),))
    assert not await passes(policies=(access("DENY", gateway_of("eu")),))
    # As in Istio: what looks at requests allows no connection, and denies as if it weren't there.
    assert not await passes(policies=(access("ALLOW", get),))
    assert not await passes(policies=(access("DENY", get),))
    within = {DB: (route("eu", {"eu": 100}), route("us", {"us": 100}))}
    assert not await passes(policies=(access("DENY", here),))
    assert not await passes(routes=within)
    assert not await passes(policies=(access("ALLOW", gateway_of("us")),))
    assert await passes(policies=(access("ALLOW", gateway_of("eu")),))
    assert not await passes(policies=(access("ALLOW", "[]"),))
    assert not await passes(policies=(access("DENY", get),))
    assert not await passes(services=public)
    assert await passes(policies=(access("ALLOW", here),))
    assert not await passes(policies=(access("DENY", here),))
    assert not await passes(policies=(access("DENY", gateway_of("eu")),))
    assert not await passes(policies=(access("ALLOW", gateway_of("eu")),)), "it admits no external client"


ROUTES = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: db}
spec:
  host: db
  subsets: [{name: reader, labels: {role: reader}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: db}
spec:
  hosts: [db]
  tcp:
  - match: [{sourceSubnet: 127.0.0.7}]
    route: [{destination: {host: db, subset: reader}}]
  - match: [{sourceSubnet: 127.0.0.8, destinationSubnets: [127.0.61.1]}]
    route: [{destination: {host: nobody}}]
  - match: [{sourceSubnet: 127.0.0.9/32}]
    route:
    - {destination: {host: db}, weight: 50}
    - {destination: {host: cache}, weight: 50}
"""

GATEWAY_ROUTES = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{namespace: shop, name: front}}
spec:
  gatewayClassName: any
  listeners: [{{name: db, port: {port}, protocol: TCP}}, {{name: other, port: 1, protocol: TCP}}]
---
apiVersion: gateway.networking.k8s.io/v1alpha2
kind: TCPRoute
metadata: {{namespace: shop, name: db}}
spec:
  parentRefs: [{{name: front, sectionName: db}}]
  rules: [{{backendRefs: [{{name: db, weight: 1}}, {{name: cache, weight: 1}}, {{name: db, weight: 0}}]}}]
"""


async def test_tcp_routes_match_by_source_and_split_by_weight(tcp_mesh: Mesh) -> None:
    eu, us, cache = tcp_mesh.sites["eu"], tcp_mesh.sites["us"], "shop/cache"
    for site in (eu, us):
        site.labels[f"{site.name}/{DB}/1"] = {"role": "reader"}
        site.backends[cache] = [await TcpBackend(f"{site.name}/cache").start(site.address)]
    documents, findings = load_documents(ROUTES)
    assert not findings
    fleet = tcp_mesh.fleet
    tcp_mesh.publish(
        services=(*fleet.services, tcp_service(cache, free_port(eu.address))),
        exports={**fleet.exports, cache: ("eu", "us")},
        routes={**fleet.routes, cache: (route("eu", {"us": 100}),)},
        policies=tuple(documents),
    )
    await tcp_mesh.settle()

    async def come(site: Site, source: str, times: int) -> Counter[str]:
        port = port_of(tcp_mesh)
        return Counter([await answers(site.address, port, source=source) for _ in range(times)])

    assert await come(eu, "127.0.0.7", 6) == {f"eu/{DB}/1": 6}
    assert await come(eu, "127.0.0.8", 3) == {"": 3}
    assert set(await come(us, "127.0.0.8", 6)) == {f"us/{DB}/0", f"us/{DB}/1"}
    assert set(await come(eu, "127.0.0.1", 6)) == {f"eu/{DB}/0", f"eu/{DB}/1"}
    assert 15 <= (await come(eu, "127.0.0.9", 60))["us/cache"] <= 45
    documents, findings = load_documents(GATEWAY_ROUTES.format(port=port_of(tcp_mesh)))
    assert not findings
    tcp_mesh.publish(policies=tuple(documents))
    await tcp_mesh.settle()
    assert 15 <= (await come(eu, "127.0.0.1", 60))["us/cache"] <= 45


SWITCH = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: db}
spec:
  host: db
  subsets: [{name: NAME, labels: {role: reader}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: db}
spec:
  hosts: [db]
  tcp: [{route: [{destination: {host: db, subset: NAME}}]}]
"""


async def test_no_connection_fails_while_routes_switch_to_new_subsets(tcp_mesh: Mesh) -> None:
    eu, port = tcp_mesh.sites["eu"], port_of(tcp_mesh)
    eu.labels[f"eu/{DB}/1"] = {"role": "reader"}
    found, done = Counter[str](), asyncio.Event()

    async def connect() -> None:
        while not done.is_set():
            found[await answers(eu.address, port)] += 1

    async with asyncio.TaskGroup() as group:
        for _ in range(3):
            group.create_task(connect())
        for number in range(8):
            documents, _ = load_documents(SWITCH.replace("NAME", f"r{number}"))
            tcp_mesh.publish(policies=tuple(documents))
            await tcp_mesh.settle()
        done.set()
    assert found[""] == 0, found
    assert found[f"eu/{DB}/1"] > 0


async def test_connections_end_when_a_drain_begins_and_when_it_ends(tmp_path: Path, pki: LabPki) -> None:
    services = (tcp_service(DB, free_port("127.0.61.1")),)
    home = {DB: (route("eu", {"eu": 100}),)}
    briefly = ("--drain-time-s", str(DRAIN_S))
    async with running_mesh(tmp_path, pki, ["eu"], services, home, arguments=briefly) as mesh:

        async def open_and_publish(*drained: str) -> Line:
            line = await dial(mesh.sites["eu"].address, port_of(mesh))
            assert line is not None
            mesh.publish(drained=drained)
            await mesh.settle()
            return line

        for _ in range(2):
            before = await open_and_publish("eu")
            assert await before.ended()
            meanwhile = await open_and_publish()
            assert await meanwhile.ended()
            for line in (before, meanwhile):
                await line.close()
        assert mesh.refusals == []


async def test_connections_that_open_as_a_drain_begins_or_ends_are_counted(tmp_path, pki):
    """A proxy's default config has no loggers, so `gtm drain --wait` would not wait for its connections."""
    services = (tcp_service(DB, free_port("127.0.61.1")),)
    async with running_mesh(tmp_path, pki, ["eu"], services, {DB: (route("eu", {"eu": 100}),)}) as mesh:
        eu = mesh.sites["eu"]
        for drained in [("eu",), ()] * 3:
            mesh.publish(drained=drained)
            settled = asyncio.create_task(mesh.settle())
            while not settled.done():
                assert await answers(eu.address, port_of(mesh))
            await settled
        accepted = await eu.envoy.counters("^tcp[.].*downstream_cx_total$")
        assert [name for name, count in accepted.items() if count] == [f"tcp.{DB}.downstream_cx_total"]


def treatment(policy: str) -> tuple[Document]:
    text = f"""
    apiVersion: networking.istio.io/v1
    kind: DestinationRule
    metadata: {{namespace: shop, name: db}}
    spec: {{host: db, trafficPolicy: {policy}}}
    """
    return (policy_document(text),)


async def test_connection_pool_limits_on_count_idle_time_and_duration_apply(tcp_mesh: Mesh) -> None:
    eu, port = tcp_mesh.sites["eu"], port_of(tcp_mesh)
    tcp_mesh.publish(policies=treatment("{connectionPool: {tcp: {maxConnections: 2}}}"))
    await tcp_mesh.settle()
    held = [await dial(eu.address, port) for _ in range(2)]
    assert await ask(tcp_mesh, eu) == "", "a third has no place"
    for line in held:
        assert line is not None
        assert await line.echo("still")
        await line.close()

    async def is_served() -> bool:
        return await ask(tcp_mesh, eu) == "eu"

    await eventually(is_served, "there is a place again")
    for limit in ("idleTimeout: 1s", "maxConnectionDuration: 1s"):
        tcp_mesh.publish(policies=treatment(f"{{connectionPool: {{tcp: {{{limit}}}}}}}"))
        await tcp_mesh.settle()
        line = await dial(eu.address, port)
        assert line is not None
        assert await line.ended(), limit
        await line.close()


async def test_an_ejected_endpoint_gets_no_connection_during_its_ejection_time(tcp_mesh: Mesh) -> None:
    eu = tcp_mesh.sites["eu"]
    outlier = (
        "{splitExternalLocalOriginErrors: true, consecutiveLocalOriginFailures: 1, baseEjectionTime: 1h}"
    )
    tcp_mesh.publish(policies=treatment(f"{{outlierDetection: {outlier}}}"))
    await tcp_mesh.settle()
    assert eu.envoy is not None
    failing, other = eu.backends[DB]
    place = failing.address, failing.port
    await failing.close()
    while not sum((await eu.envoy.counters("ejections_enforced_total$")).values()):
        assert await ask(tcp_mesh, eu) == "eu", "the next one has the connection"
    await failing.start(*place)
    before = other.connections
    assert Counter([await ask(tcp_mesh, eu) for _ in range(20)]) == {"eu": 20}
    assert (failing.connections, other.connections - before) == (0, 20)


async def test_a_hash_sends_one_source_to_one_endpoint(tcp_mesh: Mesh) -> None:
    eu, port = tcp_mesh.sites["eu"], port_of(tcp_mesh)
    tcp_mesh.publish(policies=treatment("{loadBalancer: {consistentHash: {useSourceIp: true}}}"))
    await tcp_mesh.settle()
    seen = {
        source: {await answers(eu.address, port, source=source) for _ in range(5)}
        for source in (f"127.0.7.{number}" for number in range(1, 17))
    }
    assert all(len(found) == 1 for found in seen.values()), seen
    assert set().union(*seen.values()) == {backend.name for backend in eu.backends[DB]}


async def test_connections_are_logged_with_the_cluster_they_went_to(tcp_mesh: Mesh, tmp_path: Path) -> None:
    eu, log = tcp_mesh.sites["eu"], tmp_path / "connections.json"
    file = providers(json={"envoyFileAccessLog": {"path": str(log)}})
    tcp_mesh.publish(
        policies=(file, telemetry("{accessLogging: [{providers: [{name: json}]}]}")),
        routes={DB: (route("eu", {"us": 100}), route("us", {"us": 100}))},
    )
    await tcp_mesh.settle()
    assert await ask(tcp_mesh, eu) == "us"
    await eventually(lambda: len(lines(log)) == 1, "a line at the end of the connection")
    (line,) = lines(log)
    told = ("service", "side", "source_cluster", "cluster", "region", "reason", "attempts")
    assert [line[name] for name in told] == [DB, "egress", "eu", "us", "us-region", "weighted", 1]
    assert line["bytes_sent"] == len(f"us/{DB}/0\n")
