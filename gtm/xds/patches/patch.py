# SPDX-License-Identifier: Apache-2.0
"""The model of an EnvoyFilter patch: its operation, the services that it selects, and its result.

Istio's patch contexts map to listeners: GATEWAY is the public listener, SIDECAR_OUTBOUND the egress listener
and SIDECAR_INBOUND the ingress listener.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from google.protobuf.message import Message

from gtm.model.document import GlobalService
from gtm.model.document.index import Index, IndexKeys
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.model.document.istio.envoy_filter import ConfigPatchPart, EnvoyFilter, FilterChainMatchPart
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.policy.index.gateway_sides import GATEWAY_KINDS, listener_for_labels
from gtm.xds.resources.http_filters.cors import CORS_FILTER
from gtm.xds.resources.http_filters.fault import FAULT_FILTER
from gtm.xds.resources.http_filters.local_ratelimit import LIMIT_FILTER
from gtm.xds.resources.names import ListenerName

ALL_LISTENERS = frozenset(ListenerName)
CONTEXTS: Mapping[str, frozenset[ListenerName]] = {
    "ANY": ALL_LISTENERS,
    "GATEWAY": frozenset({ListenerName.PUBLIC}),
    "SIDECAR_OUTBOUND": frozenset({ListenerName.EGRESS}),
    "SIDECAR_INBOUND": frozenset({ListenerName.INGRESS}),
    "WAYPOINT": frozenset(),
}
BUILT_IN_FILTERS = frozenset(
    {
        *(CORS_FILTER, FAULT_FILTER, LIMIT_FILTER, "envoy.filters.http.rbac"),
        *("envoy.filters.http.health_check", "envoy.filters.http.ip_tagging"),
        "envoy.filters.http.header_to_metadata",
    }
)
"""HTTP filters that gateways have without any patch."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PatchableService:
    """The matchable attributes of a service."""

    key: ServiceKey
    hosts: frozenset[str]
    first_port: int
    labels: Mapping[str, str] = field(default_factory=dict)
    extra_ports: frozenset[int] = frozenset()

    def for_port(self, service_port: int) -> PatchableService:
        return replace(self, first_port=service_port, extra_ports=frozenset())


