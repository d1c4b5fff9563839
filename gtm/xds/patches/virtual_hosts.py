# SPDX-License-Identifier: Apache-2.0
"""Applies VIRTUAL_HOST and HTTP_ROUTE patches to the virtual hosts of a service.

Also enables the scoped HTTP filters that select the service. These filters are disabled in the listener.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile

from envoy.config.route.v3 import route_components_pb2, route_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from google.protobuf.message import Message

from gtm.model.document.istio.envoy_filter import RouteMatchPart
from gtm.xds.patches.apply import merge_patch_value, record_applied_patches, try_patch
from gtm.xds.patches.closing import closing_patch
from gtm.xds.patches.patch import Patch, PatchableService, PatchResults
from gtm.xds.patches.protected_fields import (
    route_change_error,
    virtual_host_change_error,
)
from gtm.xds.patches.scoped_filters import enable_scoped_filter
from gtm.xds.resources.http_filters.policy_bypass import TUNNEL_ROUTE
from gtm.xds.resources.listener.filter_inspection import is_protected_filter
from gtm.xds.resources.multi_port import LOOP_GUARD_ROUTE
from gtm.xds.resources.names import SKIPPED_RULE_STATS, ListenerName
from gtm.xds.resources.route.virtual_hosts import VirtualHosts

_ACTIONS = {"ROUTE": "route", "REDIRECT": "redirect", "DIRECT_RESPONSE": "direct_response"}
_DEFAULT_ROUTE_NAMES = frozenset({"idempotent", "other", "local"})
"""The names of the default routes, which Istio calls `default`."""


def patch_virtual_hosts(
    hosts: VirtualHosts, target_service: PatchableService, patches: Sequence[Patch], results: PatchResults
) -> VirtualHosts:
    """Return a service's virtual hosts with the matching patches applied. A removed one becomes empty."""
    return replace(
        hosts,
        egress_route_config_fragment=_patch_virtual_host(
            hosts.egress_route_config_fragment, ListenerName.EGRESS, target_service, patches, results
        ),
        public_route_config_fragment=_patch_virtual_host(
            hosts.public_route_config_fragment, ListenerName.PUBLIC, target_service, patches, results
        ),
        ingress_route_config_fragment=_patch_virtual_host(
            hosts.ingress_route_config_fragment, ListenerName.INGRESS, target_service, patches, results
        ),
    )


def _patch_virtual_host(
    route_config_fragment: bytes,
    listener_name: ListenerName,
    target_service: PatchableService,
    patches: Sequence[Patch],
    results: PatchResults,
) -> bytes:
    filter_patches = [
        patch for patch in patches if patch.apply_to == "HTTP_FILTER" and listener_name in patch.listeners
    ]
    scoped = [patch for patch in filter_patches if patch.is_scoped_filter]
    matching = [
        _rename_per_filter_config(patch, filter_patches)
        for patch in patches
        if _matches_virtual_host(patch, listener_name, target_service)
    ]
    if not route_config_fragment or not (matching or scoped):
        return route_config_fragment
    host = before = route_pb2.RouteConfiguration.FromString(route_config_fragment).virtual_hosts[0]
    location = f"virtual host {host.name} ({listener_name})"
    applied: list[Patch] = []
    pending = deque(matching)
    while pending:
        patch = pending.popleft()
        if patch.operation == "REMOVE" and patch.apply_to == "VIRTUAL_HOST":
            if listener_name is not ListenerName.INGRESS:
                results.record_applied(patch)
                return b""
            reason = (
                "other clusters depend on this virtual host; use the GlobalService to choose which "
                "clusters export the service"
            )
            results.record_rejected(patch, location, reason)
            continue
        change = partial(_apply_to_routes if patch.apply_to == "HTTP_ROUTE" else _apply_to_host, patch=patch)
        own = PatchResults()
        check = partial(virtual_host_change_error, before)
        changed = try_patch(host, patch, location, own, apply_if_matching=change, check_change=check)
        results.add(own)
        if own.rejection_reasons and not patch.is_closing and (closing := closing_patch(patch)):
            pending.append(closing)
        if changed is not host:
            applied.append(patch)
        host = changed
    if host is before and not scoped:
        return route_config_fragment
    for patch in scoped:
        assert isinstance(patch.value, hcm_pb2.HttpFilter)
        if not patch.value.disabled:
            enable_scoped_filter(host, patch.filter_name)
    if applied:
        record_applied_patches(host.metadata, applied)
    patched_body: bytes = route_pb2.RouteConfiguration(virtual_hosts=[host]).SerializeToString(
        deterministic=True
    )
    return patched_body


def _rename_per_filter_config(patch: Patch, filter_patches: Sequence[Patch]) -> Patch:
    """Return the patch with its `typed_per_filter_config` keys changed to the added filters' actual names."""
    names: dict[str, list[str]] = {}
    for filter_patch in filter_patches:
        names.setdefault(str(getattr(filter_patch.value, "name", "")), []).append(filter_patch.filter_name)
    if patch.value is None or not names:
        return patch
    value = type(patch.value).FromString(patch.value.SerializeToString())
    for holder in _per_filter_config_holders(value):
        for name in names.keys() & set(holder.typed_per_filter_config):
            for actual_name in names[name]:
                holder.typed_per_filter_config[actual_name].CopyFrom(holder.typed_per_filter_config[name])
            del holder.typed_per_filter_config[name]
    return replace(patch, value=value)


