# SPDX-License-Identifier: Apache-2.0
"""Decides from PeerAuthentications which service ports accept plaintext at the ingress listener. Pure.

These resources usually describe traffic within a cluster, while the ingress listener may face the internet.
Therefore only a PeerAuthentication with a selector and with gtm's annotation can allow plaintext.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

from gtm.model.document import AuthorizationPolicy, DestinationRule, GlobalService, PeerAuthentication
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE, index_rules_by_host
from gtm.model.document.istio.security import PLAINTEXT_INGRESS, PeerMtlsMode
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.authorization import by_target, selects_service

_PLAINTEXT_MODES = frozenset({"PERMISSIVE", "DISABLE"})


@dataclass(frozen=True, slots=True)
class EffectiveMtls:
    """The effective mTLS mode of a port, and the resource and field that set it."""

    mode: PeerMtlsMode
    document: PeerAuthentication
    field_path: str

    @property
    def is_permissive(self) -> bool:
        """Whether a resource that selects the service accepts callers without a certificate."""
        return self.mode in _PLAINTEXT_MODES and _has_selector(self.document)


def effective_mtls(
    service: GlobalService, port: int, peer_authentications: Sequence[PeerAuthentication]
) -> EffectiveMtls | None:
    """Return the effective mTLS mode of a service port, or None if no resource sets one.

    `peer_authentications` must be sorted oldest first. As in Istio, a resource with a selector overrides a
    namespace-wide one, which overrides a mesh-wide one. At each level only the oldest resource applies.
    """
    for document in _oldest_per_scope(service, peer_authentications):
        for path, mode in _port_modes(service, port, document):
            if mode != "UNSET":
                return EffectiveMtls(mode, document, path)
    return None


def plaintext_ports(
    service: GlobalService, peer_authentications: Sequence[PeerAuthentication]
) -> frozenset[int]:
    """Return the service ports on which the ingress listener accepts plaintext as well as mutual TLS."""
    permissive = permissive_ports(service, peer_authentications)
    return frozenset(port for port, document in permissive.items() if document.opens_ingress)


def may_have_plaintext_callers(
    service: GlobalService, peer_authentications: Sequence[PeerAuthentication]
) -> bool:
    """Return whether a permissive resource lacks the annotation, so that its author may expect callers."""
    permissive = permissive_ports(service, peer_authentications)
    return any(document.opens_ingress is None for document in permissive.values())


def permissive_ports(
    service: GlobalService, peer_authentications: Sequence[PeerAuthentication]
) -> dict[int, PeerAuthentication]:
    """Return the ports that an annotation can open to plaintext, each with the resource that needs it.

    Only HTTP ports qualify, because other plaintext traffic doesn't identify its service.
    """
    if not peer_authentications:
        return {}
    by_port = {
        port.port: effective_mtls(service, port.port, peer_authentications)
        for port in service.spec.ports
        if port.is_http
    }
    return {port: mtls.document for port, mtls in by_port.items() if mtls is not None and mtls.is_permissive}


def is_strict(service: GlobalService, port: int, peer_authentications: Sequence[PeerAuthentication]) -> bool:
    """Return whether a PeerAuthentication requires mutual TLS from a port's local callers too."""
    mtls = effective_mtls(service, port, peer_authentications)
    return mtls is not None and mtls.mode == "STRICT"


def _oldest_per_scope(
    service: GlobalService, peer_authentications: Sequence[PeerAuthentication]
) -> Iterator[PeerAuthentication]:
    """Yield the oldest resource at each level, most specific first."""
    in_namespace = [
        peer for peer in peer_authentications if peer.metadata.namespace == service.service.namespace
    ]
    mesh_wide = [peer for peer in peer_authentications if peer.metadata.namespace == ROOT_NAMESPACE]
    yield from islice(
        (peer for peer in in_namespace if _has_selector(peer) and selects_service(service, peer)), 1
    )
    for level in (in_namespace, mesh_wide):
        yield from islice((peer for peer in level if not _has_selector(peer)), 1)


def _port_modes(
    service: GlobalService, port: int, document: PeerAuthentication
) -> Iterator[tuple[str, PeerMtlsMode]]:
    """Yield a resource's modes for a port, most specific first. Port-level modes require a selector."""
    ports = document.spec.port_level_mtls if _has_selector(document) else {}
    if port in ports:
        yield _port_mode_path(port), ports[port].mode
    for unknown_port in _unknown_ports(service, ports):
        # In Istio these are endpoint ports. STRICT on an unknown port may mean this port, so apply it.
        if ports[unknown_port].mode == "STRICT":
            yield _port_mode_path(unknown_port), "STRICT"
    if document.spec.mtls is not None:
        yield "spec.mtls.mode", document.spec.mtls.mode


def _port_mode_path(port: int) -> str:
    return f"spec.portLevelMtls.{port}.mode"


def _unknown_ports(service: GlobalService, ports: Iterable[int]) -> list[int]:
    return sorted(set(ports) - {port.port for port in service.spec.ports})


def _has_selector(document: PeerAuthentication) -> bool:
    return document.spec.selector is not None and bool(document.spec.selector.match_labels)


