# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` that finds traffic that `routing.policy.residency` does not restrict."""

from collections.abc import Iterator

from gtm.model.document import PolicyPart
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet


def residency_gaps(resources: DocumentSet) -> Iterator[Finding]:
    """Reports headless endpoints that can bypass `residency`."""
    for service in resources.proxied:
        policy = service.spec.routing.policy
        if policy is None or not service.spec.headless:
            continue
        for source, allowed in policy.residency.items():
            if outside := sorted(serving_regions(resources, policy).difference(allowed)):
                path = f"spec.routing.policy.residency.{source}"
                message = f"callers in {source} also get the headless endpoints in {', '.join(outside)}"
                hint = "use allowedRegions, which applies to all callers"
                yield finding_on(Severity.WARNING, service, path, message, hint)


def serving_regions(resources: DocumentSet, policy: PolicyPart) -> set[str]:
    """Return the regions of the clusters that a policy does not forbid for all callers."""
    regions = {name: cluster.spec.locality.region for name, cluster in resources.clusters.items()}
    return {region for name, region in regions.items() if not policy.forbids(name, region)}
