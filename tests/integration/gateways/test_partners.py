# SPDX-License-Identifier: Apache-2.0
"""Which services two federated fleets, each with its own trust domain and resources, can call."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from gtm.identity.ca.authority import Authority
from gtm.identity.trust_bundle import Bundle
from gtm.model.document import Federation
from gtm.model.document.federation import federated_server_name
from gtm.xds.resources.names import SUBSET_HEADER
from tests.integration.gateways.mesh import Mesh, Site, ask, running_mesh
from tests.integration.gateways.test_identity import client_context, issue, through_ingress, two_names
from tests.integration.gateways.test_security import access
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.pki import LabPki, cluster_trust_domain

pytestmark = pytest.mark.integration

EU, US = cluster_trust_domain("eu"), cluster_trust_domain("us")
ADMIN = 8081
EU_GATEWAY, US_GATEWAY = f"spiffe://{EU}/gtm/gateway/eu", f"spiffe://{US}/gtm/gateway/us"


def federation(name: str, domain: str, **spec: object) -> Federation:
    """Return a Federation whose bundle is supplied separately."""
    handed_over = {"trustDomain": domain, "bundle": json.dumps({"keys": []})}
    return Federation.model_validate({"metadata": {"name": name}, "spec": {**handed_over, **spec}})


def sharing(document: Federation, ports: str) -> Federation:
    metadata = document.metadata.model_copy(update={"annotations": {"gtm.internal/shared-ports": ports}})
    return document.model_copy(update={"metadata": metadata})


def us_at_eu(**spec: object) -> Federation:
    """Return the Federation in eu's fleet, which lets us's gateways call shop/web."""
    inbound = [{"callers": [US_GATEWAY], "services": ["shop/web"]}]
    return federation("partner", US, **{"inbound": inbound, **spec})


def eu_at_us(site: Site, **spec: object) -> Federation:
    """Return the Federation in us's fleet, which imports two services from eu's fleet."""
    services = [
        {"namespace": "shop", "name": "web", "furtherPorts": [ADMIN]},
        {"namespace": "shop", "name": "secret"},
    ]
    gateways = [f"{site.address}:{site.ports['ingress']}"]
    outbound = {"gateways": gateways, "spiffeId": EU_GATEWAY, "services": services}
    return federation("acme", EU, outbound=outbound, **spec)


@contextlib.asynccontextmanager
async def owner(root: Path, pki: LabPki, name: str) -> AsyncIterator[Mesh]:
    """One owner with one cluster, which exports shop/web and shop/secret."""
    keys = ("shop/web", "shop/secret")
    ports = {"ports": [{"name": "http", "port": 80}, {"name": "admin", "port": ADMIN}]}
    services = tuple(service_document(key, per_try="2s", spec=ports) for key in keys)
    routes = {key: (route(name, {name: 100}),) for key in keys}
    arguments = ("--drain-time-s", "1", "--drain-strategy", "immediate")
    async with running_mesh(root, pki, [name], services, routes, 1, arguments=arguments) as mesh:
        own = {cluster_trust_domain(name), pki.control.trust_domain}
        mesh.publish(bundles={domain: found for domain, found in mesh.fleet.bundles.items() if domain in own})
        yield mesh
        assert mesh.refusals == []


@pytest.fixture
async def owners(tmp_path: Path, pki: LabPki) -> AsyncIterator[tuple[Mesh, Mesh]]:
    """eu's fleet allows us's gateways to call only shop/web, and us's fleet imports shop/secret too."""
    async with owner(tmp_path / "eu", pki, "eu") as eu, owner(tmp_path / "us", pki, "us") as us:
        bundles = pki.bundles()
        eu.publish(policies=(us_at_eu(),), partners={US: bundles[US]})
        us.publish(policies=(eu_at_us(eu.sites["eu"]),), partners={EU: bundles[EU]})
        await eu.settle()
        await us.settle()
        yield eu, us


