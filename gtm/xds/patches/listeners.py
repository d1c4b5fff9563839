# SPDX-License-Identifier: Apache-2.0
"""Applies patches to listeners, filter chains and filters, and builds the listeners that patches add.

The order is Istio's: listener, listener filters, filter chains, network filters, HTTP filters. Filters are
merged after insertions, and new filter chains are added last.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from envoy.config.listener.v3 import listener_components_pb2, listener_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.model.security import ServiceSecurity
from gtm.model.telemetry import FleetTelemetry
from gtm.policy.envoy_filter.type_registry import canonical_filter_name
from gtm.xds.patches import footprints
from gtm.xds.patches.apply import merge_patch_value, record_applied_patches, try_patch
from gtm.xds.patches.filters import (
    apply_to_filter_list,
    matched_network_filter,
    merge_filter,
    patch_http_filters,
    write_filters,
)
from gtm.xds.patches.patch import Patch, PatchResults
from gtm.xds.patches.protected_fields import listener_change_error
from gtm.xds.patches.proto_merge import merge_any
from gtm.xds.resource import LISTENER, Resource, make_resource
from gtm.xds.resources.listener.listeners import (
    build_egress_listener,
    build_ingress_listener,
    build_public_listener,
)
from gtm.xds.resources.listener.tcp_proxy import GTM_FILTER_PREFIX
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.route.client_locality import TaggedClientLocalities

_CONNECTION_MANAGER = "envoy.filters.network.http_connection_manager"
_RAW_BUFFER = "envoy.transport_sockets.raw_buffer"
"""The implicit transport socket of a filter chain that sets none."""
_ISTIO_LISTENERS = {"virtualInbound": ListenerName.INGRESS, "virtualOutbound": ListenerName.EGRESS}
_ListenerPatchHandler = Callable[[listener_pb2.Listener, Patch], str | None]


def patch_listener(
    resource: Resource, patches: Iterable[Patch], results: PatchResults | None = None
) -> Resource:
    """Return the ingress, public or egress listener with its patches applied. Others are unchanged."""
    if resource.name not in set(ListenerName):
        return resource
    listener_name = ListenerName(resource.name)
    results = results or PatchResults()
    matching = [patch for patch in patches if _matches_listener(patch, listener_name)]
    if not matching:
        return resource
    message = before = listener_pb2.Listener.FromString(resource.body)
    location = f"listener {listener_name}"
    applied = []
    footprint_by_document: dict[str, set[str]] = {}
    for selects, step in _steps(listener_name):
        for patch in filter(selects, matching):
            if not patch.selects_all_services and not patch.is_scoped_filter:
                results.record_rejected(patch, location, _SHARED_LISTENER_ERROR)
                continue
            changed = try_patch(
                message,
                patch,
                location,
                results,
                apply_if_matching=partial(_apply_patch, step=step, patch=patch),
                check_change=partial(listener_change_error, before, listener_name=listener_name),
            )
            if changed is not message:
                applied.append(patch)
            if changed is not message and patch.selects_all_services:
                footprint_by_document.setdefault(str(patch.envoy_filter_key), set()).update(
                    footprints.diff_footprint(message, changed)
                )
            message = changed
    if message is before:
        return resource
    record_applied_patches(message.metadata, applied)
    for document, footprint in footprint_by_document.items():
        footprints.write_footprint(message, document, footprint)
    return make_resource(LISTENER, resource.name, message)


def patch_sample_listeners(
    patches: Sequence[Patch],
    jwt_policies: Sequence[ServiceSecurity],
    public_jwt_policies: Sequence[ServiceSecurity],
) -> dict[ListenerName, PatchResults]:
    """Return the results of the patches on the listeners that every cluster has."""
    results, telemetry = {}, FleetTelemetry()
    for resource in (
        build_egress_listener("cluster", jwt_policies, telemetry),
        build_public_listener("cluster", TaggedClientLocalities(), public_jwt_policies, telemetry),
        build_ingress_listener(
            "cluster", ["spiffe://domain/gateway"], jwt_policies, telemetry, accepts_plaintext=True
        ),
    ):
        results[ListenerName(resource.name)] = own = PatchResults()
        patch_listener(resource, patches, own)
    return results


_SHARED_LISTENER_ERROR = (
    "all services share this listener, so only an EnvoyFilter in istio-system that selects no "
    "service can change it; other EnvoyFilters can only add HTTP filters for the services that "
    "they select"
)


def _apply_patch(message: listener_pb2.Listener, step: _ListenerPatchHandler, patch: Patch) -> str | None:
    return step(message, patch)


def added_listeners(patches: Iterable[Patch], results: PatchResults) -> list[Resource]:
    """Build the listeners that patches add. Each must set its own address."""
    listeners: dict[str, Resource] = {}
    for patch in patches:
        message = patch.value
        if not (patch.is_addition and isinstance(message, listener_pb2.Listener)):
            continue
        location = f"listener {message.name}"
        if not patch.selects_all_services:
            reason = "only an EnvoyFilter in istio-system that selects no service can add a listener"
            results.record_rejected(patch, location, reason)
        elif message.name in listeners or message.name in set(ListenerName) or not message.name:
            results.record_rejected(patch, location, "the listener needs a unique name")
        elif not message.address.socket_address.port_value:
            results.record_rejected(patch, location, "the listener needs an address with a port")
        else:
            listener = listener_pb2.Listener()
            listener.CopyFrom(message)
            record_applied_patches(listener.metadata, [patch])
            listeners[listener.name] = make_resource(LISTENER, listener.name, listener)
            results.record_applied(patch)
    return list(listeners.values())


def _matches_listener(patch: Patch, listener_name: ListenerName) -> bool:
    match = patch.config_patch.match.listener
    name = match.name if match is not None else ""
    name_matches = (
        not name or name.startswith("0.0.0.0_") or _ISTIO_LISTENERS.get(name, name) == listener_name
    )
    if listener_name not in patch.listeners or not name_matches:
        return False
    if patch.apply_to == "FILTER_CHAIN" and patch.is_addition and listener_name is ListenerName.INGRESS:
        # A patch for several listeners skips the ingress listener, which allows no extra filter chain.
        return len(patch.listeners) == 1
    return True


def _steps(listener_name: ListenerName) -> list[tuple[Callable[[Patch], bool], _ListenerPatchHandler]]:
    """Return the (selector, handler) pairs in the order in which patches are applied."""

    def selector(apply_to: str, *, is_merge: bool) -> Callable[[Patch], bool]:
        return lambda patch: patch.apply_to == apply_to and patch.is_merge is is_merge

    return [
        (lambda patch: patch.apply_to == "LISTENER" and not patch.is_addition, _patch_listener_fields),
        (selector("LISTENER_FILTER", is_merge=False), _patch_listener_filters),
        (lambda patch: patch.apply_to == "FILTER_CHAIN" and not patch.is_addition, _patch_filter_chains),
        (selector("NETWORK_FILTER", is_merge=False), _patch_network_filters),
        (selector("NETWORK_FILTER", is_merge=True), _patch_network_filters),
        (
            selector("HTTP_FILTER", is_merge=False),
            partial(_patch_connection_managers, listener_name=listener_name),
        ),
        (
            selector("HTTP_FILTER", is_merge=True),
            partial(_patch_connection_managers, listener_name=listener_name),
        ),
        (lambda patch: patch.apply_to == "FILTER_CHAIN" and patch.is_addition, _add_chain),
    ]


def _patch_listener_fields(message: listener_pb2.Listener, patch: Patch) -> str | None:
    if patch.operation == "REMOVE":
        return "services depend on this listener, so it cannot be removed"
    return merge_patch_value(message, patch)


def _patch_listener_filters(message: listener_pb2.Listener, patch: Patch) -> str | None:
    match = patch.config_patch.match.listener
    name = match.listener_filter if match is not None else ""
    assert isinstance(patch.value, listener_components_pb2.ListenerFilter | None)
    filters, has_matched = apply_to_filter_list(
        list(message.listener_filters), patch, name, max_insertion_index=len(message.listener_filters)
    )
    return write_filters(message, "listener_filters", filters) if has_matched else None


def _matches_chain(chain: listener_components_pb2.FilterChain, patch: Patch) -> bool:
    """Return whether a patch matches a filter chain. SNI and ports select services (see `Patch.covers`)."""
    patch_match, chain_match = patch.chain_match, chain.filter_chain_match
    if patch_match is None:
        return True
    transport = "tls" if chain.HasField("transport_socket") else "raw_buffer"
    protocols = patch_match.application_protocols.split(",") if patch_match.application_protocols else []
    return (
        patch_match.name in {"", chain.name}
        and patch_match.transport_protocol in {"", chain_match.transport_protocol or transport}
        and patch_match.transport_socket in {"", chain.transport_socket.name or _RAW_BUFFER}
        and set(protocols) <= set(chain_match.application_protocols)
    )


def _patch_filter_chains(message: listener_pb2.Listener, patch: Patch) -> str | None:
    matching = [chain for chain in message.filter_chains if _matches_chain(chain, patch)]
    if not matching:
        return None
    if patch.operation == "REMOVE":
        return write_filters(
            message, "filter_chains", [chain for chain in message.filter_chains if chain not in matching]
        )
    for chain in matching:
        socket = getattr(patch.value, "transport_socket", None)
        if socket is not None and socket.name and socket.name == chain.transport_socket.name:
            if reason := merge_any(chain.transport_socket.typed_config, socket.typed_config):
                return reason
        elif reason := merge_patch_value(chain, patch):
            return reason
    return ""


def _add_chain(message: listener_pb2.Listener, patch: Patch) -> str:
    assert isinstance(patch.value, listener_components_pb2.FilterChain)
    message.filter_chains.append(patch.value)
    return ""


def _patch_network_filters(message: listener_pb2.Listener, patch: Patch) -> str | None:
    name = matched_network_filter(patch)
    has_matched = False
    for chain in message.filter_chains:
        if not _matches_chain(chain, patch):
            continue
        if patch.is_merge:
            for network_filter in chain.filters:
                if not name or canonical_filter_name(network_filter.name) == canonical_filter_name(name):
                    if reason := merge_filter(network_filter, patch):
                        return reason
                    has_matched = True
            continue
        filters, changed = apply_to_filter_list(
            list(chain.filters), patch, name, max_insertion_index=_last_insertion_index(chain)
        )
        if changed:
            write_filters(chain, "filters", filters)
            has_matched = True
    return "" if has_matched else None


def _last_insertion_index(chain: listener_components_pb2.FilterChain) -> int:
    """Return the last insertion index: before the terminal filter, and before gtm's own network filters."""
    last = max(len(chain.filters) - 1, 0)
    return next(
        (
            index
            for index, network_filter in enumerate(chain.filters)
            if network_filter.name.startswith(GTM_FILTER_PREFIX)
        ),
        last,
    )


def _patch_connection_managers(
    message: listener_pb2.Listener, patch: Patch, listener_name: ListenerName
) -> str | None:
    has_matched = False
    for chain in message.filter_chains:
        if not _matches_chain(chain, patch):
            continue
        for network_filter in chain.filters:
            manager = hcm_pb2.HttpConnectionManager()
            if canonical_filter_name(
                network_filter.name
            ) != _CONNECTION_MANAGER or not network_filter.typed_config.Unpack(manager):
                continue
            outcome = patch_http_filters(manager, patch, listener_name)
            if outcome:
                return outcome
            if outcome is not None:
                network_filter.typed_config.Pack(manager, deterministic=True)
                has_matched = True
    return "" if has_matched else None
