# SPDX-License-Identifier: Apache-2.0
"""Finds and reverts scoped HTTP filters, which an EnvoyFilter adds to shared listeners for some services.

A scoped filter is disabled by default, and its name ends with the name of its EnvoyFilter. The caller decides
which EnvoyFilter to revert; the rest of the listener stays unchanged.
"""

from collections.abc import Collection, Sequence
from http import HTTPStatus

from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3.route_components_pb2 import FilterConfig, VirtualHost
from envoy.extensions.filters.http.fault.v3 import fault_pb2
from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import (
    HttpConnectionManager,
    HttpFilter,
)
from google.protobuf import any_pb2

from gtm.xds.resource import Resource
from gtm.xds.resources.listener.filter_inspection import connection_managers
from gtm.xds.resources.listener.tcp_proxy import GTM_FILTER_PREFIX
from gtm.xds.resources.proto import pack


def envoy_filters_in_listener(listener: Resource) -> set[str]:
    """Return the EnvoyFilters that have scoped filters in the listener."""
    managers = connection_managers(listener_pb2.Listener.FromString(listener.body))
    return {
        _owning_envoy_filter_key(http_filter)
        for _, manager in managers
        for http_filter in manager.http_filters
    } - {""}


def revert_scoped_filters(
    listener: listener_pb2.Listener, envoy_filter_key: str, last_acked: listener_pb2.Listener | None
) -> None:
    """Restore an EnvoyFilter's scoped filters from `last_acked`, or remove them if it had none.

    If `last_acked` is None, the previous filters are unknown. They may have enforced access control, so the
    affected services fail closed with a 503.
    """
    acked_managers = connection_managers(last_acked) if last_acked else ()
    acked_filters = next(
        filter(None, (_filters_added_by(manager, envoy_filter_key) for _, manager in acked_managers)), []
    )
    for network_filter, manager in connection_managers(listener):
        if last_acked:
            replacements = acked_filters
        else:
            added = _filters_added_by(manager, envoy_filter_key)
            replacements = [fail_closed_filter(http_filter.name) for http_filter in added]
        _replace_filters(manager, envoy_filter_key, replacements)
        network_filter.typed_config.CopyFrom(pack(manager))


def enable_scoped_filter(host: VirtualHost, filter_name: str) -> None:
    """Enable a scoped filter on a virtual host, unless the virtual host already configures it."""
    if filter_name not in host.typed_per_filter_config:
        host.typed_per_filter_config[filter_name].CopyFrom(pack(FilterConfig(config=any_pb2.Any())))


def envoy_filters_in_host(serialised_host: bytes) -> set[str]:
    """Return the EnvoyFilters whose scoped filters a serialised virtual host configures."""
    return set(
        map(_envoy_filter_in_name, VirtualHost.FromString(serialised_host).typed_per_filter_config)
    ) - {""}


def copy_enabled_filters(
    serialised_host: bytes, serialised_source_host: bytes, envoy_filter_keys: Collection[str]
) -> bytes:
    """Return the host with these EnvoyFilters' scoped filters enabled where the source host enables them.

    Their per-filter config is not copied from `serialised_source_host`, because it may have caused the NACK.
    """
    message = VirtualHost.FromString(serialised_host)
    filter_config = FilterConfig()
    for name, packed_config in VirtualHost.FromString(serialised_source_host).typed_per_filter_config.items():
        if _envoy_filter_in_name(name) in envoy_filter_keys and not (
            packed_config.Unpack(filter_config) and filter_config.disabled
        ):
            enable_scoped_filter(message, name)
    return bytes(message.SerializeToString(deterministic=True))


def _owning_envoy_filter_key(http_filter: HttpFilter) -> str:
    """Return the EnvoyFilter that added a scoped filter, or '' for any other filter."""
    return _envoy_filter_in_name(http_filter.name) if http_filter.disabled else ""


def _envoy_filter_in_name(http_filter_name: str) -> str:
    _, space, key = http_filter_name.rpartition(" ")
    return f"EnvoyFilter/{key}" if space and not http_filter_name.startswith(GTM_FILTER_PREFIX) else ""


def _filters_added_by(connection_manager: HttpConnectionManager, envoy_filter_key: str) -> list[HttpFilter]:
    return [
        http_filter
        for http_filter in connection_manager.http_filters
        if _owning_envoy_filter_key(http_filter) == envoy_filter_key
    ]


def _replace_filters(
    connection_manager: HttpConnectionManager, envoy_filter_key: str, replacements: Sequence[HttpFilter]
) -> None:
    """Replace an EnvoyFilter's filters in place. Any extra replacements go in the last position."""
    indexes = [
        index
        for index, http_filter in enumerate(connection_manager.http_filters)
        if _owning_envoy_filter_key(http_filter) == envoy_filter_key
    ]
    if not indexes:
        for replacement in replacements:
            connection_manager.http_filters.insert(
                len(connection_manager.http_filters) - 1, replacement
            )  # before the router
    for number, index in reversed(list(enumerate(indexes))):
        name = connection_manager.http_filters.pop(index).name
        end = None if index == indexes[-1] else number + 1
        for replacement in reversed(replacements[number:end]):
            connection_manager.http_filters.insert(index, replacement)
            connection_manager.http_filters[
                index
            ].name = name  # the current virtual hosts enable it by this name


def fail_closed_filter(filter_name: str) -> HttpFilter:
    fault = fault_pb2.HTTPFault()
    fault.abort.http_status = HTTPStatus.SERVICE_UNAVAILABLE
    fault.abort.percentage.numerator = 100
    return HttpFilter(name=filter_name, disabled=True, typed_config=pack(fault))
