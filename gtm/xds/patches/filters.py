# SPDX-License-Identifier: Apache-2.0
"""Inserts, merges, replaces and removes listener, network and HTTP filters.

Also maps the names of Istio's filters to their equivalents on a gateway.
"""

from collections.abc import Iterable
from typing import cast

from envoy.config.listener.v3 import listener_components_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from google.protobuf.message import Message

from gtm.policy.envoy_filter.type_registry import canonical_filter_name
from gtm.xds.patches.patch import Patch
from gtm.xds.patches.protected_fields import ROUTER, first_insertion_index
from gtm.xds.patches.proto_merge import merge_any
from gtm.xds.resources.http_filters.jwt_authn_rbac import ACCESS_FILTER, JWT_FILTER
from gtm.xds.resources.names import ListenerName

ISTIO_DEFAULT_FILTERS = frozenset(
    {
        *("envoy.filters.http.cors", "envoy.filters.http.fault", "envoy.filters.http.jwt_authn"),
        *("envoy.filters.http.grpc_stats", "istio.alpn", "istio.stats", "istio.metadata_exchange"),
    }
)
"""HTTP filters that every Istio proxy has. If a listener lacks one, the router is the insertion point."""

_GATEWAY_FILTER_NAMES = {"envoy.filters.http.rbac": ACCESS_FILTER, "envoy.filters.http.jwt_authn": JWT_FILTER}
"""The gateway's names for the filters that Istio's security resources configure."""


def apply_to_filter_list[
    NetworkOrListenerFilter: listener_components_pb2.Filter | listener_components_pb2.ListenerFilter
](
    filters: list[NetworkOrListenerFilter],
    patch: Patch,
    filter_name_to_match: str,
    *,
    max_insertion_index: int,
) -> tuple[list[NetworkOrListenerFilter], bool]:
    """Return the patched filters and whether the patch matched."""
    matches = [
        index
        for index, candidate in enumerate(filters)
        if filter_name_to_match
        and canonical_filter_name(candidate.name) == canonical_filter_name(filter_name_to_match)
    ]
    if not matches and (
        patch.operation in {"REMOVE", "REPLACE"} or (filter_name_to_match and patch.operation != "ADD")
    ):
        return filters, False
    if patch.operation == "REMOVE":
        return [candidate for index, candidate in enumerate(filters) if index not in matches], True
    value = cast("NetworkOrListenerFilter", patch.value)
    if patch.operation == "REPLACE":
        return [*filters[: matches[0]], value, *filters[matches[0] + 1 :]], True
    index_by_operation = {
        "INSERT_FIRST": 0,
        "INSERT_BEFORE": matches[0] if matches else 0,
        "INSERT_AFTER": matches[0] + 1 if matches else max_insertion_index,
    }
    index = min(index_by_operation.get(patch.operation, max_insertion_index), max_insertion_index)
    return [*filters[:index], value, *filters[index:]], True


def write_filters(message: Message, field_name: str, filters: Iterable[Message]) -> str:
    """Replace a repeated field's items with `filters`, which may be elements of that field."""
    copies = [type(item).FromString(item.SerializeToString()) for item in filters]
    message.ClearField(field_name)
    getattr(message, field_name).extend(copies)
    return ""


def merge_filter(destination: listener_components_pb2.Filter | hcm_pb2.HttpFilter, patch: Patch) -> str:
    value = patch.value
    assert isinstance(value, listener_components_pb2.Filter | hcm_pb2.HttpFilter)
    if value.name and not destination.name.startswith(
        f"{value.name} "
    ):  # keep a name that virtual hosts refer to
        destination.name = value.name
    return merge_any(destination.typed_config, value.typed_config)


def matched_network_filter(patch: Patch) -> str:
    """Return the name of the network filter that a patch matches, or '' for any."""
    chain = patch.chain_match
    return chain.filter.name if chain is not None and chain.filter is not None else ""


