# SPDX-License-Identifier: Apache-2.0
"""Builds the listener that tells an Envoy's gates their positions and sends their counters to the agent.

The positions are routes, so changing them drains nothing. Load reports come only every 5 s, so the counters
travel as log levels do (gtm.xds.gateway.log_control): a health check runs a Lua filter, which waits until the
agent wants the counters and then reads them from the admin interface.

A call to the agent has the node ID on its first line. A report continues with the version of the positions,
and then has one gauge on each line.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_components_pb2 import FilterConfig
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.extensions.filters.http.lua.v3.lua_pb2 import Lua
from envoy.extensions.filters.http.router.v3.router_pb2 import Router
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.xds.gates.gate import Gate, GatePosition
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, Resource, make_resource
from gtm.xds.resources.listener.http_limits import no_internal_addresses
from gtm.xds.resources.proto import ads_config_source, pack, proto_duration

SERVICE, METHOD = "gtm.gateway.v1.Gates", "Poll"
MAX_WAIT_S = 10.0
"""How long the agent may delay its reply."""
SEND_COUNTERS = b"send"

_NAME = "gtm-gates"
_LUA = "envoy.filters.http.lua"
_SCRIPT = r"""
function envoy_on_request(handle)
  local function setting(name) return handle:metadata():get(name) end
  local node, version, method = setting("node"), setting("version"), setting("method")
  if not node then return end
  local function post(cluster, path, body)
    local headers, reply = handle:httpCall(cluster, {
      [":method"] = "POST", [":path"] = path, [":authority"] = "gtm",
      ["content-type"] = "application/grpc", ["te"] = "trailers"}, body, 15000)
    return headers[":status"] == "200" and reply or ""
  end
  local function call_agent(text)
    local function byte(shift) return math.floor(#text / 2 ^ shift) % 256 end
    return post("gtm-agent", method, string.char(0, byte(24), byte(16), byte(8), byte(0)) .. text)
  end

  local reply = call_agent(node)
  if reply:sub(6) == "send" then
    local filter = "upstream_cx_active$%7C(gtm-gate%7C@00).*membership_healthy$"
    local gauges = post("gtm-admin", "/stats?type=Gauges&filter=" .. filter, "")
    call_agent(node .. "\n" .. version .. "\n" .. gauges)
  end
  handle:respond({[":status"] = reply == "" and "503" or "200"}, "")
end
"""


@dataclass(frozen=True, slots=True)
class GateCounters:
    """An Envoy's gauges by Envoy cluster, read after it had applied the positions of `version`."""

    version: str
    is_open: Mapping[str, bool]
    connections: Mapping[str, int]
    """Omits the clusters without a connection."""
    healthy_hosts: Mapping[str, int] = field(default_factory=dict)


def parse_gate_poll(message: bytes) -> tuple[str, GateCounters | None]:
    """Return the node ID of a call, and its counters if it has any. Raises ValueError if it is malformed."""
    node_id, *lines = message.decode().splitlines()
    if not lines:
        return node_id, None
    healthy_hosts, connections = {}, {}
    for line in lines[1:]:
        name, _, value = line.removeprefix("cluster.").rpartition(": ")
        cluster, _, gauge = name.rpartition(".")
        if gauge == "membership_healthy":
            healthy_hosts[cluster] = int(value)
        elif count := int(value):
            connections[cluster] = count
    is_open = {cluster: count > 0 for cluster, count in healthy_hosts.items()}
    return node_id, GateCounters(lines[0], is_open, connections, healthy_hosts)


def position_routes(positions: Mapping[Gate, GatePosition], node_id: str, version: str) -> Resource:
    """Build the routes that respond to the gates' health checks."""
    config = RouteConfiguration(name=_NAME)
    host = config.virtual_hosts.add(name=_NAME, domains=["*"])
    statuses = {"/": 500} | {gate.check_path: int(position) for gate, position in positions.items()}
    disabled = pack(FilterConfig(disabled=True))
    for path, status in statuses.items():
        route = host.routes.add()
        route.match.path, route.direct_response.status = path, status
        if path != "/":
            route.typed_per_filter_config[_LUA].CopyFrom(disabled)
    settings = {"node": node_id, "version": version, "method": f"/{SERVICE}/{METHOD}"}
    host.routes[0].metadata.filter_metadata[_LUA].update(settings)
    return make_resource(ROUTE, _NAME, config)


@lru_cache(maxsize=1 << 8)
def control_resources(control_socket: str) -> tuple[Resource, Resource]:
    """Build the listener, and the cluster whose health check runs its script."""
    manager = hcm_pb2.HttpConnectionManager(
        stat_prefix=_NAME,
        rds=hcm_pb2.Rds(route_config_name=_NAME, config_source=ads_config_source()),
        internal_address_config=no_internal_addresses(),
    )
    script = Lua()
    script.default_source_code.inline_string = _SCRIPT
    manager.http_filters.add(name=_LUA, typed_config=pack(script))
    manager.http_filters.add(name="envoy.filters.http.router", typed_config=pack(Router()))
    # An overloaded gateway must still close its gates.
    listener = Listener(
        name=_NAME, stat_prefix=_NAME, bypass_overload_manager=True, ignore_global_conn_limit=True
    )
    listener.address.pipe.path = control_socket
    listener.filter_chains.add().filters.add(
        name="envoy.filters.network.http_connection_manager", typed_config=pack(manager)
    )
    timer = Cluster(name=_NAME)
    timer.load_assignment.cluster_name = _NAME
    timer.load_assignment.endpoints.add().lb_endpoints.add().endpoint.address.CopyFrom(listener.address)
    check = timer.health_checks.add(
        interval=proto_duration(0.25),
        no_traffic_interval=proto_duration(0.25),
        no_traffic_healthy_interval=proto_duration(0.02),
        timeout=proto_duration(3 * MAX_WAIT_S),
    )
    check.healthy_threshold.value = check.unhealthy_threshold.value = 1
    check.http_health_check.path = "/"
    return make_resource(LISTENER, _NAME, listener), make_resource(CLUSTER, _NAME, timer)
