# SPDX-License-Identifier: Apache-2.0
"""Makes the listeners of a drained cluster close their connections while they keep serving.

Renaming a filter chain makes Envoy drain it: Envoy sends `connection: close` or GOAWAY, and closes the
remaining connections, including WebSockets, after `--drain-time-s`. New connections get a short lifetime.
Names depend only on the stored drain, so an agent restart changes nothing. When the drain ends, the chains
get their names back, which drains the connections that were opened in the meantime.
"""

from functools import lru_cache

from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.xds.resource import LISTENER, Resource, make_resource
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.proto import pack, proto_duration

CONNECTION_S = 30.0
"""How long a connection opened during a drain lasts before Envoy asks the client to close it."""
STREAM_S = 600.0
"""The longest stream on such a connection. It equals Envoy's default drain time."""
_DRAIN_PREFIX = "drained"
"""The name prefix of a drained listener's filter chains."""


def drained_listener(listener: Resource) -> Resource:
    """Return the listener with renamed filter chains and limited connection lifetimes.

    The egress listener gets no limit, because other clusters serve its callers during the drain.
    """
    message = listener_pb2.Listener.FromString(listener.body)
    for chain in message.filter_chains:
        chain.name = _with_drain_prefix(chain.name)
        manager = hcm_pb2.HttpConnectionManager()
        if listener.name != ListenerName.EGRESS and chain.filters[-1].typed_config.Unpack(manager):
            manager.common_http_protocol_options.max_connection_duration.CopyFrom(
                proto_duration(CONNECTION_S)
            )
            manager.common_http_protocol_options.max_stream_duration.CopyFrom(proto_duration(STREAM_S))
            chain.filters[-1].typed_config.CopyFrom(pack(manager))
    return make_resource(LISTENER, listener.name, message)


def _with_drain_prefix(chain_name: str) -> str:
    return f"{_DRAIN_PREFIX} {chain_name}"


def without_drain_prefix(chain_name: str) -> str:
    return chain_name.removeprefix(_with_drain_prefix(""))


@lru_cache(maxsize=1 << 10)
def has_drain_chain_prefix(listener: Resource) -> bool:
    chains = listener_pb2.Listener.FromString(listener.body).filter_chains
    return any(chain.name.startswith(_DRAIN_PREFIX) for chain in chains)
