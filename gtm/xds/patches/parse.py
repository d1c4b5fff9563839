# SPDX-License-Identifier: Apache-2.0
"""Parses EnvoyFilters into an ordered list of patches, and reports the patches that had no effect.

Also translates Istio's cluster names and inlines EXTENSION_CONFIG patches into their HTTP filters.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import NamedTuple, cast

from envoy.config.core.v3 import extension_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from pydantic import JsonValue

from gtm.model.document import EnvoyFilter
from gtm.model.document.index import Index
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.model.document.istio.envoy_filter import ConfigPatchPart
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.world import World
from gtm.policy.envoy_filter.validate import parse_patch_value, patch_has_effect, restricts_access
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.by_kind import DocumentsByKind
from gtm.xds.patches.closing import closing_patch
from gtm.xds.patches.clusters import ISTIO_NAME
from gtm.xds.patches.listeners import patch_sample_listeners
from gtm.xds.patches.patch import (
    Patch,
    PatchableService,
    PatchId,
    PatchResults,
    index_patches,
    patchable_service_of,
    scope_of,
)
from gtm.xds.patches.positions import restrictions_without_position
from gtm.xds.patches.protected_fields import patch_value_error
from gtm.xds.resources import names
from gtm.xds.service_policies import services_of

IsOutsideRootNamespaceAndAgeRank = tuple[bool, int]
"""A sort key for EnvoyFilters: those of the root namespace first, then the oldest."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Patches:
    """All parsed patches, in the order in which they are applied."""

    ordered_patches: tuple[Patch, ...] = ()
    targets_by_service: Mapping[ServiceKey, PatchableService] = field(default_factory=dict)
    by_service: Mapping[ServiceKey, tuple[Patch, ...]] = field(default_factory=dict)
    """The patches that modify each service's own resources."""
    name_precedence: Mapping[DocumentKey, IsOutsideRootNamespaceAndAgeRank] = field(default_factory=dict)
    """Decides which EnvoyFilter gets a name that several use. The lowest value wins."""
    listener_patches: tuple[Patch, ...] = ()
    """The patches that modify the shared listeners."""
    results: PatchResults = field(default_factory=PatchResults)

    @property
    def route_patches(self) -> list[Patch]:
        """The patches that add or modify routes and virtual hosts."""
        return [patch for patch in self.ordered_patches if patch.apply_to in {"HTTP_ROUTE", "VIRTUAL_HOST"}]

    def of(self, service: ServiceKey) -> tuple[Patch, ...]:
        """Return the patches that modify a service's own resources."""
        return self.by_service.get(service, ())


NO_PATCHES = Patches()
_CLOSED = "The patch may restrict access, so gateways deny every caller that it would check"
_LISTENER_PATCH_TYPES = frozenset(
    {"LISTENER", "LISTENER_FILTER", "FILTER_CHAIN", "NETWORK_FILTER", "HTTP_FILTER"}
)


def read_patches(world: World, memo: Memo) -> Patches:
    """Parse all EnvoyFilters. The order is lowest priority first, then istio-system, then age, then name."""
    if not world.documents_of(EnvoyFilter):
        return NO_PATCHES
    documents = DocumentsByKind(world, memo)
    services = services_of(documents, memo)
    targets = memo.map_items(patchable_service_of, services)
    named_hosts = frozenset().union(
        *memo.map_items(_hosts_in_cluster_names, documents.by_age(EnvoyFilter)).values()
    )
    # If several services have the same host, the oldest wins.
    keys = reversed(list(services)) if named_hosts else ()
    hosts = {host: targets[key] for key in keys for host in targets[key].hosts & named_hosts}
    parsed = memo.call_nested(_read_envoy_filters, documents.of(EnvoyFilter), hosts)
    matching = memo.map_items(
        _matching_patches, targets, memo.call("", index_patches, parsed.ordered_patches)
    )
    matched_ids = frozenset().union(*memo.map_items(_scoped_patch_ids, matching).values())
    return replace(
        parsed,
        targets_by_service=targets,
        by_service=memo.map_items(_per_service_patches, matching),
        listener_patches=memo.call("", _listener_patches, parsed.ordered_patches, matched_ids),
    )


def _hosts_in_cluster_names(document: EnvoyFilter) -> frozenset[str]:
    return frozenset(match[4] for match in ISTIO_NAME.finditer(document.spec.model_dump_json()))


def _matching_patches(
    target_service: PatchableService, patches_by_target: Index[PatchableService, Patch]
) -> tuple[Patch, ...] | None:
    return patches_by_target.of(target_service) or None


def _per_service_patches(patches_matching_service: tuple[Patch, ...]) -> tuple[Patch, ...] | None:
    return tuple(patch for patch in patches_matching_service if patch.is_per_service) or None


def _scoped_patch_ids(patches_matching_service: tuple[Patch, ...]) -> frozenset[PatchId] | None:
    return (
        frozenset(
            (patch.envoy_filter_key, patch.index_in_document)
            for patch in patches_matching_service
            if not patch.selects_all_services
        )
        or None
    )