async def test_a_partner_reaches_only_the_services_that_both_federation_resources_allow(
    owners: tuple[Mesh, Mesh], session: aiohttp.ClientSession
) -> None:
    """SPIFFE Federation 3: each direction is configured separately."""
    eu, us = owners[0].sites["eu"], owners[1].sites["us"]
    status, headers, seen = await ask(session, us, host="web.shop.acme.global")
    assert (status, seen["backend"]) == (200, "eu/shop/web/0")
    assert headers["x-gtm-cluster"] == "partner:acme"
    assert seen["host"] == "web.shop.global"
    assert f"URI={US_GATEWAY}" in str(seen["headers"])
    assert (await ask(session, us, host="secret.shop.acme.global"))[0] == 403
    assert (await ask(session, us, host="web.shop.global"))[2]["backend"] == "us/shop/web/0"
    assert (await ask(session, eu, host="web.shop.partner.global"))[0] == 404, "eu's owner has no way out"
    opened = "selector: {matchLabels: {app: web}}, mtls: {mode: PERMISSIVE}"
    lax = policy_document(
        "apiVersion: security.istio.io/v1\nkind: PeerAuthentication\n"
        "metadata: {namespace: shop, name: web, annotations: {gtm.internal/plaintext-ingress: 'true'}}\n"
        f"spec: {{{opened}}}"
    )
    owners[0].publish(policies=(us_at_eu(), lax))
    await owners[0].settle()
    found = [(await ask(session, eu, side="ingress", host=f"{n}.shop.global"))[0] for n in ("web", "secret")]
    assert found == [200, 403], "who comes in plaintext gets no more than the document says"
    found = [(await ask(session, us, host=f"{n}.shop.acme.global"))[0] for n in ("web", "secret")]
    assert found == [200, 403]
    assert not eu.backends["shop/secret"][0].requests


async def test_a_partner_reaches_only_shared_ports_and_selects_them_by_the_host_header(
    owners: tuple[Mesh, Mesh], session: aiohttp.ClientSession
) -> None:
    mesh, us = owners[0], owners[1].sites["us"]
    eu = mesh.sites["eu"]
    backend, admin = eu.backends["shop/web"][0], await Backend("admin").start(eu.address)
    eu.further[backend.name] = {80: backend.port, ADMIN: admin.port}
    try:
        for ports in ("", f"shop/secret:{ADMIN}", "shop/web:80"):
            mesh.publish(policies=(sharing(us_at_eu(), ports),))
            await mesh.settle()
            assert (await ask(session, us, host=f"web.shop.acme.global:{ADMIN}"))[0] == 403
            assert (await ask(session, us, host="web.shop.acme.global"))[0] == 200
            assert (await ask(session, us, host="secret.shop.acme.global"))[0] == 403
        assert not admin.requests
        mesh.publish(policies=(sharing(us_at_eu(), f"shop/cart:1, shop/web:{ADMIN}"),))
        await mesh.settle()
        found = {}
        for port in ("", ":80", f":{ADMIN}", ":7"):
            # A caller's own word for it counts nowhere.
            claim = {SUBSET_HEADER: f"{ADMIN}/"}
            status, _, seen = await ask(session, us, host=f"web.shop.acme.global{port}", headers=claim)
            found[port] = (status, seen["backend"])
    finally:
        await admin.close()
    first = (200, backend.name)
    assert found == {"": first, ":80": first, f":{ADMIN}": (200, "admin"), ":7": first}


