# SPDX-License-Identifier: Apache-2.0
"""Authorization and JWT validation at real public and ingress listeners, checked by their responses."""

import base64
import json
import ssl
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

from gtm.identity.ca.operations import init_trust_domain
from gtm.model.document import Document
from gtm.xds.resource import LISTENER
from tests.integration.gateways.mesh import Mesh, Site, ask
from tests.support.envoy import why_no_custom_ca_bundle
from tests.support.gateway_world import policy_document, route
from tests.support.pki import Leaf, forge
from tests.support.tls_site import serving

pytestmark = pytest.mark.integration

WHY_NOT = why_no_custom_ca_bundle()
PUBLIC = {"side": "public", "host": "web.example.com"}


def document(kind: str, spec: str, name: str = "one") -> Document:
    return policy_document(
        f"""
apiVersion: security.istio.io/v1
kind: {kind}
metadata: {{namespace: shop, name: {name}}}
spec: {spec}
"""
    )


def access(rules: str, action: str = "ALLOW", name: str = "one") -> Document:
    return document("AuthorizationPolicy", f"{{action: {action}, rules: {rules}}}", name)


class Issuer:
    """Signs tokens with a key of its own (RFC 7518, 3.4)."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._key = ec.generate_private_key(ec.SECP256R1())

    @property
    def keys(self) -> str:
        """Its JWKS."""
        numbers = self._key.public_key().public_numbers()
        x, y = (_text(part.to_bytes(32)) for part in (numbers.x, numbers.y))
        key = {"kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": "k", "x": x, "y": y}
        return json.dumps({"keys": [key]})

    def token(self, **claims: object) -> str:
        """A token that is good for an hour, unless its claims say otherwise."""
        now = int(time.time())
        body = {"iss": self.name, "sub": "ann", "exp": now + 3600, **claims}
        head = {"alg": "ES256", "kid": "k", "typ": "JWT"}
        signed = ".".join(_text(json.dumps(part).encode()) for part in (head, body))
        r, s = decode_dss_signature(self._key.sign(signed.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{signed}.{_text(r.to_bytes(32) + s.to_bytes(32))}"


def _text(part: bytes) -> str:
    return base64.urlsafe_b64encode(part).rstrip(b"=").decode()


async def status(session: aiohttp.ClientSession, site: Site, **request: Any) -> int:
    """Return the status of a request to the public listener."""
    return (await ask(session, site, **{**PUBLIC, **request}))[0]


async def hold(mesh: Mesh, *documents: Document) -> None:
    mesh.publish(policies=documents)
    await mesh.settle()


async def test_each_authorization_condition_allows_and_denies_on_the_public_listener(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    x = {"x-team": "red"}
    cases: list[tuple[str, dict[str, Any], dict[str, Any]]] = [
        ("[{to: [{operation: {methods: [get]}}]}]", {}, {"method": "POST"}),
        ("[{to: [{operation: {notMethods: [POST]}}]}]", {}, {"method": "POST"}),
        ("[{to: [{operation: {paths: [/a]}}]}]", {"path": "/a?x=/b"}, {"path": "/a/b?x=/a"}),
        ("[{to: [{operation: {paths: [/a/*]}}]}]", {"path": "/a/b"}, {"path": "/b/a/"}),
        ("[{to: [{operation: {paths: ['*/info']}}]}]", {"path": "/a/info"}, {"path": "/info2?/info"}),
        ("[{to: [{operation: {paths: ['/v/{*}/x']}}]}]", {"path": "/v/1/x"}, {"path": "/v/1/2/x"}),
        ("[{to: [{operation: {paths: ['/v/{**}/x']}}]}]", {"path": "/v/1/2/x"}, {"path": "/v/1/2/y"}),
        ("[{to: [{operation: {notPaths: [/admin*]}}]}]", {"path": "/"}, {"path": "/a/../admin/x"}),
        ("[{to: [{operation: {hosts: [WEB.example.com]}}]}]", {"host": "web.example.com:81"}, {}),
        ("[{to: [{operation: {hosts: ['*.example.com'], ports: ['80']}}]}]", {}, {}),
        ("[{when: [{key: 'request.headers[X-Team]', values: [red]}]}]", {"headers": x}, {}),
        ("[{when: [{key: 'request.headers[x-team]', values: ['*']}]}]", {"headers": x}, {}),
        ("[{when: [{key: 'request.headers[x-team]', notValues: [red]}]}]", {}, {"headers": x}),
        (
            "[{from: [{source: {ipBlocks: [127.0.0.0/8]}}], to: [{operation: {paths: [/a]}}]}]",
            {"path": "/a"},
            {},
        ),
        (
            "[{from: [{source: {notIpBlocks: [10.0.0.0/8]}}], to: [{operation: {paths: [/a]}}]}]",
            {"path": "/a"},
            {},
        ),
        ("[{from: [{source: {remoteIpBlocks: ['::/0', 127.0.0.0/8]}}]}]", {}, {}),
        ("[{}]", {}, {}),
        ("[{when: [{key: 'request.headers[Host]', values: ['*.example.com']}]}]", {}, {}),
    ]
    both = {8, 9, 15, 16, 17}
    for index, (rules, inside, outside) in enumerate(cases):
        await hold(mesh, access(rules))
        assert await status(session, eu, **inside) == 200, rules
        if index not in both:
            assert await status(session, eu, **outside) == 403, rules
    for rules in (
        "[]",
        "[{to: [{operation: {hosts: [other.example.com, '*.example.org']}}]}]",
        "[{to: [{operation: {notHosts: [web.example.com]}}]}]",
        "[{from: [{source: {remoteIpBlocks: [10.0.0.0/8]}}]}]",
        "[{to: [{operation: {ports: ['81']}}]}]",
        "[{from: [{source: {ipBlocks: [10.0.0.0/8]}}]}]",
        "[{when: [{key: 'request.headers[host]', notValues: [WEB.example.com]}]}]",
        "[{from: [{source: {principals: ['*']}}]}]",
        "[{from: [{source: {requestPrincipals: ['*']}}]}]",
    ):
        await hold(mesh, access(rules))
        assert await status(session, eu) == 403, rules


async def test_deny_overrides_allow_audit_only_counts_and_no_listener_changes(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    assert eu.state.published is not None
    before = eu.state.published.of(LISTENER)
    anything = access("[{}]")
    await hold(mesh, anything, access("[{to: [{operation: {paths: [/no]}}]}]", "DENY", "two"))
    assert [await status(session, eu, path=path) for path in ("/", "/no")] == [200, 403]
    await hold(mesh, access("[{to: [{operation: {paths: [/no]}}]}]", "DENY"))
    assert [await status(session, eu, path=path) for path in ("/", "/no")] == [200, 403]
    # Nobody has an identity here: what speaks of one fits nobody, and leaves the word to the others.
    someone = "[{from: [{source: {namespaces: [shop]}}]}]"
    await hold(mesh, access(someone, "DENY"))
    assert await status(session, eu) == 200
    await hold(mesh, access(someone), access("[{to: [{operation: {methods: [GET]}}]}]", name="two"))
    assert [await status(session, eu, method=method) for method in ("GET", "POST")] == [200, 403]
    await hold(mesh, access("[{to: [{operation: {paths: [/no]}}]}]", "AUDIT"))
    assert [await status(session, eu, path=path) for path in ("/", "/no")] == [200, 200]
    assert eu.envoy is not None
    counted = await eu.envoy.counters("audit_.*shadow_allowed$")
    assert sum(counted.values()) == 1, counted
    assert eu.state.published.of(LISTENER) == before


async def test_an_ingress_policy_also_applies_to_websockets(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    """Envoy builds a separate filter chain for an upgrade, in which the route must enable RBAC too."""
    from_us = access("[{from: [{source: {trustDomains: [us.cluster.gtm.internal]}}]}]", "DENY")
    mesh.route("shop/web", route("us", {"eu": 100}), route("eu", {"eu": 100}))
    mesh.sites["eu"].publish(replace(mesh.fleet, policies=(from_us,)))  # us would deny the caller itself
    await mesh.settle()
    upgrade = {"connection": "upgrade", "upgrade": "websocket"}
    code, headers, _ = await ask(session, mesh.sites["us"], headers=upgrade)
    assert (code, headers["x-gtm-cluster"]) == (403, "eu")


async def test_without_workload_identity_the_principal_is_the_callers_gateway(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    us = mesh.sites["us"]
    everywhere = {"shop/web": (route("us", {"eu": 100}), route("eu", {"eu": 100}))}
    principal = "us.cluster.gtm.internal/gtm/gateway/us"
    for source, wanted in (
        (f"principals: [{principal}]", 200),
        ("principals: ['us.cluster.gtm.internal/*']", 200),
        ("principals: ['*']", 403),
        ("principals: [eu.cluster.gtm.internal/gtm/gateway/eu]", 403),
        (f"notPrincipals: [{principal}]", 403),
        ("namespaces: [shop]", 403),
        ("notNamespaces: [shop]", 200),
        ("serviceAccounts: [shop/web]", 403),
        ("trustDomains: [us.cluster.gtm.internal]", 200),
        ("trustDomains: ['us.*']", 200),
        ("trustDomains: [us, 'eu.*']", 403),
        ("notTrustDomains: ['*.cluster.gtm.internal']", 403),
    ):
        mesh.publish(policies=(access(f"[{{from: [{{source: {{{source}}}}}]}}]"),), routes=everywhere)
        await mesh.settle()
        assert (await ask(session, us))[0] == wanted, source


async def test_jwts_are_validated_and_policies_match_their_claims(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu, good, bad = mesh.sites["eu"], Issuer("https://issuer.test"), Issuer("https://issuer.test")
    rule = {
        "issuer": good.name,
        "audiences": ["web"],
        "jwks": good.keys,
        "fromHeaders": [{"name": "authorization", "prefix": "Bearer "}, {"name": "x-token"}],
        "fromParams": ["token"],
        "fromCookies": ["token"],
        "spaceDelimitedClaims": ["roles"],
        "outputPayloadToHeader": "x-payload",
        "outputClaimToHeaders": [{"header": "x-subject", "claim": "sub"}],
    }
    tokens = document("RequestAuthentication", json.dumps({"jwtRules": [rule]}))
    await hold(mesh, tokens)
    fine = good.token(aud="web", groups=["a", "b"], org={"unit": "x"}, scope="read write", roles="x y")

    def bearer(token: str) -> dict[str, Any]:
        return {"headers": {"authorization": f"Bearer {token}"}}

    assert await status(session, eu) == 200, "no token is no bad token"
    for token, wanted in ((fine, 200), (bad.token(aud="web"), 401)):
        for request in (bearer(token), {"headers": {"x-token": token}}, {"path": f"/?token={token}"}):
            assert await status(session, eu, **request) == wanted
        assert await status(session, eu, headers={"cookie": f"token={token}"}) == wanted
        assert await status(session, eu, path=f"/?access_token={token}") == 200, "nobody looks there"
    stranger = good.token(aud="web", iss="https://other.test")
    for token in (bad.token(aud="web"), good.token(aud="web", exp=1), stranger, "nonsense"):
        assert await status(session, eu, **bearer(token)) == 401
    assert await status(session, eu, **bearer(good.token(aud="other"))) == 403
    _, _, body = await ask(session, eu, headers={"authorization": f"Bearer {fine}"}, **PUBLIC)
    seen = body["headers"]
    assert isinstance(seen, dict)
    assert seen["x-subject"] == "ann"
    assert "x-payload" in seen
    for rules, wanted in (
        ("from: [{source: {requestPrincipals: ['https://issuer.test/ann']}}]", 200),
        ("from: [{source: {requestPrincipals: ['https://issuer.test/*']}}]", 200),
        ("from: [{source: {requestPrincipals: ['*']}}]", 200),
        ("from: [{source: {requestPrincipals: ['https://issuer.test/bob']}}]", 403),
        ("from: [{source: {notRequestPrincipals: ['*']}}]", 403),
        ("when: [{key: 'request.auth.claims[groups]', values: [b]}]", 200),
        ("when: [{key: 'request.auth.claims[groups]', values: [c]}]", 403),
        ("when: [{key: 'request.auth.claims[org][unit]', values: [x]}]", 200),
        ("when: [{key: 'request.auth.claims[scope]', values: [write]}]", 200),
        ("when: [{key: 'request.auth.claims[scope]', values: [admin]}]", 403),
        ("when: [{key: 'request.auth.claims[roles]', values: [y]}]", 200),
        ("from: [{source: {requestPrincipals: ['*nn']}}]", 200),
        ("when: [{key: request.auth.audiences, values: [web]}]", 200),
        ("when: [{key: request.auth.principal, values: ['https://issuer.test/ann']}]", 200),
        ("when: [{key: request.auth.presenter, values: ['*']}]", 403),
    ):
        await hold(mesh, tokens, access(f"[{{{rules}}}]"))
        assert await status(session, eu, **bearer(fine)) == wanted, rules
        if wanted == 200:
            assert await status(session, eu) == 403, rules


@pytest.mark.parametrize("labels", [{}, {"istio": "ingressgateway"}])
async def test_routes_match_on_jwt_claims(
    mesh: Mesh, session: aiohttp.ClientSession, labels: dict[str, str]
) -> None:
    eu, issuer, other = mesh.sites["eu"], Issuer("https://issuer.test"), Issuer("https://issuer.test")
    rule = {"issuer": issuer.name, "jwks": issuer.keys, "forwardOriginalToken": True}
    asks = {"jwtRules": [rule], "selector": {"matchLabels": labels}}
    tokens = document("RequestAuthentication", json.dumps(asks))
    matches = (
        ("headers", "@request.auth.claims.groups", {"exact": "beta"}),
        ("headers", "@request.auth.claims[org][unit.name]", {"prefix": "lab"}),
        ("headers", "@request.auth.claims.org.level", {"regex": "[45]"}),
        ("headers", "@request.auth.claims.Admin", {}),
        ("withoutHeaders", "@request.auth.claims.sub", {"exact": "ann"}),
    )
    routes: list[object] = [
        {
            "match": [{field: {name: text}}],
            "fault": {"abort": {"httpStatus": 430 + index, "percentage": {"value": 100}}},
            "route": [{"destination": {"host": "web"}}],
        }
        for index, (field, name, text) in enumerate(matches)
    ]
    spec = {"hosts": ["web"], "http": [*routes, {"route": [{"destination": {"host": "web"}}]}]}
    head = (
        "apiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {namespace: shop, name: web}\n"
    )
    await hold(mesh, tokens, policy_document(f"{head}spec: {json.dumps(spec)}"))
    for claims, wanted in (
        ({"groups": "beta"}, 430),
        ({"groups": ["alpha", "beta"]}, 430),
        ({"groups": ["alpha"]}, 200),
        ({"org": {"unit.name": "lab-7"}}, 431),
        ({"org": {"level": "5"}}, 432),
        ({"org": {"level": "55"}}, 200),
        ({"Admin": "yes"}, 433),
        ({"admin": "yes"}, 200),
        ({"sub": "bob"}, 434),
    ):
        headers = {"authorization": f"Bearer {issuer.token(**claims)}"}
        assert await status(session, eu, headers=headers) == wanted, claims
    forged = {"authorization": f"Bearer {other.token(groups='beta')}"}
    assert await status(session, eu, headers=forged) == 401
    assert await status(session, eu, headers={"@request.auth.claims.groups": "beta"}) != 430
    assert await status(session, eu) == 434, "nobody's subject is ann"


@pytest.mark.parametrize("forwards", [False, True])
async def test_a_jwt_crosses_clusters_and_reaches_the_backend_only_with_forward_original_token(
    mesh: Mesh, session: aiohttp.ClientSession, forwards: bool
) -> None:
    eu, issuer = mesh.sites["eu"], Issuer("https://issuer.test")
    rule = {"issuer": issuer.name, "jwks": issuer.keys, "forwardOriginalToken": forwards}
    rule |= {"presence": "REQUIRED"} if forwards else {}
    policies = (
        document("RequestAuthentication", json.dumps({"jwtRules": [rule]})),
        access("[{from: [{source: {requestPrincipals: ['*']}}]}]"),
    )
    routes = {"shop/web": (route("eu", {"us": 100}), route("us", {"us": 100}))}
    mesh.publish(policies=policies, routes=routes)
    await mesh.settle()
    headers = {"authorization": f"Bearer {issuer.token()}"}
    code, answer, body = await ask(session, eu, headers=headers, **PUBLIC)
    assert (code, answer["x-gtm-cluster"]) == (200, "us")
    assert isinstance(body["headers"], dict)
    assert ("authorization" in body["headers"]) == forwards
    assert await status(session, eu) == (401 if forwards else 403)


BARE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http:
  - match: [{uri: {prefix: /bare}}]
    headers: {request: {remove: [Authorization]}}
    route: [{destination: {host: web}}]
  - route: [{destination: {host: web}}]
"""