def _listener_patches(
    ordered_patches: Iterable[Patch], ids_matching_a_service: frozenset[PatchId]
) -> tuple[Patch, ...]:
    candidates = (patch for patch in ordered_patches if patch.apply_to in _LISTENER_PATCH_TYPES)
    return tuple(
        patch
        for patch in candidates
        if patch.selects_all_services
        or (patch.envoy_filter_key, patch.index_in_document) in ids_matching_a_service
    )


def _read_envoy_filters(
    memo: Memo,
    envoy_filters_oldest_first: Sequence[EnvoyFilter],
    targets_by_host: Mapping[str, PatchableService],
) -> Patches:
    """Parse and order the patches, without matching them to services."""
    ranks = {
        document.key: (document.key.namespace != ROOT_NAMESPACE, age)
        for age, document in enumerate(envoy_filters_oldest_first)
    }
    ordered = sorted(
        envoy_filters_oldest_first, key=lambda document: (document.spec.priority, ranks[document.key])
    )
    results = PatchResults()
    parsed = [
        patch
        for document in ordered
        for patch in _read_envoy_filter(document, targets_by_host, results, memo)
    ]
    inlined = list(_inline_extension_configs(parsed, results))
    _reject_unplaced_restrictions(inlined, results)
    on_listeners = list(_rejected_by_listeners([each for each in inlined if not results.is_rejected(each)]))
    _reject_dependents(inlined, on_listeners, results)
    valid = [patch for patch in inlined if not results.is_rejected(patch)]
    rejected = [*filter(results.is_rejected, inlined), *on_listeners]
    # Closing patches come last, so that no other patch can bypass them.
    closing = filter(None, map(closing_patch, rejected))
    return Patches(ordered_patches=(*valid, *closing), name_precedence=ranks, results=results)


def _reject_unplaced_restrictions(patches: Sequence[Patch], results: PatchResults) -> None:
    """Another position would be unsafe, because the missing filter may have set what this one checks."""
    valid = [patch for patch in patches if not results.is_rejected(patch)]
    for patch in restrictions_without_position(valid):
        reason = f"it matches {patch.matched_name}, but no valid patch adds that filter"
        results.record_rejected(patch, "all gateways", reason)


def _reject_dependents(
    patches: Sequence[Patch], on_listeners: Sequence[Patch], results: PatchResults
) -> None:
    """Reject the patches that are placed next to a rejected addition, because they would match nothing."""
    unplaced = {(patch.envoy_filter_key, patch.index_in_document) for patch in on_listeners}
    additions = [patch for patch in patches if patch.is_addition and patch.added_name]
    for _ in patches:
        missing, present = set[tuple[str, str]](), set[tuple[str, str]]()
        for patch in additions:
            is_missing = (
                results.is_rejected(patch) or (patch.envoy_filter_key, patch.index_in_document) in unplaced
            )
            (missing if is_missing else present).add((patch.apply_to, patch.added_name))
        missing -= present
        dependents = [
            patch
            for patch in (patches if missing else ())
            if (patch.apply_to, patch.matched_name) in missing and not results.is_rejected(patch)
        ]
        if not dependents:
            return
        for patch in dependents:
            reason = f"it matches {patch.matched_name}, whose own patch is rejected"
            results.record_rejected(patch, "all gateways", reason)


def _rejected_by_listeners(patches: Sequence[Patch]) -> Iterator[Patch]:
    """Yield each patch that a shared listener rejects, narrowed to that listener."""
    candidates = [patch for patch in patches if patch.apply_to in _LISTENER_PATCH_TYPES]
    if not any(patch.restricts_access for patch in candidates):
        return  # nothing would close
    for name, results in patch_sample_listeners(candidates, (), ()).items():
        for patch in filter(results.is_rejected, candidates):
            yield replace(patch, scope=replace(patch.scope, listeners=frozenset({name})))


def _read_envoy_filter(
    document: EnvoyFilter, targets_by_host: Mapping[str, PatchableService], results: PatchResults, memo: Memo
) -> Iterator[Patch]:
    for index, raw_config in enumerate(document.spec.config_patches):
        missing_host_errors: list[str] = []
        config = _translate_cluster_names(raw_config, targets_by_host, missing_host_errors)
        patch, reason = memo.call(
            (document.key, index), _parse_patch, document, index, config, missing_host_errors
        )
        if reason:
            results.record_rejected(patch, "all gateways", reason)
        if patch_has_effect(config):
            yield patch


def _parse_patch(
    document: EnvoyFilter, patch_index: int, config_patch: ConfigPatchPart, missing_host_errors: Sequence[str]
) -> tuple[Patch, str]:
    """Return the parsed patch and the reason for rejecting it, or ''."""
    content_hash = blake2b(
        document.spec.config_patches[patch_index].model_dump_json().encode(), digest_size=8
    ).hexdigest()
    scope = scope_of(document)
    value, errors = parse_patch_value(config_patch)
    patch = Patch(
        envoy_filter_key=document.key,
        content_hash=content_hash,
        index_in_document=patch_index,
        scope=scope,
        config_patch=config_patch,
        value=value,
        restricts_access=restricts_access(config_patch),
    )
    reasons = [*map(str, errors), *missing_host_errors]
    if reasons:
        return patch, reasons[0]
    return patch, patch_value_error(value) if value is not None else ""


