# SPDX-License-Identifier: Apache-2.0
"""Which clients an ingress listener admits, and which servers an egress listener trusts."""

import asyncio
import contextlib
import json
import ssl
from collections.abc import AsyncIterator, Sized
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import load_certificate, load_pem_chain
from gtm.model.ids import Side
from gtm.model.reason import Reason
from gtm.monitor.witness.prober import Prober
from gtm.monitor.witness.targets import gateway_listener_targets
from gtm.monitor.witness.votes import WitnessProbeResult
from gtm.xds.gateway.drill_faults import partition_settings
from tests.integration.gateways.mesh import Mesh, Site, ask
from tests.support.envoy import eventually
from tests.support.gateway_world import gateway, route
from tests.support.pki import LabPki, Leaf, cluster_trust_domain, forge, make_pki, pass_time
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

READY = "/.gtm/ready"


def client_context(identity: IdentityFiles | None) -> ssl.SSLContext:
    """Return a client that trusts any server, because these tests check the server's validation."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if identity is not None:
        context.load_cert_chain(identity.svid_path, identity.key_path)
    return context


async def through_ingress(
    session: aiohttp.ClientSession,
    site: Site,
    identity: IdentityFiles | None,
    *,
    sni: str | None = None,
    host: str = "web.shop.global",
    path: str = "/",
) -> int | None:
    """Return the status of a TLS request to a site's ingress listener, or None if it is closed."""
    try:
        async with session.get(
            f"https://{site.address}:{site.ports['ingress']}{path}",
            ssl=client_context(identity),
            server_hostname=sni or f"{site.name}.gateway.gtm.internal",
            headers={"host": host},
        ) as response:
            return response.status
    except aiohttp.ClientError:
        return None


async def test_only_federated_gateways_reach_services(
    mesh: Mesh, session: aiohttp.ClientSession, pki: LabPki, tmp_path: Path
) -> None:
    eu = mesh.sites["eu"]
    assert await through_ingress(session, eu, pki.gateway("us")) == 200
    assert await through_ingress(session, eu, pki.gateway("us"), host="web.shop.global:80") == 200
    assert await through_ingress(session, eu, pki.gateway("us"), host="nobody.shop.global") == 404
    assert await through_ingress(session, eu, pki.gateway("us"), sni="us.gateway.gtm.internal") is None
    assert await through_ingress(session, eu, None) is None
    assert await through_ingress(session, eu, None, path=READY) is None
    stranger = Authority.create(tmp_path / "stranger", cluster_trust_domain("mars"))
    assert await through_ingress(session, eu, issue(stranger, "mars", tmp_path / "mars")) is None
    impostor = Authority.create(tmp_path / "impostor", cluster_trust_domain("us"))
    assert await through_ingress(session, eu, issue(impostor, "us", tmp_path / "us2")) is None


async def test_a_trusted_identity_that_is_not_a_gateway_reaches_only_the_readiness_path(
    mesh: Mesh, session: aiohttp.ClientSession, pki: LabPki
) -> None:
    eu = mesh.sites["eu"]
    for identity in (pki.manager(), pki.agent("us"), pki.cluster_agent("us")):
        assert await through_ingress(session, eu, identity, path=READY) == 200
        assert await through_ingress(session, eu, identity) == 403


@pytest.mark.parametrize("allows_drill_faults", [True])
async def test_an_injected_partition_rejects_only_that_clusters_gateways_and_witnesses(
    mesh: Mesh, session: aiohttp.ClientSession, pki: LabPki
) -> None:
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    mesh.route("shop/web", route("us", {"eu": 100}, ["us"]), route("eu", {"eu": 100}))

    async def served_by(cluster: str) -> bool:
        status, _, body = await ask(session, us, method="POST")
        return status == 200 and str(body["backend"]).startswith(f"{cluster}/")

    await until_answered(partial(served_by, "eu"))
    ids = [files.current().spiffe_id for files in (pki.gateway("us"), pki.agent("us"))]
    eu.faults = partition_settings(map(str, ids))
    eu.refresh()
    await until_answered(partial(served_by, "us"))
    claim = {"x-envoy-downstream-service-cluster": str(pki.manager().current().spiffe_id)}
    assert [(await ask(session, us, method="POST", headers=claim))[0] for _ in range(20)] == [200] * 20
    assert await through_ingress(session, eu, pki.gateway("us")) == 503
    assert await through_ingress(session, eu, pki.agent("us"), path=READY) == 503
    assert await through_ingress(session, eu, pki.manager(), path=READY) == 200
    assert (await ask(session, eu))[0] == 200
    eu.faults = {}
    eu.refresh()
    await until_answered(partial(served_by, "eu"))


async def test_a_certificate_with_a_second_uri_san_cannot_impersonate_a_gateway(
    mesh: Mesh, session: aiohttp.ClientSession, pki: LabPki, tmp_path: Path
) -> None:
    eu = mesh.sites["eu"]
    uris = [
        f"spiffe://{cluster_trust_domain('us')}/x",
        f"spiffe://{cluster_trust_domain('eu')}/gtm/gateway/eu",
    ]
    identity = two_names(pki.clusters["us"], uris, tmp_path / "two")
    assert await through_ingress(session, eu, identity) == 403


