# SPDX-License-Identifier: Apache-2.0
"""Istio's counters name verified callers, and count TCP connections exactly. All servers are in us."""

import asyncio
import json
import shutil
import ssl
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import replace

import aiohttp
import pytest
import pytest_asyncio

from gtm.identity.ca.authority import Authority
from gtm.model.ids import ServiceKey
from gtm.model.single_active import ActiveCluster
from gtm.model.telemetry import ISTIO_COUNTER_LABELS
from gtm.xds.resources import names
from tests.architecture.tree import ROOT
from tests.integration.gateways.mesh import apply, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_metrics import counts, prometheus
from tests.support.gateway_world import route, service_document
from tests.support.pki import cluster_trust_domain
from tests.support.ports import free_port
from tests.support.skips import not_applicable
from tests.support.tcp_backend import answers, dial
from tests.support.tcp_identity import (
    MESH,
    accounts,
    client_context,
    enforced_identity,
    manifest,
    policy,
    workload_context,
)

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

OPENED, CLOSED = "istio_tcp_connections_opened_total", "istio_tcp_connections_closed_total"
SENT, RECEIVED = "istio_tcp_sent_bytes_total", "istio_tcp_received_bytes_total"
REQUESTS, BOTH = "istio_requests_total", ("source", "destination")
SINGLE_ACTIVE = {"strategy": "failover", "order": ["us", "eu"], "singleActive": "manual"}
CALLER = "reporter source_principal source_workload_namespace source_workload"


def telemetry(*overrides, **spec):
    spec["metrics"] = [{"providers": [{"name": "istio"}], "overrides": overrides}]
    return manifest("telemetry.istio.io/v1", "Telemetry", spec, namespace="istio-system")


def caller(cluster, account):
    return f"spiffe://{cluster_trust_domain(cluster)}/ns/shop/sa/{account}", "shop", account


class Gateways:
    """Only the account `orders` may call the namespace shop. Anyone may call the namespace open."""

    def __init__(self, mesh, ca, ports):
        self.mesh, self.ca, self.ports = mesh, ca, ports
        self.eu, self.us = self.sites = tuple(mesh.sites.values())
        self.sni = names.tcp_host(ServiceKey("shop", "db"), ports["shop/db"])
        self.sessions = AsyncExitStack()

    async def apply(self, *manifests):
        await apply(
            self.mesh, "\n---\n".join([enforced_identity(self.ca), policy(accounts("orders")), *manifests])
        )

        async def has_drained():
            pattern = "listener_manager.total_.*(draining|warming)"
            return not any([any((await site.envoy.counters(pattern)).values()) for site in self.sites])

        await eventually(has_drained, "no listener is warming or draining")

    def require_stats_logger(self):
        if "envoy.access_loggers.stats" not in self.eu.extensions:
            pytest.skip(not_applicable("Envoy 1.36 lacks the stats logger"))

    async def enable(self, *manifests):
        self.require_stats_logger()
        await self.apply(*manifests or [telemetry()])

    async def open(self, site, port, *tls):
        if line := await dial(site.address, port, *tls):
            self.sessions.push_async_callback(line.close)
        return line

    async def connect(self, site, account):
        return await self.open(site, site.ports["egress"], workload_context(self.ca, account), self.sni)

    async def request(self, site, account="", service="web"):
        forged = {"x-gtm-caller": caller("eu", "forged")[0], "x-gtm-source": "eu;/ns/shop/sa/forged"}
        tls = {"ssl": workload_context(self.ca, account)} if account else {}
        url = f"http{'s' if tls else ''}://{site.address}:{site.ports['egress']}/"
        async with (
            aiohttp.ClientSession() as session,
            session.get(url, headers={"host": f"{service}.shop.global", **forged}, **tls) as response,
        ):
            return response.status

    async def read(self, metric, labels):
        eu, us = [await counts(site, *labels.split(), metric=metric) for site in self.sites]
        return dict(eu + us)

    async def expect(self, metric, labels, expected):
        async def has_counted():
            return sum((await self.read(metric, labels)).values()) >= sum(expected.values())

        await eventually(has_counted, f"{metric} reaches {expected}")
        assert await self.read(metric, labels) == expected


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_gateways(tmp_path_factory, pki):
    folder = tmp_path_factory.mktemp("callers")
    ports = {key: free_port("127.0.61.1") for key in ("shop/db", "open/cache", "open/queue", "open/down")}
    services = (
        service_document("shop/web"),
        service_document("shop/ledger", spec={"routing": SINGLE_ACTIVE}),
        service_document("open/vault", ["vault.example.com"], protocol="TLS", port=443),
        *(service_document(key, protocol="TCP", port=port) for key, port in ports.items()),
    )
    routes = {str(each.service): (route("eu", {"us": 100}), route("us", {"us": 100})) for each in services}
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pki.manager().svid_path, pki.manager().key_path)
    async with running_mesh(
        folder,
        pki,
        ["eu", "us"],
        services,
        routes,
        1,
        tls=tls,
        arguments=("--drain-time-s", "0"),
    ) as mesh:
        mesh.fleet = replace(mesh.fleet, active={"shop/ledger": ActiveCluster(cluster="us")})
        yield Gateways(mesh, Authority.create(folder / "workloads", MESH), ports)