async def test_only_a_listed_identity_is_admitted_and_only_with_its_federated_sni(
    owners: tuple[Mesh, Mesh], session: aiohttp.ClientSession, pki: LabPki, tmp_path: Path
) -> None:
    eu, name = owners[0].sites["eu"], federated_server_name(US)
    assert await through_ingress(session, eu, pki.gateway("us"), sni=name) == 200
    assert await through_ingress(session, eu, pki.gateway("us")) is None, "that name is for the own fleet"
    assert await through_ingress(session, eu, pki.gateway("eu"), sni=name) is None, "no anchors of eu there"
    assert await through_ingress(session, eu, pki.cluster_agent("us"), sni=name) is None, "not listed"
    impostor = Authority.create(tmp_path / "impostor", US)
    assert await through_ingress(session, eu, issue(impostor, "us", tmp_path / "us2"), sni=name) is None
    two = two_names(pki.clusters["us"], [US_GATEWAY, EU_GATEWAY], tmp_path / "two")
    assert await through_ingress(session, eu, two, sni=name) == 403
    swapped = two_names(pki.clusters["us"], [f"spiffe://{US}/x", US_GATEWAY], tmp_path / "swapped")
    assert await through_ingress(session, eu, swapped, sni=name) in {None, 403}
    # Only the Host selects a partner's service.
    async with session.get(
        f"https://{eu.address}:{eu.ports['ingress']}/",
        ssl=client_context(pki.gateway("us")),
        server_hostname=name,
        headers={"host": "web.shop.global", "x-gtm-service": "secret.shop.global"},
    ) as response:
        assert (await response.json())["backend"].startswith("eu/shop/web/")
    assert not eu.backends["shop/secret"][0].requests


async def test_policies_distinguish_partner_workloads_by_their_certificates(
    session: aiohttp.ClientSession, pki: LabPki, tmp_path: Path
) -> None:
    ids = {
        "till": f"spiffe://{US}/ns/pay/sa/till",
        "clerk": f"spiffe://{US}/ns/payroll/sa/clerk",
        "gateway": US_GATEWAY,
    }
    callers = {name: two_names(pki.clusters["us"], [uri], tmp_path / name) for name, uri in ids.items()}
    listed = us_at_eu(inbound=[{"callers": list(ids.values()), "services": ["shop/web"]}])
    async with owner(tmp_path / "eu", pki, "eu") as mesh:

        async def status(name: str) -> int | None:
            return await through_ingress(
                session, mesh.sites["eu"], callers[name], sni=federated_server_name(US)
            )

        async def until_let_in(wanted: set[str], rule: str) -> None:
            async def so() -> bool:
                return [await status(name) for name in ids] == [200 if n in wanted else 403 for n in ids]

            await mesh.settle()
            await eventually(so, f"{rule} lets in {wanted} alone")

        for rule, fits in (
            ("from: [{source: {namespaces: [pay]}}]", {"till"}),
            ("from: [{source: {namespaces: ['pay*']}}]", {"till", "clerk"}),
            ("from: [{source: {notNamespaces: [pay]}}]", {"clerk", "gateway"}),
            ("when: [{key: source.namespace, values: [payroll]}]", {"clerk"}),
            (f"from: [{{source: {{principals: [{US}/ns/pay/sa/till]}}}}]", {"till"}),
            ("from: [{source: {serviceAccounts: [payroll/clerk]}}]", {"clerk"}),
            ("from: [{source: {principals: [cluster.local/ns/pay/sa/till]}}]", set()),
        ):
            for action, wanted in (("ALLOW", fits), ("DENY", ids.keys() - fits)):
                policies = (listed, access(f"[{{{rule}}}]", action))
                mesh.publish(policies=policies, partners={US: pki.bundles()[US]})
                await until_let_in(wanted, f"{action} {rule}")