def check_peer_authentications(
    services: Sequence[GlobalService],
    peer_authentications: Sequence[PeerAuthentication],
    policies: Sequence[AuthorizationPolicy],
) -> Iterator[Finding]:
    """Report PeerAuthentications that have no effect, and those that allow plaintext."""
    peer_index = by_target(peer_authentications)
    policy_index = by_target(policies)
    oldest = {
        peer.metadata.namespace: peer for peer in reversed(peer_authentications) if not _has_selector(peer)
    }
    for document, matched in peer_index.subjects_by_item(services):
        if not _has_selector(document):
            yield from _check_without_selector(document, oldest[document.metadata.namespace])
            continue
        namespace = document.metadata.namespace
        selected = [service for service in matched if service.service.namespace == namespace]
        if not selected:
            hint = "the selector matches the labels of GlobalServices in the same namespace"
            yield finding_on(Severity.WARNING, document, "spec.selector", "matches no GlobalService", hint)
        for service in selected:
            older = next(_oldest_per_scope(service, peer_index.of(service)))
            if older is not document:
                message = f"is ignored for {service.service}, because {older.key} is older"
                yield finding_on(Severity.WARNING, document, "spec.selector", message, "merge them into one")
                continue
            yield from _check_ports(document, service)
            yield from _check_plaintext(document, service, peer_index.of(service), policy_index.of(service))


def _check_without_selector(
    document: PeerAuthentication, oldest_in_namespace: PeerAuthentication
) -> Iterator[Finding]:
    namespace = document.metadata.namespace
    if oldest_in_namespace is not document:
        yield finding_on(
            Severity.WARNING,
            document,
            "spec",
            f"is ignored, because {oldest_in_namespace.key} is older",
            "merge them into one",
        )
        return
    selector_hint = "select services with spec.selector.matchLabels"
    if document.spec.port_level_mtls:
        yield finding_on(
            Severity.WARNING, document, "spec.portLevelMtls", "is ignored without a selector", selector_hint
        )
    mode = document.spec.mtls.mode if document.spec.mtls is not None else "UNSET"
    if mode in _PLAINTEXT_MODES:
        scope = "all services" if namespace == ROOT_NAMESPACE else f"all services in {namespace}"
        message = f"{mode} for {scope} applies only within clusters; traffic between clusters stays STRICT"
        hint = (
            f'to accept callers without mutual TLS, {selector_hint} and annotate {PLAINTEXT_INGRESS}: "true"'
        )
        yield finding_on(Severity.WARNING, document, "spec.mtls.mode", message, hint)


def _check_ports(document: PeerAuthentication, service: GlobalService) -> Iterator[Finding]:
    for port in _unknown_ports(service, document.spec.port_level_mtls):
        strict = document.spec.port_level_mtls[port].mode == "STRICT"
        effect = ", so all unlisted ports are STRICT" if strict else ""
        message = f"{service.service} has no port {port}{effect}"
        hint = "use the GlobalService's port number"
        yield finding_on(Severity.WARNING, document, f"spec.portLevelMtls.{port}", message, hint)


def _check_plaintext(
    document: PeerAuthentication,
    service: GlobalService,
    peer_authentications: Sequence[PeerAuthentication],
    policies: Sequence[AuthorizationPolicy],
) -> Iterator[Finding]:
    has_authorization = any(policy.action != "AUDIT" for policy in policies)
    for port in service.spec.ports:
        mtls = effective_mtls(service, port.port, peer_authentications)
        if mtls is None or mtls.document is not document or not mtls.is_permissive:
            continue
        target = f"{service.service} on port {port.port}"
        if not port.is_http:
            message = (
                f"{target} stays STRICT only between clusters; "
                "callers in every cluster can use their own gateways without a certificate"
            )
            yield finding_on(Severity.WARNING, document, mtls.field_path, message)
            continue
        if not document.opens_ingress:
            continue
        message = f"anyone who can reach an ingress listener can call {target} without a certificate"
        if mtls.mode == "DISABLE":
            message += "; gateways still use mutual TLS"
        hint = "restrict callers by ipBlocks or JWT in an AuthorizationPolicy"
        if has_authorization:
            hint = "if it is meant only for traffic within a cluster, remove the annotation"
        yield finding_on(Severity.WARNING, document, mtls.field_path, message, hint)


def check_strict_mtls_conflicts(
    services: Sequence[GlobalService],
    peer_authentications: Sequence[PeerAuthentication],
    rules: Sequence[DestinationRule],
    *,
    has_workload_identity: bool = False,
) -> Iterator[Finding]:
    """Report DestinationRules without mutual TLS for endpoints that a PeerAuthentication makes STRICT."""
    peer_index = by_target(peer_authentications)
    if not peer_authentications:
        return
    for rule, matched in index_rules_by_host(rules).subjects_by_item(services):
        tls = rule.spec.traffic_policy.tls
        if tls is None or tls.mode == "MUTUAL" or (has_workload_identity and tls.mode == "ISTIO_MUTUAL"):
            continue
        for service in matched:
            modes = [
                effective_mtls(service, port.port, peer_index.of(service)) for port in service.spec.ports
            ]
            strict = next((mtls.document.key for mtls in modes if mtls and mtls.mode == "STRICT"), None)
            if strict is not None:
                endpoints = f"endpoints of {service.service}"
                message = f"{strict} is STRICT, so {endpoints} may reject {tls.mode}"
                hint = "use ISTIO_MUTUAL with a WorkloadIdentity resource, or MUTUAL with certificate files"
                yield finding_on(Severity.WARNING, rule, "spec.trafficPolicy.tls.mode", message, hint)
