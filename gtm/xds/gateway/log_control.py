# SPDX-License-Identifier: Apache-2.0
"""Builds the bootstrap resources with which an Envoy takes its log levels from its agent. Pure.

Only Envoy's admin interface changes log levels, and the agent cannot reach it. So the Envoy asks instead: a
health check acts as a timer, and runs a Lua filter that calls the agent on the authenticated xDS cluster. The
filter's listener is an abstract Unix socket. It ignores the request and returns nothing, so it gives nobody
access to the admin interface.

The request is three lines: the node ID, a request number and the levels. The last two are empty unless the
agent asked for the levels. The reply is two lines: a request number if the agent wants the levels, and the
overrides. Levels are `logger:level` pairs with commas between them, as in Envoy's `/logging?paths=`.
"""

import hashlib
from collections.abc import Mapping
from typing import NamedTuple

LOG_CONTROL = "gtm.log_control"
"""Listed among a node's extensions by a bootstrap that has these resources."""
SERVICE, METHOD = "gtm.gateway.v1.LogControl", "Poll"
POLL_INTERVAL_S = 2

_NAME = "gtm-log-control"
_TYPES = "type.googleapis.com/envoy.extensions.filters"
_LUA = "envoy.filters.http.lua"
# Each worker thread has its own Lua state, so the original levels are saved in the runtime's admin layer.
_SCRIPT = r"""
function envoy_on_request(handle)
  local function setting(name) return handle:metadata():get(name) end
  local function post(cluster, path, body)
    local headers, reply = handle:httpCall(setting(cluster), {
      [":method"] = "POST", [":path"] = path, [":authority"] = "gtm",
      ["content-type"] = "application/grpc", ["te"] = "trailers"}, body, 5000)
    return headers[":status"] == "200" and reply or ""
  end
  local function poll(request, levels)
    local text = setting("node") .. "\n" .. request .. "\n" .. levels
    local frame = string.char(0, 0, 0, math.floor(#text / 256), #text % 256) .. text
    local asked, overrides = post("agent", setting("method"), frame):sub(6):match("^(%d*)\n(.*)$")
    return asked or "", overrides or ""
  end
  local function read_levels()
    return (post("admin", "/logging", ""):gsub("^[^\n]*\n", ""):gsub(" ", ""):gsub("\n+", ","))
  end

  local asked, overrides = poll("", "")
  local current = read_levels()
  local saved = post("admin", "/runtime", ""):match('"gtm_saved,([%w_:,]+)"')
  if overrides ~= "" and not saved then
    saved = post("admin", "/runtime_modify?gtm.log_levels=gtm_saved," .. current, "") ~= "" and current
  end
  if saved and current ~= "" then
    local wanted = {}
    for name, level in overrides:gmatch("([%w_*]+):(%a+)") do wanted[name] = level end
    local target = saved:gsub("([%w_]+):(%a+)", function(name, level)
      return name .. ":" .. (wanted[name] or wanted["*"] or level)
    end)
    local applied = target == current or post("admin", "/logging?paths=" .. target, "") ~= ""
    if applied and overrides == "" then post("admin", "/runtime_modify?gtm.log_levels=", "") end
  end
  if asked ~= "" then poll(asked, read_levels()) end
  handle:respond({[":status"] = "200"}, "")
end
"""

Json = dict[str, object]


class LogLevelPoll(NamedTuple):
    """An Envoy's poll. If `answered_query_id` is not 0, `levels_by_logger` are the response to it."""

    node_id: str
    answered_query_id: int
    levels_by_logger: dict[str, str]


def parse_log_level_poll(message: bytes) -> LogLevelPoll:
    """Parse a poll. Raises ValueError if it is malformed."""
    node_id, request, levels = message.decode().split("\n")
    return LogLevelPoll(
        node_id, int(request or 0), dict(pair.split(":") for pair in levels.split(",") if pair)
    )


def log_level_poll_reply(new_query_id: int, level_overrides: Mapping[str, str]) -> bytes:
    """Build the reply to a poll. A `new_query_id` other than 0 makes the Envoy report its levels."""
    pairs = ",".join(f"{name}:{level}" for name, level in level_overrides.items())
    return f"{new_query_id or ''}\n{pairs}".encode()


def render_log_control(
    *, node_id: str, admin_address: str, agent_envoy_cluster: str, admin_envoy_cluster: str
) -> tuple[Json, Json]:
    """Return the static cluster and the static listener. `admin_address` is the admin interface's address."""
    # Envoys that share a network namespace need different sockets.
    unique = hashlib.sha256(f"{node_id} {admin_address}".encode()).hexdigest()[:16]
    address = {"pipe": {"path": f"@{_NAME}-{unique}"}}
    interval = f"{POLL_INTERVAL_S}s"
    timer = {
        "http_health_check": {"path": "/"},
        "interval": interval,
        "no_traffic_interval": interval,
        "timeout": "30s",
        "healthy_threshold": 1,
        "unhealthy_threshold": 1,
    }
    cluster: Json = {
        "name": _NAME,
        "connect_timeout": "1s",
        "load_assignment": {
            "cluster_name": _NAME,
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address}}]}],
        },
        "health_checks": [timer],
    }
    settings = {
        "node": node_id,
        "agent": agent_envoy_cluster,
        "admin": admin_envoy_cluster,
        "method": f"/{SERVICE}/{METHOD}",
    }
    route = {
        "match": {"prefix": "/"},
        "direct_response": {"status": 500},
        "metadata": {"filter_metadata": {_LUA: settings}},
    }
    lua = {"@type": f"{_TYPES}.http.lua.v3.Lua", "default_source_code": {"inline_string": _SCRIPT}}
    manager = {
        "@type": f"{_TYPES}.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "log_control",
        "route_config": {"virtual_hosts": [{"name": _NAME, "domains": ["*"], "routes": [route]}]},
        "http_filters": [
            {"name": _LUA, "typed_config": lua},
            {
                "name": "envoy.filters.http.router",
                "typed_config": {"@type": f"{_TYPES}.http.router.v3.Router"},
            },
        ],
    }
    chain = {"filters": [{"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}]}
    return cluster, {"name": _NAME, "address": address, "filter_chains": [chain]}
