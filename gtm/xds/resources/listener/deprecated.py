# SPDX-License-Identifier: Apache-2.0
"""Released functions that gtm itself no longer calls."""

from envoy.config.listener.v3 import listener_pb2

from gtm.xds.resource import LISTENER, Resource, make_resource
from gtm.xds.resources.listener.drain import without_drain_prefix


def reuse_chain_names(listener: Resource, held: Resource, *, drain_begins: bool) -> Resource:
    """Reuse the chain names of `held`, a gateway's current listener. Change them if `drain_begins`."""
    chains = listener_pb2.Listener.FromString(held.body).filter_chains
    current_names = {without_drain_prefix(chain.name): chain.name for chain in chains}
    message = listener_pb2.Listener.FromString(listener.body)
    for chain in message.filter_chains:
        base_name = without_drain_prefix(chain.name)
        if base_name in current_names and drain_begins:
            chain.name = f"drained {base_name}" if current_names[base_name] == base_name else base_name
        elif base_name in current_names:
            chain.name = current_names[base_name]
    is_unchanged = message == listener_pb2.Listener.FromString(listener.body)
    return listener if is_unchanged else make_resource(LISTENER, listener.name, message)