def _per_filter_config_holders(
    host_or_route: Message,
) -> Iterator[
    route_components_pb2.VirtualHost
    | route_components_pb2.Route
    | route_components_pb2.WeightedCluster.ClusterWeight
]:
    """Yield each part of a virtual host or route that can have `typed_per_filter_config`."""
    if isinstance(host_or_route, route_components_pb2.Route):
        yield host_or_route
        yield from host_or_route.route.weighted_clusters.clusters
    elif isinstance(host_or_route, route_components_pb2.VirtualHost):
        yield host_or_route
        for route in host_or_route.routes:
            yield from _per_filter_config_holders(route)


def _matches_virtual_host(
    patch: Patch, listener_name: ListenerName, target_service: PatchableService
) -> bool:
    if patch.apply_to not in {"VIRTUAL_HOST", "HTTP_ROUTE"} or listener_name not in patch.listeners:
        return False
    if patch.apply_to == "VIRTUAL_HOST" and not (patch.is_merge or patch.operation in {"REMOVE", "REPLACE"}):
        return False
    match = patch.config_patch.match.route_configuration
    if not patch.covers(target_service) or (match and match.name in set(ListenerName) - {listener_name}):
        return False
    host = match.vhost if match is not None else None
    if host is None:
        return True
    direction_matches = listener_name is ListenerName.INGRESS or not host.name.startswith("inbound|")
    return direction_matches and host.domain_name in {"", *target_service.hosts}


def _apply_to_host(host: route_components_pb2.VirtualHost, patch: Patch) -> str | None:
    if patch.is_merge:
        return merge_patch_value(host, patch)
    before = route_components_pb2.VirtualHost()
    before.CopyFrom(host)
    assert isinstance(patch.value, route_components_pb2.VirtualHost)
    host.CopyFrom(patch.value)
    # The patch cannot replace the service's domains or access control settings.
    host.name = before.name
    host.domains[:] = before.domains
    host.virtual_clusters.extend(before.virtual_clusters)
    for field_name in ("request_headers_to_remove", "response_headers_to_remove"):
        getattr(host, field_name).extend(getattr(before, field_name))
    for name in before.typed_per_filter_config:
        if is_protected_filter(name):
            host.typed_per_filter_config[name].CopyFrom(before.typed_per_filter_config[name])
    for index in range(_first_insertion_index(before)):
        host.routes.insert(index, before.routes[index])
    return ""


def _first_insertion_index(host: route_components_pb2.VirtualHost) -> int:
    """Return the first index for added routes, which is after the routes that reject loops and bypasses."""
    protected = {LOOP_GUARD_ROUTE, TUNNEL_ROUTE}
    return len(list(takewhile(lambda route: route.name in protected, host.routes)))


def _apply_to_routes(host: route_components_pb2.VirtualHost, patch: Patch) -> str | None:
    min_index = _first_insertion_index(host)
    matches = [
        index for index in range(min_index, len(host.routes)) if _matches_route(host.routes[index], patch)
    ]
    if patch.is_merge:
        return _merge_routes(host, matches, patch)
    if patch.operation == "REMOVE":
        for index in reversed(matches):
            del host.routes[index]
        return "" if matches else None
    assert isinstance(patch.value, route_components_pb2.Route)
    has_route_match = _route_match(patch) is not None
    if has_route_match and not matches and patch.operation != "ADD":
        return None
    # A route that came between a counting copy and its original would take some of the original's requests.
    originals = [
        index for index in matches if host.routes[index].stat_prefix != SKIPPED_RULE_STATS
    ] or matches
    index_by_operation = {
        "INSERT_FIRST": min_index,
        "INSERT_BEFORE": matches[0] if has_route_match and matches else min_index,
        "INSERT_AFTER": originals[0] + 1 if has_route_match and matches else len(host.routes),
    }
    host.routes.insert(index_by_operation.get(patch.operation, len(host.routes)), patch.value)
    return ""


def _merge_routes(
    host: route_components_pb2.VirtualHost, route_indexes: Iterable[int], patch: Patch
) -> str | None:
    assert isinstance(patch.value, route_components_pb2.Route)
    action = patch.value.WhichOneof("action")
    has_merged = False
    for index in route_indexes:
        # Skip routes with another kind of action. For example, a redirect cannot also forward.
        if action not in {None, host.routes[index].WhichOneof("action")}:
            continue
        route = host.routes[index]
        before = route_components_pb2.Route()
        before.CopyFrom(route)
        if reason := merge_patch_value(route, patch) or route_change_error(before, route):
            return reason
        has_merged = True
    return "" if has_merged else None


def _route_match(patch: Patch) -> RouteMatchPart | None:
    match = patch.config_patch.match.route_configuration
    return match.vhost.route if match is not None and match.vhost is not None else None


def _matches_route(route: route_components_pb2.Route, patch: Patch) -> bool:
    route_match = _route_match(patch)
    if route_match is None:
        return True
    is_default_route = route_match.name == "default" and route.name.partition("/")[0] in _DEFAULT_ROUTE_NAMES
    # gtm prefixes a rule's name with the name of its resource, but Istio does not.
    route_names = (route.name, route.name.partition("/")[2])
    name_matches = (
        not route_match.name
        or is_default_route
        or any(f"{name}/".startswith(f"{route_match.name}/") for name in route_names)
    )
    return name_matches and (
        route_match.action == "ANY" or route.WhichOneof("action") == _ACTIONS[route_match.action]
    )