async def test_policies_ignore_a_token_that_a_route_removes_in_local_and_remote_clusters(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu, issuer = mesh.sites["eu"], Issuer("https://issuer.test")
    tokens = document(
        "RequestAuthentication", json.dumps({"jwtRules": [{"issuer": issuer.name, "jwks": issuer.keys}]})
    )
    who = "[{from: [{source: {requestPrincipals: ['*/ann']}}]}]"
    nobody = "[{from: [{source: {notRequestPrincipals: ['*']}}]}]"
    headers = {"authorization": f"Bearer {issuer.token()}"}
    await hold(mesh, tokens)
    found: dict[str, list[list[int]]] = {}
    for cluster in ("eu", "us"):
        mesh.route("shop/web", route("eu", {cluster: 100}), route("us", {"us": 100}))
        for rules, action in ((who, "ALLOW"), (who, "DENY"), (nobody, "DENY"), ("[{}]", "ALLOW")):
            await hold(mesh, tokens, policy_document(BARE), access(rules, action))
            answers = [await status(session, eu, path=path, headers=headers) for path in ("/", "/bare")]
            found.setdefault(cluster, []).append(answers)
    assert found["us"] == found["eu"] == [[200, 403], [403, 403], [200, 403], [200, 200]]


async def test_open_connections_keep_working_when_jwt_validation_is_turned_on(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu, issuer = mesh.sites["eu"], Issuer("https://issuer.test")
    assert await status(session, eu) == 200
    for audience in ("one", "two"):
        rule = {"issuer": issuer.name, "jwks": issuer.keys, "audiences": [audience]}
        await hold(mesh, document("RequestAuthentication", json.dumps({"jwtRules": [rule]})))
        for _ in range(3):
            assert await status(session, eu) == 200


@pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT)
async def test_keys_are_fetched_from_jwks_uri_and_tokens_get_401_if_it_is_unreachable(
    mesh: Mesh, session: aiohttp.ClientSession, tmp_path: Path
) -> None:
    eu, issuer, other = mesh.sites["eu"], Issuer("https://issuer.test"), Issuer("https://issuer.test")
    authority = init_trust_domain(tmp_path / "authority", "issuer.test")
    chain, key = forge(tmp_path / "authority", Leaf(dns_names=("localhost",)))
    (tmp_path / "pair.pem").write_bytes(chain + key)
    eu.anchors = tmp_path / "anchors.pem"
    eu.anchors.write_bytes(authority.bundle().pem())
    assert eu.envoy is not None
    await eu.envoy.kill()
    await eu.start_envoy()
    await eu.envoy.wait_listening("egress", "ingress", "public")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "pair.pem")

    async def keys(_: web.Request) -> web.Response:
        return web.Response(text=issuer.keys)

    site = web.Application()
    site.router.add_get("/keys", keys)
    async with serving(site, tls) as port:
        for url, wanted in ((f"https://localhost:{port}/keys", 200), ("https://localhost:9/keys", 401)):
            rule = {"issuer": issuer.name, "jwksUri": url, "timeout": "1s"}
            await hold(mesh, document("RequestAuthentication", json.dumps({"jwtRules": [rule]})))
            async with aiohttp.ClientSession() as fresh:
                assert await status(fresh, eu) == 200
                for signed, found in ((issuer, wanted), (other, 401)):
                    headers = {"authorization": f"Bearer {signed.token()}"}
                    assert await status(fresh, eu, headers=headers) == found, url
