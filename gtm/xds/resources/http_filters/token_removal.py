# SPDX-License-Identifier: Apache-2.0
"""Removes the tokens of rules with `forwardOriginalToken: false` before the application gets them. Pure.

The JWT filter cannot do this. It runs before an endpoint is chosen, and a remote gateway must validate the
token again. It also leaves cookies alone. Gateways therefore decide for each attempt, in the service's Envoy
clusters: a local endpoint gets no token, and another cluster's gateway does.
"""

from collections.abc import Iterable

from envoy.extensions.filters.http.header_mutation.v3 import header_mutation_pb2
from envoy.extensions.filters.http.lua.v3.lua_pb2 import Lua
from envoy.extensions.filters.http.upstream_codec.v3 import upstream_codec_pb2
from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import HttpFilter
from envoy.extensions.upstreams.http.v3.http_protocol_options_pb2 import HttpProtocolOptions

from gtm.model.security import JwtIssuer
from gtm.xds.resources.names import LOCAL_ZONE
from gtm.xds.resources.proto import pack

_FILTER = "gtm.token_removal"
_DESTINATION_HEADER = "x-gtm-attempt-cluster"
"""Tells the script which cluster the chosen endpoint belongs to. It never leaves the gateway."""

_REMOVE_TOKENS = r"""
local DIGITS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
local function base64url(text)
  local bytes, buffer, bits = {}, 0, 0
  for index = 1, #text do
    buffer, bits = buffer % 256 * 64 + DIGITS:find(text:sub(index, index), 1, true) - 1, bits + 6
    if bits >= 8 then
      bits = bits - 8
      bytes[#bytes + 1] = string.char(math.floor(buffer / 2 ^ bits) % 256)
    end
  end
  return table.concat(bytes)
end

local function ascii(hex)
  local code = tonumber(hex, 16)
  return code < 128 and string.char(code) or ""
end

-- Other credentials, and the tokens of other issuers, can be in the same place.
local function has_token(text, issuers)
  if not issuers then return false end
  for part in text:gsub("%%(%x%x)", ascii):gmatch("%.([%w_-]+)") do
    for issuer in base64url(part):gmatch('"iss"%s*:%s*"([^"]*)"') do
      if issuers[issuer:gsub("\\u(%x%x%x%x)", ascii):gsub("[\\\128-\255]", "")] then return true end
    end
  end
  return false
end

local function without_pairs(text, separator, issuers_by_name)
  local kept, found = {}, false
  for pair in (text .. separator):gmatch("(.-)" .. separator) do
    if has_token(pair, issuers_by_name[pair:match("^%s*([^=]*)"):gsub("%%(%x%x)", ascii)]) then
      found = true
    else
      kept[#kept + 1] = pair
    end
  end
  if not found then return text end
  return #kept > 0 and table.concat(kept, separator):match("^%s*(.*)") or nil
end

local function without_token(name, value)
  if has_token(value, HEADERS[name]) then return nil end
  if name == "cookie" then return without_pairs(value, ";", COOKIES) end
  local path, query = value:match("^([^?]*)%?(.*)")
  if name ~= ":path" or not query then return value end
  query = without_pairs(query, "&", PARAMETERS)
  return query and path .. "?" .. query or path
end

local function set(headers, name, values)
  if #values == 1 then return headers:replace(name, values[1]) end
  headers:remove(name)
  for _, value in ipairs(values) do headers:add(name, value) end
end

-- Returns the former values of the headers that it changed.
local function remove_tokens(headers)
  local originals = {}
  for name in pairs(HEADERS) do
    local old, new = {}, {}
    for index = 1, headers:getNumValues(name) do
      old[index] = headers:getAtIndex(name, index - 1)
      local value = without_token(name, old[index])
      new[#new + 1] = value
      if value ~= old[index] then originals[name] = old end
    end
    if originals[name] then set(headers, name, new) end
  end
  return originals
end
"""
_ON_REQUEST = "function envoy_on_request(handle) remove_tokens(handle:headers()) end"
_ON_ATTEMPT = f"""
-- All attempts share one set of headers, so a retry in another cluster needs the tokens back.
function envoy_on_request(handle)
  local headers, metadata = handle:headers(), handle:streamInfo():dynamicMetadata()
  local destination = headers:get("{_DESTINATION_HEADER}")
  headers:remove("{_DESTINATION_HEADER}")
  if destination and destination ~= "{LOCAL_ZONE}" then
    for name, values in pairs(metadata:get("{_FILTER}") or {{}}) do set(headers, name, values) end
  else
    for name, values in pairs(remove_tokens(headers)) do metadata:set("{_FILTER}", name, values) end
  end
end
"""


