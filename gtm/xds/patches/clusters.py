# SPDX-License-Identifier: Apache-2.0
"""Applies CLUSTER patches, which modify the Envoy clusters of services or add new ones."""

import re
from collections.abc import Iterable, Sequence
from functools import partial

from envoy.config.cluster.v3 import cluster_pb2

from gtm.xds.patches.apply import merge_patch_value, record_applied_patches, try_patch
from gtm.xds.patches.patch import Patch, PatchableService, PatchResults
from gtm.xds.patches.protected_fields import cluster_change_error
from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.names import ListenerName

ISTIO_NAME = re.compile(r"(outbound|inbound)_?\|(\d*)\|([^|]*)\|([A-Za-z0-9.-]*)")
"""Istio's cluster name format: direction, port, subset and host."""


def patch_cluster(
    resource: Resource, target_service: PatchableService, patches: Iterable[Patch], results: PatchResults
) -> Resource:
    matching = [patch for patch in patches if _matches_cluster(patch, resource.name, target_service)]
    if not matching:
        return resource
    message = before = cluster_pb2.Cluster.FromString(resource.body)
    applied = []
    location = f"EnvoyCluster {resource.name}"
    for patch in matching:
        if patch.operation == "REMOVE":
            reason = "a service's cluster cannot be removed; delete the GlobalService or the subset instead"
            results.record_rejected(patch, location, reason)
            continue
        change = partial(_merge, patch=patch)
        changed = try_patch(
            message,
            patch,
            location,
            results,
            apply_if_matching=change,
            check_change=partial(cluster_change_error, before),
        )
        if changed is not message:
            applied.append(patch)
        message = changed
    if message is before:
        return resource
    record_applied_patches(message.metadata, applied)
    return make_resource(CLUSTER, resource.name, message)


def _merge(cluster: cluster_pb2.Cluster, patch: Patch) -> str:
    # Protobuf drops a plain `false`, and `dns_refresh_rate` has no effect while `respect_dns_ttl` is true.
    raw_value = patch.config_patch.patch.value or {}
    if any(raw_value.get(name) is False for name in ("respect_dns_ttl", "respectDnsTtl")):
        cluster.respect_dns_ttl = False
    return merge_patch_value(cluster, patch)


def _matches_cluster(patch: Patch, envoy_cluster_name: str, target_service: PatchableService) -> bool:
    """Return whether a patch matches an Envoy cluster. Local clusters correspond to Istio's inbound ones."""
    if patch.apply_to != "CLUSTER" or patch.is_addition:
        return False
    is_inbound = names.is_local_cluster(envoy_cluster_name)
    listener_names = {ListenerName.INGRESS} if is_inbound else {ListenerName.EGRESS, ListenerName.PUBLIC}
    if not listener_names & patch.listeners or not patch.covers(target_service):
        return False
    match = patch.config_patch.match.cluster
    if match is None:
        return True
    if match.name:
        istio_name = ISTIO_NAME.fullmatch(match.name)
        if istio_name is None:
            return match.name == envoy_cluster_name
        direction, port, subset, host = istio_name.groups()
        return (
            (direction == "inbound") == is_inbound
            and port in {"", str(target_service.first_port)}
            and subset == names.subset_of(envoy_cluster_name)
            and (host in target_service.hosts or (is_inbound and not host))
        )
    return match.subset in {"", names.subset_of(envoy_cluster_name)} and match.port_number in {
        0,
        target_service.first_port,
    }


def added_clusters(
    patches: Sequence[Patch], taken_names: Iterable[str], results: PatchResults
) -> list[Resource]:
    """Build the Envoy clusters that patches add. Duplicate names and `taken_names` are rejected."""
    used_names = set(taken_names)
    resources = []
    for patch in patches:
        message = patch.value
        if not (patch.is_addition and isinstance(message, cluster_pb2.Cluster)):
            continue
        location = f"EnvoyCluster {message.name}"
        if reason := _added_cluster_error(message, used_names):
            results.record_rejected(patch, location, reason)
            continue
        used_names.add(message.name)
        cluster = cluster_pb2.Cluster()
        cluster.CopyFrom(message)
        record_applied_patches(cluster.metadata, [patch])
        resources.append(make_resource(CLUSTER, cluster.name, cluster))
        results.record_applied(patch)
    return resources


def _added_cluster_error(message: cluster_pb2.Cluster, used_names: set[str]) -> str:
    if message.name in used_names:
        return "a cluster with this name already exists"
    if "|" in message.name:
        return "names with | are reserved for the clusters that gtm generates; choose another name"
    is_eds = message.type == cluster_pb2.Cluster.EDS and not message.HasField("cluster_type")
    if is_eds or message.HasField("eds_cluster_config"):
        return (
            "gtm serves no EDS endpoints for added clusters; list them in the patch or use a DNS cluster type"
        )
    return ""
