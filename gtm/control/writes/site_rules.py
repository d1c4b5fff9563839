# SPDX-License-Identifier: Apache-2.0
"""Rejects a change that adds a rule about sites which gtm cannot enforce. Pure.

A gap that the stored resources already have stays a warning. So does a gap that only a site's removal opens.
"""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from gtm.model.document import Document
from gtm.model.ids import DocumentKey
from gtm.model.world import World
from gtm.policy.analysis.targets import trust_domains_missing
from gtm.policy.closed_access.report import as_finding, unaccepted
from gtm.policy.closed_access.site_rules import find_site_rule_gaps
from gtm.policy.finding import Finding, Severity, finding_on, rule_id
from gtm.policy.translate.document_set import build_document_set


def check_site_rules(stored: Iterable[Document], proposed: Iterable[Document]) -> list[Finding]:
    """Return an error for each gap that `proposed` adds to `stored`."""
    new = build_document_set(list(proposed))
    gaps = list(unaccepted(find_site_rule_gaps(new)))
    if not gaps:
        return []
    old = build_document_set(list(stored))
    removed_sites = old.all_clusters.keys() - new.all_clusters.keys()
    existing = {
        (gap.resource.key, gap.message) for gap in unaccepted(find_site_rule_gaps(old, removed_sites))
    }
    return [
        as_finding(gap, Severity.ERROR) for gap in gaps if (gap.resource.key, gap.message) not in existing
    ]


def check_lost_regions(world: World, keys_to_delete: Collection[DocumentKey]) -> Iterator[Finding]:
    """Reject the deletion of a Cluster whose targets stay, if only its region keeps traffic from them."""
    deleted = {name: each for name, each in world.clusters().items() if each.key in keys_to_delete}
    for service in world.global_services().values() if deleted else ():
        policy = service.spec.routing.policy
        if policy is None or service.key in keys_to_delete:
            continue
        for name in sorted(deleted.keys() & {target.cluster for target in service.spec.targets or ()}):
            if policy.forbids(name, deleted[name].spec.locality.region) and not policy.forbids(name, ""):
                message = (
                    f"its targets in {service.service} would stay without a region, and get the traffic "
                )
                message += "that forbiddenRegions keeps from them"
                yield finding_on(Severity.ERROR, deleted[name], "", message, "remove those targets first")


def allow_emptied_sites(
    findings: Iterable[Finding], world: World, changed: Iterable[Document]
) -> list[Finding]:
    """Let a site's last targets go before its Cluster does. The Cluster that is left over is a warning."""
    unchanged = {str(each.key) for each in world.clusters().values()} - {str(each.key) for each in changed}
    return [
        replace(
            finding, severity=Severity.WARNING, hint="delete the Cluster, or add its agent's trust domain"
        )
        if finding.rule == rule_id(trust_domains_missing) and finding.document in unchanged
        else finding
        for finding in findings
    ]