async def test_an_egress_listener_rejects_a_peer_with_another_clusters_identity(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    """ap's address points to us's gateway, which must receive no request."""
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    domains = {**mesh.fleet.domains, "ap": "control.gtm.internal"}
    gateways = {
        "eu": mesh.fleet.gateways["eu"],
        "us": (gateway("us-1", "127.0.61.99"),),
        "ap": (gateway("ap-1", us.address, ingress=us.ports["ingress"]),),
    }
    mesh.publish(
        domains=domains,
        gateways=gateways,
        exports={"shop/web": ("eu", "us", "ap")},
        routes={"shop/web": (route("eu", {"ap": 100}, excluded={"eu": Reason.FORCED_DOWN}),)},
    )
    await mesh.settle()
    status, headers, _ = await ask(session, eu)
    assert status == 503
    assert headers["x-gtm-cluster"] == "eu"
    assert not any(backend.requests for backend in us.backends["shop/web"])


async def test_removing_a_trust_bundle_rejects_new_connections_and_requests_on_open_ones(
    mesh: Mesh, session: aiohttp.ClientSession, pki: LabPki
) -> None:
    eu = mesh.sites["eu"]
    standing = client_context(pki.gateway("us"))
    url = f"https://{eu.address}:{eu.ports['ingress']}/"
    asked: dict[str, Any] = {"ssl": standing, "server_hostname": "eu.gateway.gtm.internal"}
    asked["headers"] = {"host": "web.shop.global"}
    async with session.get(url, **asked) as response:
        assert response.status == 200
    kept = {d: b for d, b in mesh.fleet.bundles.items() if d != cluster_trust_domain("us")}
    mesh.publish(bundles=kept)
    await mesh.settle()
    async with session.get(url, **asked) as response:
        assert response.status == 403  # on the connection that stood
    async with aiohttp.ClientSession() as fresh:
        assert await through_ingress(fresh, eu, pki.gateway("us")) is None
        assert await through_ingress(fresh, eu, pki.manager(), path=READY) == 200


async def test_public_tls_1_2_needs_ecdhe_and_aead_and_the_ingress_listener_needs_tls_1_3(
    mesh: Mesh, pki: LabPki
) -> None:
    eu = mesh.sites["eu"]
    shown = pki.gateway("eu")
    eu.public_keys = shown.svid_path.read_bytes(), shown.key_path.read_bytes()
    mesh.publish()
    await mesh.settle()

    async def agreed(side: str, newest: ssl.TLSVersion, ciphers: str) -> str:
        context = client_context(pki.gateway("us"))
        context.maximum_version = newest
        context.set_ciphers(ciphers)
        name = "eu.gateway.gtm.internal"
        try:
            _, writer = await asyncio.open_connection(
                eu.address, eu.ports[side], ssl=context, server_hostname=name
            )
        except OSError:
            return "refused"
        version = str(writer.get_extra_info("ssl_object").version())
        writer.transport.abort()
        return version

    old, new = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3

    async def speaks_tls() -> bool:
        return await agreed("public", new, "ECDHE") == "TLSv1.3"

    await eventually(speaks_tls, "the public side speaks TLS")
    assert await agreed("public", old, "ECDHE+AESGCM") == "TLSv1.2"
    assert await agreed("public", old, "ECDHE+AES:!AESGCM:!AESCCM") == "refused"
    assert await agreed("public", old, "AES128-GCM-SHA256") == "refused"
    assert await agreed("ingress", old, "ECDHE+AESGCM") == "refused"
    assert await agreed("ingress", new, "ECDHE") == "TLSv1.3"


async def test_no_request_or_probe_fails_while_leaves_intermediates_and_roots_are_replaced(
    mesh: Mesh, session: aiohttp.ClientSession, tmp_path: Path
) -> None:
    """Gateways and witnesses get new certificates, and the last ones come from new roots."""
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    mesh.route("shop/web", route("eu", {"us": 100}), route("us", {"us": 100}))
    own = make_pki(tmp_path / "own", ["eu", "us"])
    authorities = (own.clusters["us"], own.control)
    answers: list[int] = []
    probes: list[WitnessProbeResult] = []

    async def publish() -> None:
        """Send the new keys and trust bundles to every gateway, as agents and managers would."""
        for site in (eu, us):
            site.pki = own
        mesh.publish(bundles=own.bundles())
        await mesh.settle()

    await publish()
    async with loaded(session, eu, answers), witnessed(us, own, probes):
        for change in (
            lambda _: None,
            Authority.renew_intermediate,
            lambda authority: authority.change_root(signing_delay_s=3600),  # both roots are published
            lambda authority: pass_time(authority.directory),
        ):
            for authority in authorities:
                change(authority)
            own.renew(own.gateway("eu"), own.gateway("us"), own.manager())
            await publish()
            for found in (answers, probes):
                enough = len(found) + 20
                await eventually(partial(_has, found, enough), "more answers")
    assert set(answers) == {200}
    assert [probe.failure_reason for probe in probes if not probe.ok] == []
    wanted = load_pem_chain(own.gateway("us").svid_path.read_bytes())[0].serial_number
    assert await shown(us, own.gateway("eu")) == wanted


@contextlib.asynccontextmanager
async def witnessed(site: Site, own: LabPki, outcomes: list[WitnessProbeResult]) -> AsyncIterator[None]:
    """Probe the site's ingress listener continuously, with a new handshake for each probe."""

    async def keep_probing() -> None:
        while True:
            authority = own.clusters[site.name]
            sides = gateway_listener_targets(
                site.name, site.gateway, authority.trust_domain, authority.bundle_json()
            )
            with contextlib.closing(Prober(own.manager(), 15.0)) as prober:
                found = await prober.probe([side for side in sides if side.listener is Side.INGRESS])
            assert found
            outcomes.extend(found.values())

    probing = asyncio.create_task(keep_probing())
    try:
        yield
        assert not probing.done(), probing
    finally:
        probing.cancel()
        await asyncio.gather(probing, return_exceptions=True)


def _has(answers: Sized, count: int) -> bool:
    return len(answers) >= count


@contextlib.asynccontextmanager
async def loaded(session: aiohttp.ClientSession, site: Site, answers: list[int]) -> AsyncIterator[None]:
    """Send requests continuously, and record each status."""

    async def keep_asking() -> None:
        while True:
            answers.append((await ask(session, site))[0])

    callers = [asyncio.create_task(keep_asking()) for _ in range(4)]
    try:
        yield
    finally:
        for caller in callers:
            caller.cancel()
        ended = await asyncio.gather(*callers, return_exceptions=True)
        assert all(isinstance(each, asyncio.CancelledError) for each in ended), ended


async def shown(site: Site, asking: IdentityFiles) -> int:
    """Return the serial number of the certificate that an ingress listener presents."""
    context, name = client_context(asking), f"{site.name}.gateway.gtm.internal"
    _, writer = await asyncio.open_connection(
        site.address, site.ports["ingress"], ssl=context, server_hostname=name
    )
    der = writer.get_extra_info("ssl_object").getpeercert(True)
    writer.close()
    return load_certificate(der).serial_number


async def test_a_gateway_reloads_its_renewed_xds_client_certificate(tmp_path: Path, pki: LabPki) -> None:
    domain = cluster_trust_domain("eu")
    authority = pki.clusters["eu"]
    site = Site("eu", "127.0.61.9", OneGateway(pki, issue(authority, "eu", tmp_path / "own")), tmp_path / "e")  # type: ignore[arg-type]
    await site.start_server()
    await site.start_envoy()
    assert site.envoy is not None
    envoy = site.envoy
    try:
        await eventually(lambda: site.status.connected, "connected with the first certificate")
        first = await envoy.get("/certs")
        assert f"spiffe://{domain}/gtm/gateway/eu" in first
        issue(authority, "eu", tmp_path / "own")

        async def renewed() -> bool:
            now = await envoy.get("/certs")
            return bool(now) and serials(now) != serials(first)

        await eventually(renewed, "the renewed certificate is in use")
    finally:
        await envoy.kill()
        await site.server.stop()


class OneGateway:
    """A PKI whose gateway identity is in a separate directory."""

    def __init__(self, pki: LabPki, identity: IdentityFiles) -> None:
        self._identity = identity
        self.cluster_agent = pki.cluster_agent

    def gateway(self, _cluster: str) -> IdentityFiles:
        return self._identity


def serials(certs: str) -> list[str]:
    """Serial numbers of the chains that Envoy's admin page lists."""
    return [
        chain["serial_number"] for part in json.loads(certs)["certificates"] for chain in part["cert_chain"]
    ]


def issue(authority: Authority, cluster: str, folder: Path) -> IdentityFiles:
    spiffe_id = SpiffeId.parse(f"spiffe://{authority.trust_domain}/gtm/gateway/{cluster}")
    write_identity(folder, authority.issue(spiffe_id))
    return IdentityFiles(folder)


def two_names(authority: Authority, uris: list[str], folder: Path) -> IdentityFiles:
    """Return a leaf from a trusted CA with the given URI SANs. The standard allows only one."""
    chain, key = forge(authority.directory, Leaf(uris=tuple(uris)))
    folder.mkdir()
    (folder / "svid.pem").write_bytes(chain)
    (folder / "key.pem").write_bytes(key)
    return IdentityFiles(folder)


async def test_without_gateway_bundles_the_ingress_serves_only_readiness_and_sends_no_nack(
    mesh: Mesh, session: aiohttp.ClientSession, pki: LabPki
) -> None:
    eu = mesh.sites["eu"]
    gateways = {cluster_trust_domain(name) for name in mesh.sites}
    mesh.publish(bundles={d: b for d, b in mesh.fleet.bundles.items() if d not in gateways})
    await mesh.settle()
    assert not eu.refusals
    async with aiohttp.ClientSession() as fresh:
        assert await through_ingress(fresh, eu, pki.manager(), path=READY) == 200
        assert await through_ingress(fresh, eu, pki.manager()) == 403
