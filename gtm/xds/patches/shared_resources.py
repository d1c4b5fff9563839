# SPDX-License-Identifier: Apache-2.0
"""Applies patches to the listeners and route configurations that all services share, and adds resources.

Patches are validated once, against the listeners that every cluster has, and then applied for each cluster.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from envoy.config.route.v3 import route_components_pb2, route_pb2

from gtm.model.security import ServiceSecurity
from gtm.policy.incremental.memo import Memo
from gtm.xds.ir.service import Service
from gtm.xds.patches.apply import record_applied_patches
from gtm.xds.patches.clusters import added_clusters
from gtm.xds.patches.listeners import added_listeners, patch_listener, patch_sample_listeners
from gtm.xds.patches.parse import Patches
from gtm.xds.patches.patch import Patch, PatchResults
from gtm.xds.resource import ROUTE, Resource, resource_from_bytes
from gtm.xds.resources.http_filters import jwt_authn_rbac
from gtm.xds.resources.names import ListenerName

_PROTECTED_FIELDS = (
    "name",
    "vhds",
    "vhost_header",
    "ignore_port_in_host_matching",
    "validate_clusters",
    "virtual_hosts",
)
"""The route configuration fields that map requests to services. Patches cannot change them."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class SharedPatches:
    """The Envoy clusters and listeners that patches add, and their additions to each route configuration."""

    patches: Patches
    added_clusters: tuple[Resource, ...] = ()
    added_listeners: tuple[Resource, ...] = ()
    route_config_additions: dict[ListenerName, bytes]
    results: PatchResults

    def patched_listener(self, resource: Resource, memo: Memo) -> Resource:
        patches = self.patches.listener_patches
        return memo.call(resource.name, patch_listener, resource, patches) if patches else resource

    def patched_route_config(self, resource: Resource) -> Resource:
        """Return one cluster's patched route configuration. Concatenating serialised messages merges them."""
        added = self.route_config_additions.get(ListenerName(resource.name))
        return resource_from_bytes(ROUTE, resource.name, [*resource.parts, added]) if added else resource


def patch_shared_resources(
    patches: Patches,
    services: Sequence[Service],
    jwt_policies: Sequence[ServiceSecurity],
    public_jwt_policies: Sequence[ServiceSecurity],
    memo: Memo,
) -> SharedPatches:
    """Validate the patches to shared resources once.

    `jwt_policies` and `public_jwt_policies` are the policies with JWTs.
    """
    if not patches.ordered_patches:
        return SharedPatches(patches=patches, route_config_additions={}, results=PatchResults())
    adds_virtual_hosts = any(
        patch.apply_to == "VIRTUAL_HOST" and patch.is_addition for patch in patches.ordered_patches
    )
    taken_domains: set[str] = set()
    if adds_virtual_hosts:
        for service in services:
            taken_domains.update(service.hosts.domains, service.hosts.attached)
    results = PatchResults()
    sampled = memo.call(
        "", patch_sample_listeners, patches.listener_patches, jwt_policies, public_jwt_policies
    )
    for listener_results in sampled.values():
        results.add(listener_results)
    taken_names = {
        resource.name
        for resource in jwt_authn_rbac.build_jwks_clusters([*jwt_policies, *public_jwt_policies])
    }
    ranked = sorted(
        patches.ordered_patches, key=lambda patch: patches.name_precedence[patch.envoy_filter_key]
    )
    return SharedPatches(
        patches=patches,
        added_clusters=tuple(added_clusters(ranked, taken_names, results)),
        added_listeners=tuple(added_listeners(patches.ordered_patches, results)),
        route_config_additions={
            side: _route_config_additions(side, patches.ordered_patches, taken_domains, results)
            for side in ListenerName
        },
        results=results,
    )


def _route_config_additions(
    listener_name: ListenerName, patches: Iterable[Patch], taken_domains: set[str], results: PatchResults
) -> bytes:
    additions = route_pb2.RouteConfiguration()
    applied_patches = list[Patch]()
    used_domains = set(taken_domains)
    for patch in patches:
        match = patch.config_patch.match.route_configuration
        if (
            listener_name not in patch.listeners
            or patch.is_per_service
            or (match and match.name in set(ListenerName) - {listener_name})
        ):
            continue
        location, value = f"route configuration {listener_name}", patch.value
        if patch.apply_to == "ROUTE_CONFIGURATION" and isinstance(value, route_pb2.RouteConfiguration):
            reason = _route_config_merge_error(patch, value)
            if not reason:
                additions.MergeFrom(value)
        elif patch.apply_to == "VIRTUAL_HOST" and isinstance(value, route_components_pb2.VirtualHost):
            if listener_name is ListenerName.INGRESS and len(patch.listeners) > 1:
                continue  # other clusters request only services
            reason = _added_host_error(patch, value, listener_name, used_domains)
            if not reason:
                used_domains |= set(value.domains)
                additions.virtual_hosts.append(value)
                record_applied_patches(additions.virtual_hosts[-1].metadata, [patch])
        else:
            continue
        if reason:
            results.record_rejected(patch, location, reason)
        else:
            results.record_applied(patch)
            applied_patches.append(patch)
    if applied_patches:
        record_applied_patches(additions.metadata, applied_patches)
    body: bytes = additions.SerializeToString(deterministic=True)
    return body


def _route_config_merge_error(patch: Patch, patch_value: route_pb2.RouteConfiguration) -> str:
    if not patch.selects_all_services:
        return "all services share this route configuration; use a VIRTUAL_HOST patch instead"
    changed = [field.name for field, _ in patch_value.ListFields() if field.name in _PROTECTED_FIELDS]
    if changed:
        return f"changes {changed[0]}, which gateways need to map requests to services"
    if patch.operation == "MERGE_AND_REPLACE_LIST" and patch_value.ListFields():
        return "would remove headers reserved for gateways; use MERGE instead"
    return ""


def _added_host_error(
    patch: Patch,
    patch_value: route_components_pb2.VirtualHost,
    listener_name: ListenerName,
    taken_domains: set[str],
) -> str:
    if not patch.selects_all_services:
        return (
            "only an EnvoyFilter in istio-system that selects no service can add a virtual host; add "
            "the hosts to a GlobalService instead"
        )
    if listener_name is ListenerName.INGRESS:
        return "the ingress listener serves only services, so it accepts no added virtual host"
    if "/" in patch_value.name or not patch_value.name:
        return "the virtual host needs a name without a slash; names with a slash are reserved for services"
    taken = sorted(taken_domains & set(patch_value.domains))
    return f"{taken[0]} already belongs to a service or to another patch" if taken else ""
