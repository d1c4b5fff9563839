# SPDX-License-Identifier: Apache-2.0
"""Builds the plain HTTP copy of the public listener, and the filter that redirects its hosts to HTTPS.

The copy uses the public route configuration, so both ports have the same policies and share their rate
limits. The redirected hosts are in ECDS, so a new list drains nothing. A redirect comes before all other
filters and never reaches the router, so it is no demand, and uses up no rate limit.

A proxy that terminates TLS would follow the redirect back to this port for ever. The filter therefore skips a
request that says it arrived over HTTPS, or whose proxy names no scheme, whether or not the proxy is trusted.
Envoy overwrites an untrusted `X-Forwarded-Proto` after its early header mutations, so one of those copies it.
Only the filter reads the copy, and removes it. Routes, policies and backends see the sanitized header.
"""

import json
from functools import lru_cache
from typing import NamedTuple

from envoy.config.core.v3.extension_pb2 import TypedExtensionConfig
from envoy.config.listener.v3.listener_components_pb2 import FilterChain
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.extensions.filters.http.lua.v3.lua_pb2 import Lua
from envoy.extensions.filters.listener.tls_inspector.v3.tls_inspector_pb2 import TlsInspector
from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import HttpFilter
from envoy.extensions.http.early_header_mutation.header_mutation.v3.header_mutation_pb2 import HeaderMutation
from envoy.extensions.transport_sockets.tls.v3.tls_pb2 import DownstreamTlsContext

from gtm.xds.resource import EXTENSION_CONFIG, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.listener.filter_inspection import connection_managers, http_chains
from gtm.xds.resources.listener.peer_discovery import move_to_ecds
from gtm.xds.resources.proto import boolean, pack
from gtm.xds.resources.route.restricted_hosts import ROUTE_NAME as RESTRICTED_ROUTE
from gtm.xds.resources.route.route_actions import header_value_option

HTTPS_PORT = 443
_CLAIM_HEADER = "x-gtm-claimed-proto"
"""The copy of `X-Forwarded-Proto`. An earlier mutation removes the caller's own `x-gtm-` headers."""
_DEFAULT_SCRIPT = f'function envoy_on_request(handle) handle:headers():remove("{_CLAIM_HEADER}") end'
"""The filter's script until its extension config arrives."""

_SCRIPT = """
local function origin(headers)
  local host = (headers:get(":authority") or ""):lower():gsub(":%d*$", ""):gsub("%.$", "")
  return host, "https://" .. host .. port .. (headers:get(":path") or "/")
end

local function may_be_https(headers, claim)
  local forwarded = (headers:get("forwarded") or ""):lower()
  for _, scheme in ipairs({"https", "wss"}) do
    if claim:lower():find(scheme) or forwarded:find('proto="?' .. scheme) then return true end
  end
  if claim ~= "" or forwarded:find("proto=") then return false end
  -- Envoy has appended its peer's address, so a comma shows that the peer has sent the header.
  return forwarded ~= "" or (headers:get("x-forwarded-for") or ""):find(",")
end

function envoy_on_request(handle)
  local headers = handle:headers()
  local claim = headers:get(claim_header) or ""
  headers:remove(claim_header)
  if headers:get(":path") == ready_path then return end
  local host, location = origin(headers)
  local is_redirected = hosts[host]
  -- A certificate's wildcard matches one label.
  if is_redirected == nil then is_redirected = hosts[(host:gsub("^[%w_-]+%.", "*."))] end
  local info = handle:streamInfo()
  if is_redirected and not may_be_https(headers, claim) then
    info:dynamicMetadata():set(redirected_key, "location", location)
    handle:respond({[":status"] = "308", location = location}, "")
  elseif info:routeName() == restricted_route then
    info:dynamicMetadata():set(restricted_route, "location", location)
  end
end

-- The route of a Gateway's httpsRedirect is the same in every cluster, so it cannot know the HTTPS port.
function envoy_on_response(handle)
  if handle:headers():get(":status") ~= "301" then return end
  local saved = handle:streamInfo():dynamicMetadata():get(restricted_route)
  if saved then handle:headers():replace("location", saved.location) end
end
"""


