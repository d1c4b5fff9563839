# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` for a fleet that loses its quorum with either of its two sites."""

from collections.abc import Iterator

from gtm.model.document import GlobalService
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet

FAILOVER_CHOICES = (
    "add a tie-breaker at a third site, set `routing.withoutQuorum: localChecks` if both sites may serve at "
    "once, or run `gtm takeover SITE` for the survivor after a loss"
)


def needs_quorum_to_fail_over(service: GlobalService) -> bool:
    has_single_cluster = len({target.cluster for target in service.spec.targets or ()}) == 1
    holds = service.spec.without_quorum == "hold" and not service.spec.routing.single_active
    return holds and not has_single_cluster


def _follows_leader(service: GlobalService) -> bool:
    return service.spec.routing.single_active == "healthCheck"


def manual_failover(resources: DocumentSet) -> Iterator[Finding]:
    """Reports the services that a fleet with two sites does not fail over by itself."""
    sites = {cluster.site for cluster in resources.clusters_with_agents if cluster.spec.state == "active"}
    sites |= {witness.spec.site for witness in resources.witnesses.values()}
    names = sorted(str(service.service) for service in filter(needs_quorum_to_fail_over, resources.services))
    if len(sites) != 2:
        return
    lost_site = " or ".join(sorted(sites))
    if following := sorted(str(service.service) for service in filter(_follows_leader, resources.services)):
        message = (
            f"if site {lost_site} is lost, gtm may be unable to follow the leader of {', '.join(following)}"
        )
        fix = (
            "add a tie-breaker at a third site, or run `gtm takeover` and then `gtm switchover` after a loss"
        )
        yield finding_on(Severity.WARNING, None, "", message, fix)
    if names:
        message = f"if site {lost_site} is lost, gtm will not fail over {', '.join(names)} by itself"
        yield finding_on(Severity.WARNING, None, "", message, FAILOVER_CHOICES)