def _translate_cluster_names(
    config_patch: ConfigPatchPart,
    targets_by_host: Mapping[str, PatchableService],
    missing_host_errors: list[str],
) -> ConfigPatchPart:
    """Replace Istio cluster names such as `outbound|80||web.shop.svc.cluster.local` with gtm's names."""

    def translate_name(match: re.Match[str]) -> str:
        _, port, subset, host = match.groups()
        if host in targets_by_host:
            extra_port = int(port or 0) if int(port or 0) in targets_by_host[host].extra_ports else 0
            return names.egress_cluster(targets_by_host[host].key, subset, extra_port)
        missing_host_errors.append(f"routes to {match[0]}, but there is no GlobalService {host}")
        return match[0]

    def walk(value: JsonValue) -> JsonValue:
        if isinstance(value, str):
            return ISTIO_NAME.sub(translate_name, value) if "bound" in value else value
        if isinstance(value, list):
            return [walk(item) for item in value]
        return {key: walk(item) for key, item in value.items()} if isinstance(value, dict) else value

    if config_patch.patch.value is None:
        return config_patch
    value = cast("dict[str, JsonValue]", walk(config_patch.patch.value))
    if value == config_patch.patch.value:
        return config_patch
    return config_patch.model_copy(update={"patch": config_patch.patch.model_copy(update={"value": value})})


def _inline_extension_configs(patches: Sequence[Patch], results: PatchResults) -> Iterator[Patch]:
    """Replace `config_discovery` in HTTP filters with the config of the matching EXTENSION_CONFIG patch.

    Rejected patches are yielded too.
    """
    extension_patches: dict[str, Patch] = {}
    for patch in patches:
        if isinstance(patch.value, extension_pb2.TypedExtensionConfig) and not results.is_rejected(patch):
            extension_patches.setdefault(patch.value.name, patch)
    for patch in patches:
        if patch.apply_to == "EXTENSION_CONFIG":
            continue
        if not isinstance(patch.value, hcm_pb2.HttpFilter) or not patch.value.HasField("config_discovery"):
            yield patch
            continue
        source = extension_patches.get(patch.value.name)
        if source is None or source.envoy_filter_key.namespace not in {
            ROOT_NAMESPACE,
            patch.envoy_filter_key.namespace,
        }:
            reason = (
                f"no extension config is named {patch.value.name}; set typed_config or add an "
                "EXTENSION_CONFIG patch"
            )
            results.record_rejected(patch, "all gateways", reason)
            yield patch
            continue
        results.record_applied(source)
        assert isinstance(source.value, extension_pb2.TypedExtensionConfig)
        value = hcm_pb2.HttpFilter(name=patch.value.name, disabled=patch.value.disabled)
        value.typed_config.CopyFrom(source.value.typed_config)
        content_hash = patch.content_hash + source.content_hash
        yield replace(patch, value=value, content_hash=content_hash, restricts_access=source.restricts_access)


class PatchProblem(NamedTuple):
    """A patch that was rejected somewhere or that matched nothing, with the reason."""

    envoy_filter_key: DocumentKey
    patch_index: int
    message: str
    is_rejected: bool
    fails_requests: bool = False

    @property
    def path(self) -> str:
        """The patch's field path in its EnvoyFilter."""
        return f"spec.configPatches[{self.patch_index}]"

    def __str__(self) -> str:
        return f"{self.envoy_filter_key}: {self.path}: {self.message}"


def patch_problems(patches: Patches, results: Iterable[PatchResults]) -> tuple[PatchProblem, ...]:
    """Return the rejected and unmatched patches, sorted."""
    if patches is NO_PATCHES:
        return ()
    combined = PatchResults()
    for result in (patches.results, *results):
        if result.applied_patch_ids or result.rejection_reasons or result.closed_patch_ids:
            combined.add(result)
    unmatched_message = "changes nothing: it matches no gateway configuration, or no service in its namespace"
    patch_ids = [(patch.envoy_filter_key, patch.index_in_document) for patch in patches.ordered_patches]
    unmatched = [
        patch_id
        for patch_id in patch_ids
        if patch_id not in combined.applied_patch_ids and patch_id not in combined.rejection_reasons
    ]
    rejected = [
        PatchProblem(*patch_id, f"{reason}. {_CLOSED}", is_rejected=True, fails_requests=True)
        if patch_id in combined.closed_patch_ids
        else PatchProblem(*patch_id, reason, is_rejected=True)
        for patch_id, reason in combined.rejection_reasons.items()
    ]
    return tuple(
        sorted(
            [
                *rejected,
                *(PatchProblem(*patch_id, unmatched_message, is_rejected=False) for patch_id in unmatched),
            ]
        )
    )
