# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` that checks the services, subsets and clusters that a Rollout names."""

from collections.abc import Collection, Iterable, Iterator

from gtm.model.document import DestinationRule, GlobalService, Rollout
from gtm.model.document.istio.destination_rule import index_rules_by_host, merge_traffic_policies
from gtm.model.ids import ServiceKey
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet
from gtm.settings.validation_errors import suggest_name


def invalid_rollouts(resources: DocumentSet) -> Iterator[Finding]:
    """Reports a Rollout that names an unknown service, subset or cluster, and two Rollouts of one service."""
    services = {service.service: service for service in resources.services} if resources.rollouts else {}
    oldest_by_service: dict[ServiceKey, Rollout] = {}
    for rollout in resources.rollouts:
        yield from check_rollout(
            rollout, services.get(rollout.service), resources.destination_rules, resources.all_clusters
        )
        oldest = oldest_by_service.setdefault(rollout.service, rollout)
        if oldest is not rollout:
            message = f"Rollout {oldest.metadata.name} also moves {rollout.service}; one runs at a time"
            yield _finding(rollout, "service", message, "delete the one that has ended", Severity.WARNING)


def check_rollout(
    rollout: Rollout,
    service: GlobalService | None,
    rules: Iterable[DestinationRule],
    known_clusters: Collection[str],
) -> Iterator[Finding]:
    """Check one Rollout against its service, which is None if unknown, and the fleet's clusters."""
    spec = rollout.spec
    clusters_by_path = {f"waves[{index}].clusters": wave.clusters for index, wave in enumerate(spec.waves)}
    if spec.clusters is not None:
        clusters_by_path = {"clusters.from": spec.clusters.old, "clusters.to": spec.clusters.new}
    for path, names in clusters_by_path.items():
        for name in names:
            if name not in known_clusters:
                hint = suggest_name(name, sorted(known_clusters)) if known_clusters else ""
                yield _finding(rollout, path, f"there is no Cluster {name}", hint)
    if service is None:
        hint = "a Rollout must be in its service's namespace"
        yield _finding(rollout, "service", f"there is no GlobalService {rollout.service}", hint)
    elif service.spec.routing.single_active:
        message = f"{rollout.service} has routing.singleActive, so a Rollout cannot split its traffic"
        yield _finding(rollout, "service", message, "delete the Rollout; `gtm switchover` moves the service")
    elif spec.subsets is not None and not service.has_requests:
        message = f"{rollout.service} has no HTTP or gRPC port, so gateways cannot split its requests"
        yield _finding(rollout, "subsets", message, "move traffic between clusters instead")
    elif spec.subsets is not None:
        merged = merge_traffic_policies(service, index_rules_by_host(rules).of(service))
        subset_names = [subset.name for subset in merged.subsets]
        for path, name in (("subsets.from", spec.subsets.old), ("subsets.to", spec.subsets.new)):
            if name not in subset_names:
                hint = (
                    suggest_name(name, subset_names)
                    if subset_names
                    else "define it in the service's DestinationRule"
                )
                yield _finding(rollout, path, f"{rollout.service} has no subset {name}", hint)
        if not all(port.is_http for port in service.spec.ports):
            message = f"the TCP and TLS ports of {rollout.service} are not split between subsets"
            yield _finding(rollout, "subsets", message, "", Severity.WARNING)


def _finding(
    rollout: Rollout, field_path_below_spec: str, message: str, hint: str, severity: Severity = Severity.ERROR
) -> Finding:
    return finding_on(severity, rollout, f"spec.{field_path_below_spec}", message, hint)
