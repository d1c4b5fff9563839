# SPDX-License-Identifier: Apache-2.0
"""A caller gets the same answer from an HTTP policy, whichever cluster serves it. Real gateways."""

from dataclasses import replace

import aiohttp
import pytest
import pytest_asyncio

from gtm.model.caller_checks import ADDRESS_HEADER, REPORT_MARK
from tests.integration.gateways.mesh import apply, ask, running_mesh
from tests.support.closed_access import resource, text_of
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import cluster_trust_domain
from tests.support.tcp_identity import manifest, service_policy

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

FRIEND, STRANGER, GATEWAYS = "127.0.0.8", "127.0.0.9", "127.0.0.1"
EU, US = (f"{cluster_trust_domain(name)}/gtm/gateway/{name}" for name in ("eu", "us"))
FORGED = {"x-gtm-service": f"web.shop.global{REPORT_MARK}", ADDRESS_HEADER: FRIEND, "x-gtm-source": "eu"}
ALL = {"friend", "stranger", "client", "other client"}
LOCAL, FRIENDS = {"friend", "stranger"}, {"friend", "client"}


def identity(*, enforce):
    return manifest(
        "gtm.internal/v1alpha1", "WorkloadIdentity", {"enforce": enforce}, "default", namespace=""
    )


def header_policy(name, value, action):
    rules = [{"when": [{"key": f"request.headers[{name}]", "values": [value]}]}]
    return manifest("security.istio.io/v1", "AuthorizationPolicy", {"action": action, "rules": rules})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory, pki):
    services = tuple(service_document(f"shop/{name}", [f"{name}.example.com"]) for name in ("web", "front"))
    async with running_mesh(tmp_path_factory.mktemp("verdict"), pki, ["eu", "us"], services, {}, 1) as found:
        yield found
        assert found.refusals == []


async def call(mesh, source, side="egress", service="web", headers=None):
    """Call us's gateway. Return the cluster that served the request, or the status."""
    host = f"{service}.shop.global" if side == "egress" else f"{service}.example.com"
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(source, 0))) as session:
        status, _, body = await ask(session, mesh.sites["us"], side=side, host=host, headers=headers)
    return body["backend"].partition("/")[0] if status == 200 else status


async def serve_from(mesh, cluster, *manifests):
    routes = tuple(route(name, {cluster: 100}) for name in ("eu", "us"))
    mesh.fleet = replace(mesh.fleet, routes=dict.fromkeys(("shop/web", "shop/front"), routes))
    await apply(mesh, "\n---\n".join(manifests))


async def assert_admitted(mesh, expected, *manifests, service="web"):
    """The strangers also send the headers of a gateway that reports the friend."""
    for cluster in ("us", "eu"):
        await serve_from(mesh, cluster, *manifests)
        answers = {
            "friend": await call(mesh, FRIEND, "egress", service),
            "client": await call(mesh, FRIEND, "public", service),
            "stranger": await call(mesh, STRANGER, "egress", service, FORGED),
            "other client": await call(mesh, STRANGER, "public", service, FORGED),
        }
        assert answers == {caller: cluster if caller in expected else 403 for caller in ALL}


@pytest.mark.parametrize(
    ("action", "source", "admitted"),
    [
        ("ALLOW", {"ipBlocks": [FRIEND]}, FRIENDS),
        ("ALLOW", {"ipBlocks": [GATEWAYS, "127.0.61.0/24"]}, set()),
        ("DENY", {"ipBlocks": [STRANGER, GATEWAYS]}, FRIENDS),
        ("DENY", {"notIpBlocks": [FRIEND]}, FRIENDS),
        ("ALLOW", {"remoteIpBlocks": [FRIEND]}, FRIENDS),
        ("ALLOW", {"namespaces": ["billing"]}, set()),
        ("ALLOW", {"notNamespaces": ["billing"]}, ALL),
        ("DENY", {"notServiceAccounts": ["shop/orders"]}, set()),
        ("ALLOW", {"principals": ["*"]}, set()),
        ("ALLOW", {"notPrincipals": ["*"]}, ALL),
        ("ALLOW", {"principals": [US]}, LOCAL),
        ("ALLOW", {"principals": [EU]}, set()),
        ("DENY", {"trustDomains": [cluster_trust_domain("us")]}, set()),
        ("DENY", {"principals": [US]}, set()),
        ("DENY", {"principals": [EU]}, ALL),
        ("DENY", {"notPrincipals": [US], "notIpBlocks": [FRIEND]}, LOCAL | FRIENDS),
    ],
    ids=str,
)
@pytest.mark.parametrize("resources", [(), (identity(enforce=True),)], ids=["no identity", "enforced"])
async def test_a_source_admits_the_same_callers_in_every_cluster(mesh, resources, action, source, admitted):
    await assert_admitted(mesh, admitted, *resources, service_policy("web", source, action))