def patch_http_filters(
    connection_manager: hcm_pb2.HttpConnectionManager, patch: Patch, listener_name: ListenerName
) -> str | None:
    """Patch the HTTP filters. Return '' on success, None if nothing matches, or an error."""
    filter_match = patch.chain_match.filter if patch.chain_match is not None else None
    matched_name = (
        filter_match.sub_filter.name
        if filter_match is not None and filter_match.sub_filter is not None
        else ""
    )
    filters = list(connection_manager.http_filters)
    if patch.is_merge:
        matches = _find_filter_indexes(filters, patch, matched_name or getattr(patch.value, "name", ""))
        reasons = (merge_filter(connection_manager.http_filters[index], patch) for index in matches)
        return next((reason for reason in reasons if reason), "") if matches else None
    matches = _find_filter_indexes(filters, patch, matched_name)
    if patch.operation in {"REMOVE", "REPLACE"}:
        if not matches:
            return None
        assert isinstance(patch.value, hcm_pb2.HttpFilter | None)
        replacement = [patch.value] if patch.operation == "REPLACE" and patch.value is not None else []
        return write_filters(
            connection_manager,
            "http_filters",
            [*filters[: matches[0]], *replacement, *filters[matches[0] + 1 :]],
        )
    if not matches and canonical_filter_name(matched_name) in ISTIO_DEFAULT_FILTERS:
        matches = _find_filter_indexes(filters, patch, ROUTER)
    if matched_name and not matches and patch.operation not in {"ADD", "INSERT_FIRST"}:
        return None
    index = _insertion_index(
        filters, patch, matches, first_insertion_index(connection_manager, listener_name)
    )
    connection_manager.http_filters.insert(index, _filter_to_insert(patch))
    return ""


def _find_filter_indexes(
    filters: list[hcm_pb2.HttpFilter], patch: Patch, filter_name_to_match: str
) -> list[int]:
    """Return the indexes of the filters with an Istio or Envoy name, preferring the patch's own scope.
    Scoped filters of other namespaces never match."""
    name = canonical_filter_name(filter_name_to_match)
    gateway_name, namespace_prefix = (
        _GATEWAY_FILTER_NAMES.get(name, name),
        f"{name} {patch.envoy_filter_key.namespace}/",
    )
    names = [canonical_filter_name(http_filter.name) for http_filter in filters]
    added_by_patches = [
        index
        for index, filter_name in enumerate(names)
        if filter_name_to_match and filter_name.startswith(f"{name} ")
    ]
    scoped = [
        index
        for index in added_by_patches
        if filters[index].disabled and names[index].startswith(namespace_prefix)
    ]
    unscoped = [index for index in added_by_patches if not filters[index].disabled] or [
        index
        for index, filter_name in enumerate(names)
        if filter_name == gateway_name
        or (gateway_name in _GATEWAY_FILTER_NAMES.values() and filter_name.startswith(gateway_name))
    ]
    if patch.selects_all_services:
        return unscoped or scoped
    return scoped or unscoped


def _insertion_index(
    filters: list[hcm_pb2.HttpFilter], patch: Patch, matching_indexes: list[int], min_index: int
) -> int:
    """Return the insertion index, which is never below `min_index` or after the router."""
    router_index = next(
        (index for index, http_filter in enumerate(filters) if http_filter.name == ROUTER), len(filters)
    )
    preceding_filter = {"AUTHN": JWT_FILTER, "AUTHZ": ACCESS_FILTER}.get(
        patch.config_patch.patch.filter_class
    )
    match patch.operation:
        case "INSERT_FIRST":
            index = min_index
        case "INSERT_BEFORE":
            index = matching_indexes[0] if matching_indexes else min_index
        case "INSERT_AFTER":
            index = matching_indexes[-1] + 1 if matching_indexes else router_index
        case _ if preceding_filter is not None:
            index = max(
                [
                    i + 1
                    for i, http_filter in enumerate(filters)
                    if http_filter.name.startswith(preceding_filter)
                ],
                default=min_index,
            )
        case _:
            index = router_index
    return min(max(index, min_index), router_index)


def _filter_to_insert(patch: Patch) -> hcm_pb2.HttpFilter:
    """Build the filter to insert. A scoped filter is disabled until a virtual host enables it."""
    http_filter = hcm_pb2.HttpFilter()
    assert isinstance(patch.value, hcm_pb2.HttpFilter)
    http_filter.CopyFrom(patch.value)
    http_filter.name, http_filter.disabled = patch.filter_name, http_filter.disabled or patch.is_scoped_filter
    return http_filter