@pytest_asyncio.fixture(loop_scope="module")
async def gateways(shared_gateways):
    extensions = shared_gateways.eu.extensions
    async with shared_gateways.sessions:
        yield shared_gateways
    for site in shared_gateways.sites:
        site.extensions = extensions
    await shared_gateways.apply()
    assert shared_gateways.mesh.refusals == []

    async def is_reset():
        return not any([await shared_gateways.read(name, "") for name in (REQUESTS, OPENED, CLOSED, SENT)])

    await eventually(is_reset, "the counters are gone")


async def test_requests_name_only_the_verified_caller(gateways):
    await gateways.enable()
    expected = {("source", "unknown", "unknown", "unknown", "403"): 2}
    for site in gateways.sites:
        assert [await gateways.request(site, name) for name in ("orders", "other", "")] == [200, 403, 403]
        expected |= {(reporter, *caller(site.name, "orders"), "200"): 1 for reporter in BOTH}
        expected["source", *caller(site.name, "other"), "403"] = 1
    await gateways.expect(REQUESTS, f"{CALLER} response_code", expected)
    added = " ".join(ISTIO_COUNTER_LABELS)
    assert (caller("eu", "other")[0], "other", "latest", "web", "latest") in await gateways.read(
        REQUESTS, added
    )
    await gateways.expect(
        "istio_request_duration_milliseconds_count",
        f"source_workload source_workload_namespace {added}",
        {("unknown", "unknown", *[None] * 5): 8},
    )


async def test_a_remote_call_to_a_single_active_service_names_both_ends(gateways):
    await gateways.enable()
    assert await gateways.request(gateways.eu, "orders", service="ledger") == 200
    await gateways.expect(
        REQUESTS,
        f"{CALLER} source_cluster destination_service_name destination_canonical_revision",
        {(reporter, *caller("eu", "orders"), "eu", "ledger", "latest"): 1 for reporter in BOTH},
    )


async def test_a_forwarded_request_counts_once_for_its_destination(gateways, pki):
    await gateways.enable()
    eu, peer = gateways.eu, pki.gateway("us")
    headers = {"host": "ledger.shop.global", "x-gtm-source": "us;/ns/shop/sa/orders"}
    tls = {"ssl": client_context(peer.svid_path, peer.key_path), "server_hostname": names.gateway_host("eu")}
    url = f"https://{eu.address}:{eu.ports['ingress']}/"
    async with aiohttp.ClientSession() as session, session.get(url, headers=headers, **tls) as response:
        assert response.status == 200
    expected = {("eu", "unknown"): 1, ("us", "ledger"): 1}
    await gateways.expect(REQUESTS, "destination_cluster destination_service_name", expected)


async def test_the_ingress_names_the_callers_that_it_denies(gateways, pki):
    await gateways.enable()
    url = f"https://{gateways.us.address}:{gateways.us.ports['ingress']}/"
    for peer, path in (
        (pki.gateway("eu"), "/ns/shop/sa/other"),
        (pki.gateway("eu"), "/vm"),
        (pki.cluster_agent("eu"), "/ns/shop/sa/forged"),
    ):
        headers = {"host": "web.shop.global", "x-gtm-source": f"eu;{path}"}
        tls = {
            "ssl": client_context(peer.svid_path, peer.key_path),
            "server_hostname": names.gateway_host("us"),
        }
        async with aiohttp.ClientSession() as session, session.get(url, headers=headers, **tls) as response:
            assert response.status == 403
    callers = (
        caller("eu", "other"),
        (f"spiffe://{cluster_trust_domain('eu')}/vm", "unknown", "unknown"),
        ["unknown"] * 3,
    )
    await gateways.expect(REQUESTS, CALLER, {("destination", *labels): 1 for labels in callers})


