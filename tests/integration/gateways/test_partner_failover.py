# SPDX-License-Identifier: Apache-2.0
"""Calls from a partner's cluster `lab` to a fleet with the clusters `eu` and `us`, through real gateways."""

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio

from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.caller_checks import ADDRESS_HEADER, REPORT_MARK
from gtm.model.document import Document, Federation, WorkloadIdentity
from gtm.model.document.federation import federated_server_name
from gtm.model.reason import Reason
from tests.integration.gateways.mesh import Answer, Mesh, ask, borrowed, keep_alive_session, running_mesh
from tests.integration.gateways.test_identity import client_context, two_names
from tests.integration.gateways.test_partners import federation, sharing
from tests.integration.gateways.test_security import Issuer, access, document
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki, cluster_trust_domain, make_pki
from tests.support.ports import free_port

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

LAB = cluster_trust_domain("lab")
TILL = f"spiffe://{LAB}/ns/pay/sa/till"
XFCC = "x-forwarded-client-cert"
VIA_EU, SHARED = "web.shop.acme-eu.global", "web.shop.acme.global"
ADMIN = 8081


def gateway_id(cluster: str) -> str:
    return f"spiffe://{cluster_trust_domain(cluster)}/gtm/gateway/{cluster}"


def only_from(spiffe_id: str, action: str = "ALLOW") -> Document:
    return access(
        f"[{{from: [{{source: {{principals: [{spiffe_id.removeprefix('spiffe://')}]}}}}]}}]", action
    )


def forwarding_headers(caller: str, workload: str = "") -> dict[str, str]:
    return {
        "x-gtm-service": "web.shop.forwarded.gtm.internal",
        "x-gtm-source": "lab;forwarded",
        "x-gtm-forwarded-cert": f"By={gateway_id('eu')};Hash=00;URI={caller}",
        "x-gtm-forwarded-caller": workload,
    }


FIRST_PORT = federation(
    "partner", LAB, inbound=[{"callers": [gateway_id("lab"), TILL], "services": ["shop/web"]}]
)
GRANT = sharing(FIRST_PORT, f"shop/web:{ADMIN}")


@dataclass
class Fleets:
    acme: Mesh
    lab: Mesh
    pki: LabPki
    session: aiohttp.ClientSession

    def outbound(self, cluster: str, timeouts: dict[str, str] | None = None, **fields: object) -> Federation:
        site = self.acme.sites[cluster]
        outbound = {
            "gateways": [f"{site.address}:{site.ports['ingress']}"],
            "spiffeId": gateway_id(cluster),
            "services": [{"namespace": "shop", "name": "web", "furtherPorts": [ADMIN], "timeouts": timeouts}],
            "partner": "acme",
            "priority": {"eu": 10, "us": 20}[cluster],
        }
        return federation(f"acme-{cluster}", cluster_trust_domain(cluster), outbound=outbound | fields)

    async def configure_lab(self, *federations: Federation) -> None:
        self.lab.publish(policies=federations)
        await self.lab.settle()

    async def serve_from(self, cluster: str, *policies: Document) -> None:
        """Plan eu's traffic for one cluster. us always plans for eu, so a second forwarding would show."""
        routes = (route("eu", {cluster: 100}, {"eu", "us"} - {cluster}), route("us", {"eu": 100}))
        self.acme.publish(policies=(GRANT, *policies), routes={"shop/web": routes})
        await self.acme.settle()

    async def expect(self, outcome: str | int, host: str = VIA_EU, **headers: str) -> Answer:
        """Wait until lab's POST is served by a cluster, or rejected with a status."""
        answers = []

        async def has_outcome() -> bool:
            site = self.lab.sites["lab"]
            answers.append(await ask(self.session, site, host=host, method="POST", headers=headers))
            status, _, body = answers[-1]
            return outcome == (str(body["backend"]).partition("/")[0] if status == 200 else status)

        await eventually(has_outcome, f"{host} gives {outcome}")
        return answers[-1]

    async def call_ingress(
        self, identity: IdentityFiles, headers: dict[str, str], sni: str = federated_server_name(LAB)
    ) -> tuple[int, dict[str, str]]:
        """Call eu's ingress listener. Return the status, and the backend's name and request headers."""
        eu = self.acme.sites["eu"]
        async with self.session.get(
            f"https://{eu.address}:{eu.ports['ingress']}/",
            ssl=client_context(identity),
            server_hostname=sni,
            headers={"host": "web.shop.global", **headers},
        ) as response:
            if response.status != 200:
                return response.status, {}
            body = await response.json()
            return 200, {"backend": body["backend"], **body["headers"]}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Fleets]:
    root = tmp_path_factory.mktemp("fleets")
    pki = make_pki(root / "pki", ["eu", "us", "lab"])
    ports = {"ports": [{"name": "http", "port": 80}, {"name": "admin", "port": ADMIN}]}
    services = (
        service_document("shop/web", ["web.example.com"], request=None, spec=ports),
        service_document("shop/other"),
    )
    drain = ("--drain-strategy", "immediate")
    async with (
        running_mesh(root, pki, ["eu", "us"], services, {}, 1, arguments=drain) as acme,
        running_mesh(root, pki, ["lab"], (service_document("desk/tickets"),), {}, 1) as lab,
        keep_alive_session() as session,
    ):
        bundles = dict(pki.bundles())
        lab_bundle = {LAB: bundles.pop(LAB)}
        acme.publish(bundles=bundles, partners=lab_bundle)
        lab.publish(bundles=lab_bundle, partners=bundles)
        fleets = Fleets(acme, lab, pki, session)
        await fleets.serve_from("eu")
        await fleets.configure_lab(fleets.outbound("eu"), fleets.outbound("us"))
        yield fleets