def patchable_service_of(document: GlobalService) -> PatchableService:
    key = document.service
    kubernetes_hosts = (
        f"{key.name}.{key.namespace}{suffix}" for suffix in ("", ".svc", ".svc.cluster.local")
    )
    return PatchableService(
        key=key,
        hosts=frozenset({*document.inner_hosts, *document.spec.hosts, *kubernetes_hosts}),
        first_port=document.spec.ports[0].port,
        labels=document.labels,
        extra_ports=frozenset(port.port for port in document.spec.ports[1:]),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class PatchScope:
    """The targets of an EnvoyFilter. An empty namespace, or None for the service names, means all."""

    namespace: str = ""
    selector_labels: Mapping[str, str] = field(default_factory=dict)
    service_names: frozenset[str] | None = None
    listeners: frozenset[ListenerName] = ALL_LISTENERS

    @property
    def selects_all_services(self) -> bool:
        return not self.namespace and not self.selector_labels and self.service_names is None

    def covers(self, target_service: PatchableService) -> bool:
        return (
            self.namespace in {"", target_service.key.namespace}
            and (self.service_names is None or target_service.key.name in self.service_names)
            and all(target_service.labels.get(key) == value for key, value in self.selector_labels.items())
        )


def scope_of(document: EnvoyFilter) -> PatchScope:
    """Return an EnvoyFilter's scope. Istio's gateway labels select a listener; others select services."""
    spec = document.spec
    namespace = document.metadata.namespace or ""
    scope_namespace = "" if namespace == ROOT_NAMESPACE else namespace
    labels = dict(spec.workload_selector.labels) if spec.workload_selector is not None else {}
    listener_name = listener_for_labels(labels)
    if listener_name is not None:
        return PatchScope(namespace=scope_namespace, listeners=frozenset({ListenerName(listener_name)}))
    service_refs = [ref for ref in spec.target_refs if ref.kind not in GATEWAY_KINDS]
    if spec.target_refs and not service_refs:
        return PatchScope(namespace=scope_namespace, listeners=CONTEXTS["GATEWAY"])
    if service_refs:
        return PatchScope(namespace=namespace, service_names=frozenset(ref.name for ref in service_refs))
    return PatchScope(namespace=scope_namespace, selector_labels=labels)


@dataclass(frozen=True, slots=True, kw_only=True)
class Patch:
    """One entry of `configPatches`. `value` is its parsed Envoy message."""

    envoy_filter_key: DocumentKey
    content_hash: str
    index_in_document: int
    scope: PatchScope
    config_patch: ConfigPatchPart
    value: Message | None
    restricts_access: bool = False
    is_closing: bool = False
    """Whether it denies all callers in place of a rejected patch (`gtm.xds.patches.closing`)."""
    closes_connections: bool = False
    """Whether a closing patch for some services covers their TCP connections too."""

    @property
    def apply_to(self) -> str:
        return self.config_patch.apply_to

    @property
    def operation(self) -> str:
        return self.config_patch.patch.operation

    @property
    def chain_match(self) -> FilterChainMatchPart | None:
        listener = self.config_patch.match.listener
        return listener.filter_chain if listener is not None else None

    @property
    def is_merge(self) -> bool:
        """Whether the operation is MERGE or MERGE_AND_REPLACE_LIST."""
        return self.operation.startswith("MERGE")

    @property
    def listeners(self) -> frozenset[ListenerName]:
        context = self.config_patch.match.context
        if context == "GATEWAY" and self.scope.listeners != ALL_LISTENERS:
            return self.scope.listeners
        return CONTEXTS[context] & self.scope.listeners

    @property
    def selects_all_services(self) -> bool:
        """Whether the patch selects every service, which allows it to change shared resources."""
        chain = self.chain_match
        is_narrowed = self.port or (chain is not None and chain.sni)
        return self.scope.selects_all_services and not is_narrowed

    @property
    def port(self) -> int:
        """The service port that the patch selects, or 0 for any. Gateway and pod ports are ignored."""
        match = self.config_patch.match
        if match.context in {"GATEWAY", "SIDECAR_INBOUND"}:
            return 0
        chain = self.chain_match
        if chain is not None and chain.destination_port:
            return chain.destination_port
        port_match = match.listener or match.route_configuration
        return port_match.port_number if port_match is not None else 0

    @property
    def is_addition(self) -> bool:
        """Whether the operation is ADD or an insertion."""
        return self.operation == "ADD" or self.operation.startswith("INSERT_")

    @property
    def is_per_service(self) -> bool:
        """Whether the patch modifies per-service resources."""
        if self.apply_to == "HTTP_FILTER":
            return self.is_addition and self.filter_name != getattr(self.value, "name", "")
        return self.apply_to == "HTTP_ROUTE" or (
            self.apply_to in {"CLUSTER", "VIRTUAL_HOST"} and not self.is_addition
        )

    @property
    def is_scoped_filter(self) -> bool:
        """Whether the patch adds an HTTP filter for only some services."""
        return self.apply_to == "HTTP_FILTER" and self.is_addition and not self.selects_all_services

    @property
    def filter_name(self) -> str:
        """The name of the added HTTP filter. Scoped filters and built-in names get the EnvoyFilter as a
        suffix, because `typed_per_filter_config` applies to every filter with the same name.
        """
        name = str(getattr(self.value, "name", ""))
        suffixed_name = f"{name} {self.envoy_filter_key.namespace}/{self.envoy_filter_key.name}"
        return suffixed_name if self.is_scoped_filter or name in BUILT_IN_FILTERS else name

    @property
    def added_name(self) -> str:
        """The name in the patch's value, unless gateways have a filter of that name without any patch."""
        name = str((self.config_patch.patch.value or {}).get("name", ""))
        return (
            "" if name in BUILT_IN_FILTERS or name.endswith((".router", "http_connection_manager")) else name
        )

    @property
    def matched_name(self) -> str:
        """The name of the filter or route that the patch needs in order to apply, or ''."""
        config, chain = self.config_patch.match.route_configuration, self.chain_match
        if self.operation in {"ADD", "INSERT_FIRST", "REMOVE"}:
            return ""
        if config is not None and config.vhost is not None and config.vhost.route is not None:
            return config.vhost.route.name
        if chain is None or chain.filter is None:
            return ""
        return chain.filter.sub_filter.name if chain.filter.sub_filter else chain.filter.name

    @property
    def hosts(self) -> list[str]:
        """The host names that a service must have to match."""
        match = self.config_patch.match
        chain = self.chain_match
        host = match.route_configuration.vhost if match.route_configuration is not None else None
        host_names = [chain.sni if chain is not None else "", match.cluster.service if match.cluster else ""]
        if host is not None and not host.name.startswith("inbound|"):
            name, _, port = host.name.rpartition(":")
            host_names.append(name if port.isdigit() else host.name)
        return [name for name in host_names if name not in {"", "*"}]

    def covers(self, target_service: PatchableService) -> bool:
        target_names = {str(target_service.key), *target_service.hosts}
        ports = {0, target_service.first_port, *target_service.extra_ports}
        return (
            self.scope.covers(target_service) and self.port in ports and target_names.issuperset(self.hosts)
        )


def index_patches(patches: Iterable[Patch]) -> Index[PatchableService, Patch]:
    return Index(
        patches,
        alternative_key_sets=_required_index_keys,
        subject_keys=_target_index_keys,
        is_match=lambda target, patch: patch.covers(target),
    )


def _required_index_keys(patch: Patch) -> list[IndexKeys]:
    scope = patch.scope
    common_keys = (*patch.hosts, *scope.selector_labels.items(), patch.port, scope.namespace)
    return (
        [common_keys]
        if scope.service_names is None
        else [(name, *common_keys) for name in scope.service_names]
    )


def _target_index_keys(target_service: PatchableService) -> IndexKeys:
    names = ("", *target_service.key, str(target_service.key), *target_service.hosts)
    return *names, *target_service.labels.items(), 0, target_service.first_port, *target_service.extra_ports


PatchId = tuple[DocumentKey, int]
"""An EnvoyFilter and the index of one of its patches."""


@dataclass(slots=True)
class PatchResults:
    """Records which patches were applied, and where and why others were rejected."""

    applied_patch_ids: set[PatchId] = field(default_factory=set)
    rejection_reasons: dict[PatchId, str] = field(default_factory=dict)
    closed_patch_ids: set[PatchId] = field(default_factory=set)
    """The rejected patches whose callers are all denied."""

    def record_applied(self, patch: Patch) -> None:
        """Record that a patch was applied."""
        ids = self.closed_patch_ids if patch.is_closing else self.applied_patch_ids
        ids.add((patch.envoy_filter_key, patch.index_in_document))

    def record_rejected(self, patch: Patch, resource_description: str, reason: str) -> None:
        """Record that a patch was rejected. Only the first location and reason are kept."""
        self.rejection_reasons.setdefault(
            (patch.envoy_filter_key, patch.index_in_document),
            f"not applied to {resource_description}: {reason}",
        )

    def is_rejected(self, patch: Patch) -> bool:
        return (patch.envoy_filter_key, patch.index_in_document) in self.rejection_reasons

    def add(self, other: PatchResults) -> None:
        self.applied_patch_ids |= other.applied_patch_ids
        self.closed_patch_ids |= other.closed_patch_ids
        self.rejection_reasons = {**other.rejection_reasons, **self.rejection_reasons}
