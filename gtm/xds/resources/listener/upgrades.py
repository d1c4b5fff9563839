# SPDX-License-Identifier: Apache-2.0
"""The HTTP upgrades that listeners allow. Envoy has no wildcard, so each protocol is listed.

A tunnel can carry further requests, which no filter sees. gtm.xds.resources.http_filters.policy_bypass
therefore rejects tunnels to services with policies.
"""

from functools import lru_cache

from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.xds.resource import LISTENER, Resource, make_resource
from gtm.xds.resources.listener.filter_inspection import connection_managers, is_protected_filter
from gtm.xds.resources.proto import pack

WEBSOCKET = "websocket"
TUNNELS = ("spdy/3.1", "tcp", "derp", "tailscale-control-protocol")
"""The protocols of Kubernetes (exec and port forwarding), Docker (attach) and Tailscale."""


def upgrade_configs(*, allow_tunnels: bool = True) -> list[hcm_pb2.HttpConnectionManager.UpgradeConfig]:
    protocols = (WEBSOCKET, *TUNNELS) if allow_tunnels else (WEBSOCKET,)
    return [hcm_pb2.HttpConnectionManager.UpgradeConfig(upgrade_type=protocol) for protocol in protocols]


@lru_cache(maxsize=1 << 8)
def defer_to_patches(original: Resource, patched: Resource) -> Resource:
    """Remove the default tunnels that would bypass a user's filter, or that an EnvoyFilter also lists.

    Envoy rejects a listener that lists a protocol twice.
    """
    if patched == original:
        return patched
    built = [manager for _, manager in connection_managers(listener_pb2.Listener.FromString(original.body))]
    own_filters = {http_filter.name for manager in built for http_filter in manager.http_filters}
    own_protocols = {config.upgrade_type for manager in built for config in manager.upgrade_configs}
    listener = listener_pb2.Listener.FromString(patched.body)
    for network_filter, manager in connection_managers(listener):
        has_user_filter = any(http_filter.name not in own_filters for http_filter in manager.http_filters)
        for tunnel in own_protocols.intersection(TUNNELS):
            listed = [config.upgrade_type.lower() for config in manager.upgrade_configs]
            if listed.count(tunnel) > 1 or (has_user_filter and tunnel in listed):
                del manager.upgrade_configs[listed.index(tunnel)]
        network_filter.typed_config.CopyFrom(pack(manager))
    return make_resource(LISTENER, patched.name, listener)


def restore_tunnels(reverted: hcm_pb2.HttpConnectionManager, accepted: hcm_pb2.HttpConnectionManager) -> None:
    """After a user's filters were reverted, allow the accepted tunnels, unless they bypass a newer filter."""
    known = {http_filter.name for http_filter in accepted.http_filters}
    has_new_filter = not all(
        http_filter.name in known or is_protected_filter(http_filter.name)
        for http_filter in reverted.http_filters
    )
    for index, config in enumerate(upgrade_configs()[1:], start=1):
        is_allowed = config in accepted.upgrade_configs and not has_new_filter
        listed = {other.upgrade_type.lower() for other in reverted.upgrade_configs}
        if is_allowed and config.upgrade_type not in listed:
            reverted.upgrade_configs.insert(index, config)
        elif not is_allowed and config in reverted.upgrade_configs:
            reverted.upgrade_configs.remove(config)
