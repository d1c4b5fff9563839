# SPDX-License-Identifier: Apache-2.0
"""Typical EnvoyFilters on real gateways, checked by their responses."""

import asyncio
import base64
from collections import Counter
from dataclasses import replace
from pathlib import Path

import aiohttp
import pytest
from google.protobuf import descriptor_pb2

from gtm.model.document import Document
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.policy.load import load_documents
from gtm.xds.findings import gateway_findings
from gtm.xds.nack.recovery import blamed_documents
from gtm.xds.resource import LISTENER, ROUTE
from tests.integration.gateways.mesh import Mesh, Site, ask
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

PUBLIC = {"side": "public", "host": "web.example.com"}
TYPE = "type.googleapis.com/envoy.extensions.filters.http"
MANAGER = "filter: {name: envoy.filters.network.http_connection_manager"
BEFORE_ROUTER = f"listener: {{filterChain: {{{MANAGER}, subFilter: {{name: envoy.filters.http.router}}}}}}}}"


def patches(text: str, name: str = "one", namespace: str = "istio-system") -> Document:
    """An EnvoyFilter with these patches."""
    head = f"metadata: {{namespace: {namespace}, name: {name}}}\nspec:\n  configPatches:"
    return policy_document(
        f"apiVersion: networking.istio.io/v1alpha3\nkind: EnvoyFilter\n{head}\n{text.strip(chr(10))}\n"
    )


def http_filter(context: str, name: str, config: str) -> str:
    """A patch that puts an HTTP filter before the router."""
    return f"""
  - applyTo: HTTP_FILTER
    match: {{context: {context}, {BEFORE_ROUTER}}}
    patch:
      operation: INSERT_BEFORE
      value:
        name: envoy.filters.http.{name}
        typed_config: {{"@type": {TYPE}.{config}}}
"""


def lua(text: str, phase: str = "response") -> str:
    """A filter that adds a header."""
    code = f"function envoy_on_{phase}(handle) handle:headers():add('x-lua', '{text}') end"
    return http_filter("GATEWAY", "lua", f'lua.v3.Lua, inlineCode: "{code}"')


async def header_becomes(session: aiohttp.ClientSession, site: Site, wanted: str | None) -> None:
    """New connections reach the new listener once it has taken over."""

    async def there() -> bool:
        async with aiohttp.ClientSession() as fresh:
            return (await ask(fresh, site, **PUBLIC))[1].get("x-lua") == wanted

    await eventually(there, f"x-lua: {wanted}")