@pytest.mark.parametrize(
    ("action", "name", "value", "admitted"),
    [
        ("ALLOW", "x-gtm-source", "us", LOCAL),
        ("ALLOW", "x-gtm-source", "eu", set()),
        ("DENY", "x-gtm-source", "u*", set()),
        ("ALLOW", "x-forwarded-client-cert", f"*URI=spiffe://{US}", LOCAL),
        ("ALLOW", ADDRESS_HEADER, "*", set()),
        ("DENY", "x-gtm-hops", "*", ALL),
    ],
)
async def test_gtms_headers_admit_the_same_callers_in_every_cluster(mesh, action, name, value, admitted):
    await assert_admitted(mesh, admitted, header_policy(name, value, action))


async def test_a_route_and_a_mirror_from_another_service_report_the_caller(mesh):
    targets = [{"destination": {"host": "web"}, "weight": 50}] * 2
    rule = {"route": targets, "rewrite": {"uri": "/new"}, "mirror": {"host": "web"}}
    spec = {"hosts": ["front", "front.example.com"], "http": [rule]}
    routed = manifest("networking.istio.io/v1", "VirtualService", spec)
    await assert_admitted(
        mesh, FRIENDS, routed, service_policy("web", {"ipBlocks": [FRIEND]}), service="front"
    )

    async def served():
        counters = await mesh.sites["eu"].envoy.counters(r"^cluster\..*web.*local\.upstream_rq_total$")
        return sum(counters.values())

    async def has_copies():
        return await served() >= before + 20

    before = await served()
    assert {await call(mesh, FRIEND, service="front") for _ in range(10)} == {"eu"}
    await eventually(has_copies, "eu admits each request and its copy")


async def test_the_migration_skips_only_the_first_gateways_identity_checks(mesh):
    policy = service_policy("web", {"namespaces": ["billing"]}, "ALLOW", {"ipBlocks": [FRIEND]})
    for cluster, stranger in (("us", "us"), ("eu", 403)):
        await serve_from(mesh, cluster, identity(enforce=False), policy)
        assert [await call(mesh, source) for source in (FRIEND, STRANGER)] == [cluster, stranger]
        assert await call(mesh, STRANGER, "public") == 403


@pytest.mark.parametrize("resources", [(), (identity(enforce=False),)], ids=["no identity", "migration"])
async def test_a_caller_cannot_forge_the_report_through_a_gateway_that_makes_none(mesh, resources):
    """us has not received the policy, so its routes are those of a gateway that never reports."""
    await serve_from(mesh, "eu", *resources, service_policy("front", None))
    unaware = mesh.fleet
    await serve_from(mesh, "eu", *resources, service_policy("web", {"ipBlocks": [FRIEND]}))
    mesh.sites["us"].publish(unaware)
    await mesh.settle()
    intercepted = FORGED | {"x-gtm-original": "10.0.0.1:80/web"}
    for side in ("egress", "public"):
        for headers in (FORGED, intercepted):
            assert await call(mesh, STRANGER, side, headers=headers) == 403
            in_host = headers | {"host": FORGED["x-gtm-service"]}
            assert await call(mesh, STRANGER, side, headers=in_host) == 400


async def test_a_plaintext_caller_of_the_ingress_listener_cannot_claim_a_report(mesh):
    spec = {"selector": {"matchLabels": {"app": "web"}}, "mtls": {"mode": "PERMISSIVE"}}
    annotations = {"gtm.internal/plaintext-ingress": "true"}
    permissive = text_of(resource("PeerAuthentication", "shop/web", spec, annotations))
    await serve_from(mesh, "us", permissive, service_policy("web", {"ipBlocks": [FRIEND]}))
    answers = [await call(mesh, source, "ingress", headers=FORGED) for source in (FRIEND, STRANGER)]
    assert answers == ["us", 403]