class HttpsRedirects(NamedTuple):
    """The hosts that a gateway redirects, and the port at which clients reach its public listener."""

    hosts: frozenset[str] = frozenset()
    port: int = HTTPS_PORT


def build_plaintext_listener(public_listener: Listener, port: int) -> Listener | None:
    """Return a copy of the bound public listener without TLS, or None if it may serve no plaintext."""
    chains = list(filter(_admits_plaintext, http_chains(public_listener)))
    if not chains:
        return None
    listener = Listener()
    listener.CopyFrom(public_listener)
    listener.name = names.PUBLIC_HTTP_LISTENER
    listener.address.socket_address.port_value = port
    for field in ("filter_chains", "default_filter_chain", "listener_filters", "additional_addresses"):
        listener.ClearField(field)
    listener.listener_filters.extend(
        each for each in public_listener.listener_filters if not each.typed_config.Is(TlsInspector.DESCRIPTOR)
    )
    listener.filter_chains.extend(chains)
    for chain in listener.filter_chains:
        chain.ClearField("transport_socket")
    redirect_filter = HttpFilter(name=names.HTTPS_REDIRECT_FILTER)
    move_to_ecds(redirect_filter, _lua(_DEFAULT_SCRIPT))
    copy_claim = HeaderMutation()
    copy_claim.mutations.add(append=header_value_option(_CLAIM_HEADER, "%REQ(x-forwarded-proto)%"))
    for network_filter, manager in connection_managers(listener):
        manager.early_header_mutation_extensions.add(name="gtm.claimed_proto", typed_config=pack(copy_claim))
        manager.http_filters.insert(0, redirect_filter)
        network_filter.typed_config.CopyFrom(pack(manager))
    return listener


def _lua(script: str) -> Lua:
    """By default, the removal of a header would make Envoy match the routes a second time."""
    lua = Lua(clear_route_cache=boolean(False))
    lua.default_source_code.inline_string = script
    return lua


def _admits_plaintext(chain: FilterChain) -> bool:
    """An EnvoyFilter's chain may be for TLS only, and a plaintext copy would bypass client certificates."""
    match, context = chain.filter_chain_match, DownstreamTlsContext()
    chain.transport_socket.typed_config.Unpack(context)
    needs_tls = match.server_names or match.application_protocols or match.transport_protocol == "tls"
    return not (needs_tls or context.require_client_certificate.value)


@lru_cache(maxsize=8)
def build_redirect_config(redirects: HttpsRedirects, public_routes: Resource) -> Resource:
    """Return the extension config of the plain HTTP listener's first filter."""
    hosts = _decide_hosts(redirects.hosts, public_routes) if redirects.hosts else {}
    entries = ", ".join(f"[{json.dumps(host)}] = {json.dumps(hosts[host])}" for host in sorted(hosts))
    constants = {
        "port": "" if redirects.port == HTTPS_PORT else f":{redirects.port}",
        "claim_header": _CLAIM_HEADER,
        "ready_path": names.READY_PATH,
        "redirected_key": names.HTTPS_REDIRECT_FILTER,
        "restricted_route": RESTRICTED_ROUTE,
    }
    header = "".join(f"local {name} = {json.dumps(value)}\n" for name, value in constants.items())
    lua = _lua(f"{header}local hosts = {{{entries}}}\n{_SCRIPT}")
    config = TypedExtensionConfig(name=names.HTTPS_REDIRECT_FILTER, typed_config=pack(lua))
    return make_resource(EXTENSION_CONFIG, config.name, config)


def _decide_hosts(redirected: frozenset[str], public_routes: Resource) -> dict[str, bool]:
    """Return True for each host to redirect, and False for those that a wildcard must not take along.

    A host whose own routes redirect it back to HTTP would loop, so it is not redirected.
    """
    decided = {}
    for virtual_host in RouteConfiguration.FromString(public_routes.body).virtual_hosts:
        to_http = {
            route.redirect.host_redirect.partition(":")[0]
            for route in virtual_host.routes
            if route.redirect.scheme_redirect == "http"
        }
        for host in virtual_host.domains:
            if host.isascii() and (host in redirected or f"*.{host.partition('.')[2]}" in redirected):
                decided[host] = host in redirected and to_http.isdisjoint(("", host))
    return decided