@pytest_asyncio.fixture(loop_scope="module")
async def fleets(running: Fleets) -> AsyncIterator[Fleets]:
    async with borrowed(running.acme), borrowed(running.lab):
        await running.expect("eu")
        yield running


async def test_a_standby_forwards_once_with_the_callers_certificate(fleets: Fleets) -> None:
    _, _, local = await fleets.expect("eu")
    await fleets.serve_from("us")
    _, _, remote = await fleets.expect("us")
    assert remote["host"] == local["host"]
    assert remote["headers"][XFCC] == local["headers"][XFCC]
    assert remote["headers"][XFCC].endswith(f"URI={gateway_id('lab')}")


async def test_a_cluster_without_endpoints_forwards(fleets: Fleets) -> None:
    eu = fleets.acme.sites["eu"]
    backends, eu.backends = eu.backends, {}
    try:
        eu.refresh()
        await fleets.expect("us")
    finally:
        eu.backends = backends


async def test_a_cluster_without_the_export_forwards_until_the_grant_ends(fleets: Fleets) -> None:
    fleets.acme.publish(exports={**fleets.acme.fleet.exports, "shop/web": ("us",)})
    await fleets.serve_from("us")
    await fleets.expect("us")
    inbound = [{"callers": [gateway_id("lab"), TILL], "services": ["shop/other"]}]
    fleets.acme.publish(policies=(federation("partner", LAB, inbound=inbound),))
    for site in fleets.acme.sites.values():
        assert b"web.shop.forwarded" not in site.state.route_states["ingress"].published.resource.body
    await fleets.expect(403)


async def test_a_forwarded_call_keeps_its_port(fleets: Fleets) -> None:
    us = fleets.acme.sites["us"]
    backend, admin = us.backends["shop/web"][0], await Backend("admin").start(us.address)
    us.further[backend.name] = {80: backend.port, ADMIN: admin.port}
    try:
        await fleets.serve_from("us")
        await fleets.expect("admin", f"{VIA_EU}:{ADMIN}")
        await fleets.serve_from("us", access("[{to: [{operation: {ports: ['80']}}]}]"))
        await fleets.expect(403, f"{VIA_EU}:{ADMIN}")
        await fleets.expect("us")
        fleets.acme.publish(policies=(FIRST_PORT,))
        await fleets.acme.settle()
        await fleets.expect(403, f"{VIA_EU}:{ADMIN}")
        await fleets.expect("us")
        # The serving cluster checks the port too, because the forwarding gateway can have older routes.
        forwarded = forwarding_headers(TILL)
        for headers, status in ((forwarded, 200), (forwarded | {"x-gtm-subset": f"{ADMIN}/"}, 403)):
            answer = await fleets.call_ingress(fleets.pki.gateway("us"), headers, "eu.gateway.gtm.internal")
            assert answer[0] == status
    finally:
        us.further.clear()
        await admin.close()