async def test_an_http_filter_is_inserted_replaced_merged_and_removed(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    match = BEFORE_ROUTER.replace("envoy.filters.http.router", "envoy.lua")
    match = f"match: {{context: GATEWAY, {match}}}"

    def changed(operation: str, text: str) -> str:
        code = f"function envoy_on_response(handle) handle:headers():add('x-lua', '{text}') end"
        config = f'typed_config: {{"@type": {TYPE}.lua.v3.Lua, inlineCode: "{code}"}}'
        value = f"{{name: envoy.filters.http.lua, {config}}}"
        return f"""
  - applyTo: HTTP_FILTER
    {match}
    patch: {{operation: {operation}, value: {value}}}
"""

    later, merged = changed("REPLACE", "replaced"), changed("MERGE", "merged")
    removed = f"""
  - applyTo: HTTP_FILTER
    {match}
    patch: {{operation: REMOVE}}
"""
    for documents, wanted in (
        ([lua("first")], "first"),
        ([lua("first"), later], "replaced"),
        ([lua("first"), later, merged], "merged"),
        ([lua("first"), later, merged, removed], None),
    ):
        mesh.publish(policies=[patches(text, f"f{i}") for i, text in enumerate(documents)])
        await mesh.settle()
        await header_becomes(session, eu, wanted)
        # Callers inside are SIDECAR_OUTBOUND.
        status, headers, _ = await ask(session, eu)
        assert (status, headers.get("x-lua")) == (200, None)


@pytest.mark.parametrize(
    ("operation", "told"), [("INSERT_AFTER", ["after", "first"]), ("INSERT_BEFORE", ["first", "after"])]
)
async def test_the_patch_operation_sets_the_filters_position(
    mesh: Mesh, session: aiohttp.ClientSession, operation: str, told: list[str]
) -> None:
    eu = mesh.sites["eu"]
    beside = lua("after").replace("envoy.filters.http.router", "envoy.lua")
    beside = beside.replace("INSERT_BEFORE", operation).replace(
        "name: envoy.filters.http.lua", "name: second"
    )
    mesh.publish(policies=[patches(lua("first"), "f1"), patches(beside, "f2")])
    await mesh.settle()

    async def in_order() -> bool:
        """Responses pass the last filter first."""
        url = f"http://{eu.address}:{eu.ports['public']}/"
        async with (
            aiohttp.ClientSession() as fresh,
            fresh.get(url, headers={"host": "web.example.com"}) as answer,
        ):
            return answer.headers.getall("x-lua", []) == told

    await eventually(in_order, f"x-lua: {told}")


async def test_an_inbound_rate_limit_patch_applies_only_at_the_ingress(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    us = mesh.sites["us"]
    bucket = "token_bucket: {max_tokens: 3, tokens_per_fill: 3, fill_interval: 600s}"
    always = "{default_value: {numerator: 100, denominator: HUNDRED}}"
    limit = f"""
{http_filter("SIDECAR_INBOUND", "local_ratelimit", "local_ratelimit.v3.LocalRateLimit, stat_prefix: limit")}
  - applyTo: HTTP_ROUTE
    match: {{context: SIDECAR_INBOUND, routeConfiguration: {{vhost: {{name: "inbound|http|80"}}}}}}
    patch:
      operation: MERGE
      value:
        typed_per_filter_config:
          envoy.filters.http.local_ratelimit:
            "@type": type.googleapis.com/udpa.type.v1.TypedStruct
            type_url: {TYPE}.local_ratelimit.v3.LocalRateLimit
            value: {{stat_prefix: limit, {bucket}, filter_enabled: {always}, filter_enforced: {always}}}
"""
    to_eu = {"shop/web": (route("us", {"eu": 100}), route("eu", {"eu": 100}))}
    mesh.publish(policies=(patches(limit, namespace="shop"),), routes=to_eu)
    await mesh.settle()
    eu = mesh.sites["eu"]
    assert eu.envoy is not None

    async def limited() -> bool:
        found = await eu.envoy.counters("http_local_rate_limit.enabled")
        await ask(session, us, host="web.shop.global")
        return sum(found.values()) > 0

    await eventually(limited, "the ingress has the limit")
    statuses = Counter([(await ask(session, us))[0] for _ in range(8)])
    counted = await eu.envoy.counters("http_local_rate_limit.(ok|rate_limited)")
    assert sum(v for k, v in counted.items() if k.endswith(".ok")) == 3, counted
    assert statuses[429] >= 5
    # Its own callers don't pass the ingress.
    assert (await ask(session, eu))[0] == 200


async def test_patches_add_an_external_authorizer_and_merge_cluster_settings(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    authoriser = await Backend("authoriser").start(eu.address)
    address = f"socket_address: {{address: {authoriser.address}, port_value: {authoriser.port}}}"
    service = "server_uri: {uri: 'http://authz', cluster: authz, timeout: 5s}"
    text = f"""
  - applyTo: CLUSTER
    patch:
      operation: ADD
      value:
        name: authz
        type: STATIC
        connect_timeout: 1s
        load_assignment:
          cluster_name: authz
          endpoints: [{{lb_endpoints: [{{endpoint: {{address: {{{address}}}}}}}]}}]
  - applyTo: CLUSTER
    match: {{cluster: {{service: web.shop.svc.cluster.local}}}}
    patch:
      operation: MERGE
      value:
        per_connection_buffer_limit_bytes: 32768
        upstream_connection_options: {{tcp_keepalive: {{keepalive_time: 30}}}}
  - applyTo: HTTP_ROUTE
    match: {{context: GATEWAY}}
    patch:
      operation: INSERT_FIRST
      value: {{name: mine, match: {{path: /mine}}, route: {{cluster: authz}}}}
{http_filter("GATEWAY", "ext_authz", f"ext_authz.v3.ExtAuthz, http_service: {{{service}}}")}
"""
    try:
        mesh.publish(policies=(patches(text),))
        await mesh.settle()

        async def asked() -> bool:
            async with aiohttp.ClientSession() as fresh:
                return (await ask(fresh, eu, **PUBLIC))[0] == 200 and bool(authoriser.requests)

        await eventually(asked, "the authoriser is asked")
        assert (await ask(session, eu, **PUBLIC, path="/mine"))[2]["backend"] == "authoriser"
        authoriser.status = 403
        assert (await ask(session, eu, **PUBLIC))[0] == 403
        assert (await ask(session, eu))[0] == 200
        assert eu.envoy is not None
        dump = await eu.envoy.get("/config_dump?resource=dynamic_active_clusters&name_regex=shop/web.egress")
        assert '"per_connection_buffer_limit_bytes": 32768' in dump
    finally:
        await authoriser.close()


GREETING = (
    'typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.network.direct_response.v3.Config'
)
GREETED, SHUT = "127.0.61.97", "127.0.61.96"
EVERY_KIND = f"""
  - applyTo: LISTENER
    patch:
      operation: ADD
      value:
        name: own
        address: {{socket_address: {{address: ADDRESS, port_value: 15999}}}}
        filter_chains: [{{filters: [{{name: greet, {GREETING}, response: {{inline_string: own}}}}}}]}}]
  - applyTo: LISTENER_FILTER
    match: {{context: GATEWAY}}
    patch:
      operation: ADD
      value:
        name: envoy.filters.listener.proxy_protocol
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.listener.proxy_protocol.v3.ProxyProtocol
          allow_requests_without_proxy_protocol: true
  - applyTo: FILTER_CHAIN
    match: {{context: GATEWAY}}
    patch:
      operation: ADD
      value:
        name: greeted
        filter_chain_match: {{source_prefix_ranges: [{{address_prefix: {GREETED}, prefix_len: 32}}]}}
        filters: [{{name: greet, {GREETING}, response: {{inline_string: chain}}}}}}]
  - applyTo: NETWORK_FILTER
    match: {{context: GATEWAY, listener: {{filterChain: {{{MANAGER}}}}}}}}}
    patch:
      operation: INSERT_BEFORE
      value:
        name: envoy.filters.network.rbac
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
          stat_prefix: shut
          rules:
            action: DENY
            policies:
              shut:
                permissions: [{{any: true}}]
                principals: [{{direct_remote_ip: {{address_prefix: {SHUT}, prefix_len: 32}}}}]
  - applyTo: ROUTE_CONFIGURATION
    match: {{context: GATEWAY}}
    patch: {{operation: MERGE, value: {{response_headers_to_add: [{{header: {{key: x-all, value: a}}}}]}}}}
  - applyTo: VIRTUAL_HOST
    match: {{context: GATEWAY, routeConfiguration: {{vhost: {{name: "web.example.com:443"}}}}}}
    patch: {{operation: MERGE, value: {{response_headers_to_add: [{{header: {{key: x-web, value: b}}}}]}}}}
  - applyTo: VIRTUAL_HOST
    match: {{context: GATEWAY}}
    patch:
      operation: ADD
      value:
        name: own
        domains: [own.test]
        routes: [{{match: {{prefix: /}}, direct_response: {{status: 204}}}}]
"""


async def said(site: Site, port: int, text: str = "", source: str | None = None) -> str:
    """Send a text from `source`, and return everything received until the connection closes."""
    local = (source, 0) if source is not None else None
    reader, writer = await asyncio.open_connection(site.address, port, local_addr=local)
    try:
        writer.write(text.encode())
        return (await reader.read()).decode()
    except ConnectionResetError:
        return ""
    finally:
        writer.close()


async def test_patches_apply_to_listeners_filter_chains_filters_and_virtual_hosts(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    own = free_port(eu.address)
    documents = (patches(EVERY_KIND.replace("ADDRESS", eu.address).replace("15999", str(own))),)
    for site in mesh.sites.values():
        site.publish(replace(mesh.fleet, policies=documents if site is eu else ()))
    await mesh.settle()
    public, get = eu.ports["public"], "GET / HTTP/1.1\r\nhost: web.example.com\r\nconnection: close\r\n\r\n"

    async def greeted() -> bool:
        return await said(eu, public, get, GREETED) == "chain"

    await eventually(greeted, "the listener is the new one")
    assert await said(eu, own) == "own"
    assert await said(eu, public, get, SHUT) == ""
    assert '"10.9.8.7"' in await said(eu, public, f"PROXY TCP4 10.9.8.7 10.0.0.1 1 2\r\n{get}")
    async with aiohttp.ClientSession() as fresh:
        found = {
            host: await ask(fresh, eu, side="public", host=host) for host in ("web.example.com", "own.test")
        }
        marks = {
            host: (status, headers.get("x-all"), headers.get("x-web"))
            for host, (status, headers, _) in found.items()
        }
    assert marks == {"web.example.com": (200, "a", "b"), "own.test": (204, "a", None)}
    assert "x-all" not in (await ask(session, eu))[1]


BAD_ROUTE = """
  - applyTo: HTTP_ROUTE
    match: {context: GATEWAY}
    patch:
      operation: MERGE
      value: {route: {regex_rewrite: {pattern: {regex: "("}, substitution: x}}}
"""


async def test_a_nack_is_attributed_to_its_envoy_filter_and_blocks_no_other_update(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    good = patches(lua("good"))
    mesh.publish(policies=(good,))
    await mesh.settle()
    await header_becomes(session, eu, "good")
    broken = patches(lua("x").replace("function", "function("), "broken")
    bad = patches(BAD_ROUTE, "bad", "shop")
    mesh.publish(policies=(good, broken, bad))

    def blamed() -> bool:
        found = (tuple(blamed_documents(eu.memory, kind)) for kind in (LISTENER, ROUTE))
        return list(found) == [("EnvoyFilter/istio-system/broken",), ("EnvoyFilter/shop/bad",)]

    await eventually(blamed, "both documents are blamed")
    await mesh.settle()
    # Another service appears meanwhile, and a gateway that starts anew gets what it had.
    services = (*mesh.fleet.services, service_document("other/cart", ["cart.example.com"]))
    mesh.publish(services=services, exports={**mesh.fleet.exports, "other/cart": ("eu", "us")})
    await mesh.settle()
    assert (await ask(session, eu, side="public", host="cart.example.com"))[0] == 503
    assert eu.envoy is not None
    await eu.envoy.kill()
    await eu.start_envoy()
    await eu.envoy.wait_listening("egress", "ingress", "public")
    await mesh.settle()
    await header_becomes(session, eu, "good")
    assert blamed()
    mesh.publish(policies=(good,))
    await mesh.settle()
    assert eu.memory.blamed_parts == {}
    for site in mesh.sites.values():
        assert all("script load" in text or "missing )" in text for text in site.refusals), site.refusals
        site.refusals.clear()


def descriptor() -> str:
    """A gRPC service with one method, as a transcoder wants it."""
    file = descriptor_pb2.FileDescriptorProto(name="shop.proto", package="shop", syntax="proto3")
    file.message_type.add(name="Price")
    method = {"name": "Get", "input_type": ".shop.Price", "output_type": ".shop.Price"}
    file.service.add(name="Prices", method=[descriptor_pb2.MethodDescriptorProto(**method)])
    return base64.b64encode(descriptor_pb2.FileDescriptorSet(file=[file]).SerializeToString()).decode()


async def test_typical_istio_envoy_filters_work_unchanged(
    mesh: Mesh, session: aiohttp.ClientSession, tmp_path: Path
) -> None:
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    helper = await Backend("helper").start(eu.address)
    text = (Path(__file__).parent / "envoy_filters.yaml").read_text(encoding="utf-8")
    known = {"ACCESS_LOG": str(tmp_path / "access.log"), "DESCRIPTOR": descriptor(), "HELPER": eu.address}
    for name, value in {**known, "port_value: 80": f"port_value: {helper.port}"}.items():
        text = text.replace(name, value)
    documents, findings = load_documents(text)
    assert [each.document for each in findings] == ["EnvoyFilter/shop/web-script"], (
        "it is for inbound proxies"
    )
    web = mesh.fleet.services[0]
    labelled = web.model_copy(update={"metadata": web.metadata.model_copy(update={"labels": {"app": "web"}})})
    assert gateway_findings(World(documents=Map({each.key: each for each in (*documents, labelled)}))) == {}
    to_eu = {"shop/web": (route("us", {"eu": 100}), route("eu", {"eu": 100}))}
    try:
        mesh.publish(policies=tuple(documents), services=(labelled,), routes=to_eu)
        await mesh.settle()

        async def helped() -> bool:
            async with aiohttp.ClientSession() as fresh:
                _, _, body = await ask(fresh, us)
            return dict(body["headers"]).get("x-helped") == "200"  # type: ignore[call-overload]

        await eventually(helped, "the script of web's ingress has asked its helper")
        async with aiohttp.ClientSession(auto_decompress=False) as fresh:
            url = f"http://{eu.address}:{eu.ports['public']}/"
            asked = {"host": "web.example.com", "accept-encoding": "gzip"}
            async with fresh.get(url, headers=asked) as answer:
                assert (answer.status, answer.headers.get("content-encoding")) == (200, "gzip")
        log = tmp_path / "access.log"
        await eventually(lambda: log.exists() and "mine GET 200" in log.read_text(), "the access log")
    finally:
        await helper.close()
