# SPDX-License-Identifier: Apache-2.0
"""The application gets the same token and the caller the same verdict, whichever cluster serves a request."""

import json
from itertools import product

import pytest

from tests.integration.gateways.mesh import Mesh, ask, keep_alive_session
from tests.integration.gateways.test_security import Issuer, access, document, hold
from tests.support.gateway_world import policy_document, route, service_document

pytestmark = pytest.mark.integration

OWN, OTHER = Issuer("https://issuer.test/ü"), Issuer("https://other.test")
NEEDS_TOKEN = "[{from: [{source: {requestPrincipals: ['*']}}]}]"
PLACES = {
    "fromHeaders": [{"name": "X-Token", "prefix": "v1."}],
    "fromParams": ["t"],
    "fromCookies": ["session"],
}
RETRIES = """\
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec: {hosts: [web], http: [{retries: {attempts: 4, retryOn: "409"}, route: [{destination: {host: web}}]}]}
"""


def rule(issuer: Issuer, forwards: bool | None = None, **fields: object) -> dict[str, object]:
    chosen = {} if forwards is None else {"forwardOriginalToken": forwards}
    return {"issuer": issuer.name, "jwks": issuer.keys, **chosen, **fields}


def tokens(*rules: dict[str, object], at_gateway: bool = False):
    spec = {"jwtRules": rules, "selector": {"matchLabels": {"istio": "ingressgateway"} if at_gateway else {}}}
    return document("RequestAuthentication", json.dumps(spec), "gateway" if at_gateway else "web")


async def everywhere(mesh: Mesh, session, path="/", headers=None, sides=("public", "egress")):
    """Return the status, path and credentials, which must be the same for each listener and cluster."""
    results = []
    for cluster, side in product(("eu", "us"), sides):
        mesh.route("shop/web", route("eu", {cluster: 100}), route("us", {"us": 100}))
        await mesh.settle()
        request = {"side": side, "host": "web.example.com", "path": path, "headers": headers}
        status, _, echo = await ask(session, mesh.sites["eu"], **request)
        assert status != 200 or echo["backend"].startswith(cluster)
        names = {"authorization", "cookie", "x-token", "x-subject", "x-gtm-attempt-cluster"}
        seen = {name: value for name, value in echo.get("headers", {}).items() if name in names}
        results.append((status, echo.get("path"), seen))
    assert results == [results[0]] * len(results)
    return results[0]


@pytest.mark.parametrize("forwards", [None, False])
async def test_the_application_gets_the_token_on_both_paths_or_on_neither(mesh: Mesh, session, forwards):
    token, subject = OWN.token(), {"outputClaimToHeaders": [{"header": "x-subject", "claim": "sub"}]}
    forged = {"x-gtm-attempt-cluster": "us"} if forwards is False else {}
    for places, path, headers, bare_path, bare_headers in (
        ({}, "/", {"authorization": f"Bearer {token}"}, "/", {}),
        (
            {},
            f"/?access_token={token}",
            {"authorization": "Basic YTpi"},
            "/",
            {"authorization": "Basic YTpi"},
        ),
        (PLACES, "/", {"x-token": f"v1.{token}"}, "/", {}),
        (PLACES, f"/?b=1&t={token}&a", {}, "/?b=1&a", {}),
        (PLACES, "/", {"cookie": f"session={token}; a=1; b=2"}, "/", {"cookie": "a=1; b=2"}),
        (PLACES, "/", {"cookie": f"session={token}"}, "/", {}),
    ):
        await hold(mesh, tokens(rule(OWN, forwards, **places, **subject)), access(NEEDS_TOKEN))
        wanted_path, wanted = (bare_path, bare_headers) if forwards is False else (path, headers)
        seen = await everywhere(mesh, session, path, headers | forged)
        assert seen == (200, wanted_path, wanted | {"x-subject": "ann"})
    assert (await everywhere(mesh, session))[0] == 403