@pytest.mark.parametrize("cluster", ["eu", "us"])
async def test_policies_apply_to_the_partner_and_not_to_the_gateway(fleets: Fleets, cluster: str) -> None:
    for policy, outcome in (
        (only_from(gateway_id("eu")), 403),
        (only_from(gateway_id("lab")), cluster),
        (only_from(gateway_id("lab"), "DENY"), 403),
        (only_from(gateway_id("eu"), "DENY"), cluster),
    ):
        await fleets.serve_from(cluster, policy)
        await fleets.expect(outcome)


async def test_a_forwarded_call_keeps_its_verified_claims(fleets: Fleets) -> None:
    issuer = Issuer("lab")
    rule = {
        "issuer": "lab",
        "jwks": issuer.keys,
        "forwardOriginalToken": False,
        "outputClaimToHeaders": [{"header": "user", "claim": "sub"}],
    }
    tokens = document("RequestAuthentication", json.dumps({"jwtRules": [rule]}))
    await fleets.serve_from("us", tokens, access("[{from: [{source: {requestPrincipals: [lab/ann]}}]}]"))
    await fleets.expect(403, user="ann")
    _, _, seen = await fleets.expect("us", authorization=f"Bearer {issuer.token()}", user="root")
    assert seen["headers"]["user"] == "ann"
    assert "authorization" not in seen["headers"]


async def test_only_the_fleets_own_gateways_can_assert_a_forwarded_identity(fleets: Fleets) -> None:
    await fleets.serve_from("us", only_from(TILL))
    await fleets.expect(403)
    forged, pki = forwarding_headers(TILL), fleets.pki
    assert (await fleets.call_ingress(pki.gateway("lab"), forged))[0] == 403
    for side, host in (("egress", "web.shop.global"), ("public", "web.example.com")):
        assert (await ask(fleets.session, fleets.acme.sites["eu"], side=side, host=host, headers=forged))[
            0
        ] == 403
    for identity, headers, status in (
        (pki.gateway("us"), forged, 200),
        (pki.cluster_agent("us"), forged, 403),
        (pki.gateway("us"), forged | {"x-gtm-source": "us"}, 403),
        (pki.gateway("us"), forwarding_headers(gateway_id("lab")), 403),
    ):
        assert (await fleets.call_ingress(identity, headers, "eu.gateway.gtm.internal"))[0] == status
    await fleets.serve_from("us")
    _, _, seen = await fleets.expect("us", **forged)
    assert TILL not in str(seen)
    not_a_partner = forwarding_headers(gateway_id("eu"))
    assert (await fleets.call_ingress(pki.gateway("us"), not_a_partner, "eu.gateway.gtm.internal"))[0] == 403


async def test_a_partner_cannot_forward_the_host_of_another_service(fleets: Fleets) -> None:
    """Envoy 1.36 routes by the Host, so it would deliver the call with the forwarding gateway's rights."""
    await fleets.serve_from("us")
    await fleets.expect("us")
    headers = {"host": "other.shop.global", "x-gtm-service": "web.shop.global"}
    assert await fleets.call_ingress(fleets.pki.gateway("lab"), headers) == (403, {})


async def test_a_gateway_without_forwarding_rejects_the_call(fleets: Fleets) -> None:
    await fleets.serve_from("us")
    await fleets.expect("us")
    # These routes admit eu's gateway and have no host for forwarded calls, like those of an older manager.
    fleets.acme.sites["us"].publish(replace(fleets.acme.fleet, policies=()))
    await fleets.expect(404)