async def test_a_forged_forwarded_request_names_no_caller(gateways, pki):
    await gateways.enable()
    us, peer = gateways.us, pki.cluster_agent("eu")
    headers = {
        "host": "ledger.shop.forwarded.gtm.internal",
        "x-gtm-forwarded-caller": caller("eu", "forged")[0],
    }
    tls = {"ssl": client_context(peer.svid_path, peer.key_path), "server_hostname": names.gateway_host("us")}
    url = f"https://{us.address}:{us.ports['ingress']}/"
    async with aiohttp.ClientSession() as session, session.get(url, headers=headers, **tls) as response:
        assert response.status == 403
    await gateways.expect(REQUESTS, CALLER, {("destination", "unknown", "unknown", "unknown"): 1})


async def test_connections_and_bytes_are_counted_once_by_caller(gateways):
    await gateways.enable()
    lines = [await gateways.connect(site, "orders") for site in gateways.sites]
    labels = f"{CALLER} source_cluster destination_cluster destination_service"
    series = [
        (reporter, *caller(name, "orders"), name, "us", "db.shop.svc.cluster.local")
        for reporter in BOTH
        for name in ("eu", "us")
    ]
    await gateways.expect(OPENED, labels, dict.fromkeys(series, 1))
    assert await counts(gateways.eu, "reporter", metric=CLOSED) == {("source",): 0}
    for line in lines:
        assert await line.echo("x" * 100_000)
        await line.close()
    totals = {CLOSED: 1, OPENED: 1, RECEIVED: 100_000, SENT: 100_000 + len("us/shop/db/0\n")}
    for metric, total in totals.items():
        await gateways.expect(metric, labels, dict.fromkeys(series, total))