async def test_policies_see_a_removed_token_and_other_issuers_keep_theirs(mesh: Mesh, session):
    has_header = access("[{when: [{key: 'request.headers[authorization]', values: ['*']}]}]")
    await hold(mesh, tokens(rule(OWN, False), rule(OTHER)), has_header)
    own, other = ({"authorization": f"Bearer {issuer.token()}"} for issuer in (OWN, OTHER))
    assert await everywhere(mesh, session, headers=own) == (200, "/", {})
    assert await everywhere(mesh, session, headers=other) == (200, "/", other)


async def test_the_token_is_removed_behind_a_concurrency_limiter(mesh: Mesh, session):
    limited = {"adaptiveConcurrency": {}}
    mesh.publish(services=(service_document("shop/web", ["web.example.com"], spec=limited),))
    await hold(mesh, tokens(rule(OWN, False)), access(NEEDS_TOKEN))
    headers = {"authorization": f"Bearer {OWN.token()}"}
    assert await everywhere(mesh, session, headers=headers) == (200, "/", {})


@pytest.mark.parametrize(("first", "second"), [("eu", "us"), ("us", "eu")])
async def test_a_retry_in_the_other_cluster_is_validated_and_has_no_token(mesh: Mesh, session, first, second):
    mesh.route("shop/web", route("eu", {first: 100}, [second]), route("us", {"us": 100}))
    await hold(mesh, tokens(rule(OWN, False, **PLACES)), access(NEEDS_TOKEN), policy_document(RETRIES))
    failing, token = mesh.sites[first].backends["shop/web"], OWN.token()
    for backend in failing:
        backend.status = 409
    for request in ({"path": f"/?t={token}"}, {"headers": {"x-token": f"v1.{token}"}}):
        before = sum(backend.requests.total() for backend in failing)
        status, _, echo = await ask(session, mesh.sites["eu"], **request)
        assert sum(backend.requests.total() for backend in failing) > before
        assert (status, echo["backend"][:2]) == (200, second)
        assert token not in json.dumps(echo)


async def test_a_failover_does_not_change_what_the_ingress_gateways_token_means(mesh: Mesh):
    bearer, cookie = {"authorization": f"Bearer {OTHER.token()}"}, {"cookie": f"session={OTHER.token()}"}
    for at_gateway, policies, headers, wanted in (
        (rule(OTHER), [], bearer, (200, "/", bearer)),
        (rule(OTHER, False), [], bearer, (200, "/", {})),
        (rule(OTHER, False, **PLACES), [], cookie, (200, "/", {})),
        (rule(OTHER), [tokens(rule(OWN))], bearer, (200, "/", bearer)),
        (rule(OTHER), [tokens(rule(OWN)), access(NEEDS_TOKEN)], bearer, (403, None, {})),
        (rule(OTHER, False), [tokens(rule(OTHER, False)), access(NEEDS_TOKEN)], bearer, (200, "/", {})),
    ):
        await hold(mesh, tokens(at_gateway, at_gateway=True), *policies)
        async with keep_alive_session() as session:
            assert await everywhere(mesh, session, headers=headers, sides=["public"]) == wanted


async def test_a_services_token_does_not_pass_the_ingress_gateways_policy(mesh: Mesh):
    selector = "{matchLabels: {istio: ingressgateway}}"
    policy = document("AuthorizationPolicy", f"{{selector: {selector}, rules: {NEEDS_TOKEN}}}")
    headers = {"authorization": f"Bearer {OWN.token()}"}
    for issuers, status in (([], 403), ([OTHER], 403), ([OWN], 200)):
        at_gateway = [tokens(rule(issuer), at_gateway=True) for issuer in issuers]
        await hold(mesh, policy, tokens(rule(OWN)), *at_gateway)
        async with keep_alive_session() as client:
            assert (await everywhere(mesh, client, headers=headers, sides=["public"]))[0] == status


async def test_one_resource_can_select_the_gateway_and_the_service(mesh: Mesh, session):
    targets = [
        {"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "edge"},
        {"kind": "Service", "name": "web"},
    ]
    both = document("RequestAuthentication", json.dumps({"targetRefs": targets, "jwtRules": [rule(OWN)]}))
    await hold(mesh, both, access(NEEDS_TOKEN))
    bearer = {"authorization": f"Bearer {OWN.token()}"}
    assert await everywhere(mesh, session, headers=bearer) == (200, "/", bearer)