@pytest.mark.parametrize("fault", ["down", "wrong identity", "no backends"])
async def test_a_shared_host_fails_over_without_a_failed_call(fleets: Fleets, fault: str) -> None:
    assert (await fleets.expect("eu", SHARED))[1]["x-gtm-cluster"] == "partner:acme-eu"
    us = fleets.acme.sites["us"]
    if fault == "no backends":
        fleets.acme.route("shop/web", route("eu", {}, excluded={"eu": Reason.FORCED_DOWN}))
    else:
        port = free_port(us.address) if fault == "down" else fleets.lab.sites["lab"].ports["ingress"]
        address = us.address if fault == "down" else fleets.lab.sites["lab"].address
        broken = fleets.outbound("eu", gateways=[f"{address}:{port}"], serverName="lab.gateway.gtm.internal")
        await fleets.configure_lab(broken, fleets.outbound("us"))
    await fleets.expect(503)
    for _ in range(10):
        status, headers, _ = await ask(fleets.session, fleets.lab.sites["lab"], host=SHARED, method="POST")
        assert (status, headers["x-gtm-cluster"]) == (200, "partner:acme-us")


async def test_a_call_has_no_time_limit_unless_the_caller_sets_one(fleets: Fleets) -> None:
    backend = fleets.acme.sites["eu"].backends["shop/web"][0]
    backend.delay_s = 15.5
    async with aiohttp.ClientSession() as patient:
        slow_call = asyncio.create_task(ask(patient, fleets.lab.sites["lab"], host=VIA_EU))
        await eventually(lambda: backend.requests["GET"] == 1, "the slow call arrives")
        backend.delay_s = 1
        for timeouts, outcome in (({"request": "100ms"}, 504), (None, "eu"), ({"idle": "100ms"}, 504)):
            await fleets.configure_lab(fleets.outbound("eu", timeouts))
            await fleets.expect(outcome)
        assert (await slow_call)[0] == 200


async def test_a_forwarded_call_keeps_its_workload_identity(fleets: Fleets, tmp_path: Path) -> None:
    identities = WorkloadIdentity.model_validate({"metadata": {"name": "default"}, "spec": {"enforce": True}})
    await fleets.serve_from("us", identities, only_from(TILL))
    till, gateway = (
        two_names(fleets.pki.clusters["lab"], [TILL], tmp_path / "till"),
        fleets.pki.gateway("lab"),
    )

    async def us_sees_the_workload() -> bool:
        calls = ((till, {}), (gateway, {"x-gtm-source": "lab;/ns/pay/sa/till"}))
        seen = [(await fleets.call_ingress(*call))[1] for call in calls]
        return {(echo.get("backend"), echo.get("x-gtm-caller")) for echo in seen} == {("us/shop/web/0", TILL)}

    await eventually(us_sees_the_workload, "us sees the partner's workload")
    await fleets.serve_from("us", identities)
    _, _, seen = await fleets.expect("us", **{"x-gtm-caller": TILL, "x-gtm-forwarded-caller": TILL})
    assert "x-gtm-caller" not in seen["headers"]
    foreign = forwarding_headers(gateway_id("lab"), f"spiffe://{cluster_trust_domain('eu')}/ns/a/sa/b")
    assert (await fleets.call_ingress(fleets.pki.gateway("us"), foreign, "eu.gateway.gtm.internal"))[0] == 403


async def test_a_drained_cluster_forwards(fleets: Fleets) -> None:
    fleets.acme.publish(drained=("eu",), routes={"shop/web": (route("eu", {"us": 100}),)})
    await fleets.expect("us")


@pytest.mark.parametrize("cluster", ["eu", "us"])
async def test_address_rules_see_a_partners_gateway_whatever_it_reports(fleets: Fleets, cluster: str) -> None:
    report = {"x-gtm-service": f"web.shop.global{REPORT_MARK}", ADDRESS_HEADER: "192.0.2.8"}
    await fleets.serve_from(cluster, access("[{from: [{source: {ipBlocks: [127.0.0.1]}}]}]"))
    await fleets.expect(cluster)
    await fleets.serve_from(cluster, access("[{from: [{source: {ipBlocks: [192.0.2.8]}}]}]"))
    await fleets.expect(403)
    assert await fleets.call_ingress(fleets.pki.gateway("lab"), report) == (403, {})
