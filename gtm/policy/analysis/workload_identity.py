# SPDX-License-Identifier: Apache-2.0
"""Finds the policies that need the caller's identity, and checks WorkloadIdentity resources. Pure."""

from collections.abc import Collection, Iterator, Sequence

from gtm.model.document import (
    AuthorizationPolicy,
    Document,
    GlobalService,
    PeerAuthentication,
    WorkloadIdentity,
)
from gtm.model.syntax.humanize import join_names
from gtm.model.workload_identity import needs_workload_identity
from gtm.model.world import World
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.authorization import by_target, security_of
from gtm.policy.translate.authorization_tcp import connection_security
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.peer_authentication import effective_mtls

_MAX_LISTED = 5
_ENFORCE_HINT = "issue workload certificates, then set enforce: true in a WorkloadIdentity resource"


def _identity_policies(
    services: Sequence[GlobalService],
    policies: Sequence[AuthorizationPolicy],
    peer_authentications: Sequence[PeerAuthentication],
) -> Iterator[Document]:
    """Yield each policy once for every port on which it needs the caller's identity.

    `peer_authentications` must be sorted oldest first.
    """
    policy_index = by_target(policies)
    peer_index = by_target(peer_authentications)
    for service in services:
        selected = policy_index.of(service)
        peer_policies = peer_index.of(service)
        if not selected and not peer_policies:
            continue
        for single_port in service.by_port():
            port = single_port.spec.ports[0]
            for policy in selected:
                security = (
                    security_of(single_port, [policy], ())
                    if port.is_http
                    else connection_security(single_port, [policy])
                )
                if needs_workload_identity(security):
                    yield policy
            mtls = effective_mtls(service, port.port, peer_policies)
            if mtls and mtls.mode == "STRICT":
                yield mtls.document


def unenforced_policy_alerts(world: World) -> list[str]:
    """Return an alert if local callers pass a policy that needs their identity.

    Without a WorkloadIdentity, only STRICT is not enforced.
    """
    settings = world.workload_identity()
    if settings is not None and settings.spec.enforce:
        return []
    documents = world.documents_of(AuthorizationPolicy, PeerAuthentication)
    if not documents:
        return []
    ordered = [documents[key] for key in sorted(documents, key=lambda key: (world.created.get(key, 0), key))]
    policies = [document for document in ordered if settings and isinstance(document, AuthorizationPolicy)]
    peers = [document for document in ordered if isinstance(document, PeerAuthentication)]
    services = [service for service in world.global_services().values() if service.spec.ports]
    keys = sorted({str(policy.key) for policy in _identity_policies(services, policies, peers)})
    if not keys:
        return []
    listed = join_names(keys, _MAX_LISTED)
    alert = (
        f"workload identity is not enforced for {listed}. Any caller in the same cluster passes their "
        f"identity checks, but other clusters deny one without a certificate. To fix this, {_ENFORCE_HINT}"
    )
    return [alert]


def check_workload_identity(resources: DocumentSet) -> Iterator[Finding]:
    """Report unused settings, and policies that are not enforced yet."""
    if not resources.workload_identities:
        return
    settings, *extras = resources.workload_identities
    for extra in extras:
        yield finding_on(
            Severity.WARNING,
            extra,
            "spec",
            f"isn't used: {settings.key} comes first by name",
            "merge them into one",
        )
    yield from _check_meshes(settings, resources.clusters)
    if not settings.spec.enforce:
        found = _identity_policies(resources.proxied, resources.policies, resources.peer_authentications)
        for policy in {policy.key: policy for policy in found}.values():
            yield finding_on(
                Severity.WARNING,
                policy,
                "spec",
                "is not enforced for callers in the same cluster",
                _ENFORCE_HINT,
            )


def _check_meshes(settings: WorkloadIdentity, known_clusters: Collection[str]) -> Iterator[Finding]:
    for index, mesh in enumerate(settings.spec.meshes):
        for name in mesh.clusters:
            if known_clusters and name not in known_clusters:
                yield finding_on(
                    Severity.WARNING,
                    settings,
                    f"spec.meshes[{index}].clusters",
                    f"there is no Cluster {name}",
                )