async def test_removing_a_federation_rejects_requests_on_its_open_connections_and_closes_them(
    owners: tuple[Mesh, Mesh], pki: LabPki
) -> None:
    """SPIFFE Federation 4.3."""
    mesh, eu = owners[0], owners[0].sites["eu"]
    reader, writer = await asyncio.open_connection(
        eu.address,
        eu.ports["ingress"],
        ssl=client_context(pki.gateway("us")),
        server_hostname=federated_server_name(US),
    )
    own_reader, own_writer = await asyncio.open_connection(
        eu.address,
        eu.ports["ingress"],
        ssl=client_context(pki.gateway("eu")),
        server_hostname="eu.gateway.gtm.internal",
    )
    try:
        assert await status_of((reader, writer)) == 200
        assert await status_of((own_reader, own_writer)) == 200
        mesh.publish(policies=(), partners={})
        await mesh.settle()
        async with asyncio.timeout(90):
            assert await status_of((reader, writer)) in {403, None}
            assert await reader.read() == b"", "the connection ends, whoever holds it open"
        assert await status_of((own_reader, own_writer)) == 200, "the own fleet's connections aren't touched"
    finally:
        writer.close()
        own_writer.close()


async def status_of(
    stream: tuple[asyncio.StreamReader, asyncio.StreamWriter], host: str = "web.shop.global"
) -> int | None:
    """Return the status of a request on an open connection, or None if it is closed."""
    reader, writer = stream
    writer.write(f"GET / HTTP/1.1\r\nhost: {host}\r\n\r\n".encode())
    try:
        head = await reader.readuntil(b"\r\n\r\n")
    except asyncio.IncompleteReadError, ConnectionError:
        return None
    lengths = [line for line in head.lower().split(b"\r\n") if line.startswith(b"content-length:")]
    await reader.readexactly(int(lengths[0].partition(b":")[2]) if lengths else 0)
    return int(head.split(b" ")[1])


async def _handshakes(site: Site, count: int) -> None:
    """Wait until the site's gateway has opened that many more connections to its partner."""
    assert site.envoy is not None
    envoy, name = site.envoy, "cluster.acme|partner.upstream_cx_total"
    # Envoy lists the counter only once the cluster has been used.
    until = (await envoy.counters("upstream_cx_total")).get(name, 0) + count

    async def there() -> bool:
        return (await envoy.counters("upstream_cx_total")).get(name, 0) >= until

    await eventually(there, f"{count} new connections")


async def test_either_ca_is_replaced_under_load_without_a_failed_request(
    owners: tuple[Mesh, Mesh], pki: LabPki, tmp_path: Path
) -> None:
    """SPIFFE Trust Domain and Bundle 4.1.1.

    Each partner in turn publishes both roots, switches its leaves, and drops the old root. Connections last
    one second, so that each step has new handshakes.
    """
    eu, us = owners
    eu.publish(policies=(us_at_eu(reconnect="1s"),))
    us.publish(policies=(eu_at_us(eu.sites["eu"], reconnect="1s"),))
    await us.settle()
    statuses: list[int] = []
    stop = asyncio.Event()

    async def load() -> None:
        while not stop.is_set():
            # A new connection each time at the caller's side; the gateways' own are renewed by what follows.
            async with aiohttp.ClientSession() as fresh:
                statuses.append((await ask(fresh, us.sites["us"], host="web.shop.acme.global"))[0])

    callers = [asyncio.create_task(load()) for _ in range(4)]
    try:
        for mesh, other, name in ((us, eu, "us"), (eu, us, "eu")):
            domain = cluster_trust_domain(name)
            new = Authority.create(tmp_path / f"new-{name}", domain)
            old, fresh = pki.bundles()[domain], new.bundle()
            both = Bundle(domain, (*old.x509_authorities, *fresh.x509_authorities))
            for step in (both, None, fresh):
                if step is None:
                    mesh.sites[name].identity = issue(new, name, tmp_path / f"leaf-{name}")
                    mesh.publish()
                else:
                    mesh.publish(bundles={**mesh.fleet.bundles, domain: step})
                    other.publish(partners={domain: step})
                await eu.settle()
                await us.settle()
                await _handshakes(us.sites["us"], 1)
    finally:
        stop.set()
        await asyncio.gather(*callers)
    assert set(statuses) == {200}, [status for status in statuses if status != 200]