async def send_certificate_and_stop(site, context, sni):
    """Send a valid certificate without the proof of its key, as a client that has copied it could."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(incoming, outgoing, server_hostname=sni)
    reader, writer = await asyncio.open_connection(site.address, site.ports["egress"])
    with closing(writer):
        for _ in range(20):
            with suppress(ssl.SSLWantReadError):
                client.do_handshake()
                break
            writer.write(outgoing.read())
            incoming.write(await reader.read(65536))
        assert client.version() == "TLSv1.3"
        for _ in ("ChangeCipherSpec", "Certificate"):
            header = outgoing.read(5)
            writer.write(header + outgoing.read(int.from_bytes(header[3:])))
        assert outgoing.pending
        writer.write_eof()
        await reader.read()


async def test_denied_callers_are_named_and_failed_handshakes_are_not(gateways, tmp_path):
    await gateways.enable()
    eu, us, untrusted = *gateways.sites, Authority.create(tmp_path / "ca", MESH)
    for context in (
        client_context(claims="orders"),
        workload_context(untrusted, "forged"),
        workload_context(gateways.ca, "forged", claims="orders"),
    ):
        assert not await answers(eu.address, eu.ports["egress"], context, gateways.sni)
        assert not await answers(us.address, us.ports["ingress"], context, gateways.sni)
    for account in ("orders", "copied"):
        await send_certificate_and_stop(eu, workload_context(gateways.ca, account), gateways.sni)
    assert not await gateways.connect(eu, "other")
    assert not await gateways.open(eu, gateways.ports["shop/db"])
    expected = {
        ("source", *labels, "db", "unknown", "NC"): 1 for labels in (caller("eu", "other"), ["unknown"] * 3)
    }
    for metric in (OPENED, CLOSED):
        await gateways.expect(
            metric, f"{CALLER} destination_service_name destination_cluster response_flags", expected
        )


async def test_a_connection_that_is_retried_or_fails_is_counted_once(gateways):
    await gateways.enable()
    eu, port, routes = gateways.eu, gateways.ports["open/down"], gateways.mesh.fleet.routes["open/down"]
    await eu.backends["open/down"][0].close()
    gateways.mesh.route("open/down", route("eu", {"eu": 100}, ["us"]), routes[1])
    await gateways.mesh.settle()
    assert await answers(eu.address, port) == "us/open/down/0"
    await gateways.us.backends["open/down"][0].close()
    assert not await answers(gateways.us.address, port)
    expected = {("source", "us"): 1, ("destination", "us"): 1, ("source", "unknown"): 1}
    for metric in (CLOSED, OPENED):
        await gateways.expect(metric, "reporter destination_cluster", expected)


async def test_tls_ports_and_weighted_routes_name_their_destination(gateways):
    split = [{"destination": {"host": name}, "weight": 50} for name in ("cache", "queue")]
    spec = {"hosts": ["cache"], "tcp": [{"route": split}]}
    await gateways.enable(
        telemetry(), manifest("networking.istio.io/v1", "VirtualService", spec, namespace="open")
    )
    eu = gateways.eu
    served = [await answers(eu.address, gateways.ports["open/cache"]) for _ in range(30)]
    for listener, sni in (("egress", "vault.open.global"), ("public", "vault.example.com")):
        served.append(await answers(eu.address, eu.ports[listener], client_context(), sni))
    expected = {
        (reporter, name, "unknown"): served.count(f"us/open/{name}/0")
        for reporter in BOTH
        for name in ("cache", "queue", "vault")
    }
    for metric in (CLOSED, OPENED):
        await gateways.expect(metric, "reporter destination_service_name source_workload", expected)


async def test_overrides_apply_and_access_logs_keep_one_line(gateways, tmp_path):
    log = tmp_path / "log"
    providers = {"extensionProviders": [{"name": "file", "envoyFileAccessLog": {"path": str(log)}}]}
    tags = {"source_principal": {"operation": "REMOVE"}, "port": {"value": "destination.port"}}
    await gateways.enable(
        manifest("gtm.internal/v1alpha1", "TelemetryProviders", providers, namespace=""),
        telemetry(
            {"disabled": True, "tagOverrides": tags},
            {"match": {"metric": "TCP_CLOSED_CONNECTIONS", "mode": "CLIENT"}, "disabled": False},
            accessLogging=[{"providers": [{"name": "file"}]}],
        ),
    )
    port = gateways.ports["open/cache"]
    assert await answers(gateways.eu.address, port)
    await gateways.expect(CLOSED, "reporter source_principal port", {("source", None, str(port)): 1})
    assert not await gateways.read(OPENED, "")
    await eventually(lambda: log.read_text().endswith("\n"), "the connection is logged")
    assert [json.loads(line)["bytes_sent"] for line in log.read_text().splitlines()] == [16]


@pytest.mark.parametrize("gateway", ["current", "unadapted"])
async def test_turning_metrics_on_and_off_ends_no_session(gateways, gateway):
    """An unadapted Envoy gets the chains that carry the settings, as it does from an older agent."""
    if gateway == "unadapted":
        gateways.require_stats_logger()
    for site in gateways.sites:
        site.extensions -= site.extensions if gateway == "unadapted" else set()
    lines, eu = [], gateways.eu
    tcp_only = telemetry(
        *({"match": {"metric": name}, "disabled": True} for name in ("REQUEST_COUNT", "REQUEST_DURATION"))
    )
    for manifests in ([], [tcp_only], []):
        await gateways.apply(*manifests)
        lines.append(await gateways.connect(eu, "orders"))
        lines.append(await gateways.open(eu, gateways.ports["open/cache"]))
        lines.append(await gateways.open(eu, eu.ports["public"], client_context(), "vault.example.com"))
        assert all([await line.echo("select") for line in lines])


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="no Prometheus (.ci/setup servers)")
async def test_the_graph_shows_callers_with_requests_or_an_idle_session(gateways, tmp_path):
    await gateways.enable()
    for account in ("orders", "other"):
        await gateways.connect(gateways.eu, account)
        await gateways.request(gateways.eu, account)
    panels = json.loads((ROOT / "deploy/grafana/callers.json").read_text())["panels"]
    everyone, denied = (
        panel["targets"][0]["expr"].replace("$__rate_interval", "1m").replace("$namespace", ".*")
        for panel in panels
    )

    def edges(*sources):
        return {
            (f"{source} to {target}", source, target)
            for source in sources
            for target in ("shop/db", "shop/web")
        }

    targets = [site.metrics for site in gateways.sites]
    async with aiohttp.ClientSession() as session, prometheus(tmp_path, targets, session) as query:

        async def has_rate():
            await gateways.request(gateways.eu, "orders")
            return await query(f"{everyone} > 0")

        await eventually(has_rate, "Prometheus has a request rate")
        assert set(await query(f"sum by (id, source, target) ({everyone})")) == edges(
            "shop/orders", "shop/other"
        )
        assert set(await query(denied)) == edges("shop/other")