def build_removal_filters(issuers: Iterable[JwtIssuer]) -> list[HttpFilter]:
    """Build the filter for a listener after which no proxy validates the tokens. It must follow RBAC."""
    removed = [issuer for issuer in issuers if not issuer.forward_token]
    return [_script_filter(removed, _ON_REQUEST)] if removed else []


def remove_tokens_for_endpoints(
    options: HttpProtocolOptions, issuers: Iterable[JwtIssuer], peer_metadata_path: str
) -> None:
    """Add the upstream filters. `peer_metadata_path` is the endpoint metadata that names its cluster."""
    removed = [issuer for issuer in issuers if not issuer.forward_token]
    if not removed:
        return
    if not options.http_filters:
        codec = pack(upstream_codec_pb2.UpstreamCodec())
        options.http_filters.add(name="envoy.filters.http.upstream_codec", typed_config=codec)
    mutation = header_mutation_pb2.HeaderMutation()
    # Envoy skips an empty value, which would leave the caller's own header in place.
    mutation.mutations.request_mutations.add(remove=_DESTINATION_HEADER)
    header = mutation.mutations.request_mutations.add().append.header
    header.key, header.value = _DESTINATION_HEADER, f"%UPSTREAM_METADATA({peer_metadata_path})%"
    options.http_filters.insert(0, _script_filter(removed, _ON_ATTEMPT))
    options.http_filters.insert(0, HttpFilter(name=f"{_FILTER}.destination", typed_config=pack(mutation)))


def _script_filter(issuers: Iterable[JwtIssuer], entry_point: str) -> HttpFilter:
    places: dict[str, dict[str, list[str]]] = {
        "HEADERS": {":path": [], "cookie": []},
        "PARAMETERS": {},
        "COOKIES": {},
    }
    for issuer in issuers:
        headers, parameters = [name.lower() for name, _ in issuer.from_headers], issuer.from_params
        if not (headers or parameters or issuer.from_cookies):
            headers, parameters = ["authorization"], ("access_token",)
        for by_name, names in zip(places.values(), (headers, parameters, issuer.from_cookies), strict=True):
            for name in names:
                by_name.setdefault(name, []).append(_without_json_escapes(issuer.issuer))
    tables = "".join(f"local {place} = {_lua_sets(by_name)}\n" for place, by_name in places.items())
    script = Lua()
    script.default_source_code.inline_string = tables + _REMOVE_TOKENS + entry_point
    return HttpFilter(name=_FILTER, typed_config=pack(script))


def _without_json_escapes(issuer: str) -> str:
    """Drop the characters that the script drops, because issuers encode them in different ways."""
    return "".join(character for character in issuer if character.isascii() and character != "\\")


def _lua_sets(members_by_name: dict[str, list[str]]) -> str:
    def lua_set(members: list[str]) -> str:
        return "{" + ", ".join(f"[{_lua_string(member)}] = true" for member in members) + "}"

    entries = (f"[{_lua_string(name)}] = {lua_set(members)}" for name, members in members_by_name.items())
    return "{" + ", ".join(entries) + "}"


def _lua_string(text: str) -> str:
    """Quote a user's text, which must never become code."""
    characters = (
        chr(byte) if chr(byte).isascii() and (chr(byte).isalnum() or chr(byte) in ":/._-") else f"\\{byte:03}"
        for byte in text.encode()
    )
    return f'"{"".join(characters)}"'
