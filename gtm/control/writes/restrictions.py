# SPDX-License-Identifier: Apache-2.0
"""Rejects a change after which gateways could not enforce a restriction as written. Pure.

The check needs the whole fleet: a restriction may come before the service or route that it applies to, and
in a fleet without gateways other controllers enforce it.
"""

from gtm.control.writes.findings import may_have_gateways
from gtm.model.world import World
from gtm.policy.closed_access.gateway_restrictions import find_restricted_hosts
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.closed_access.report import as_finding, unaccepted
from gtm.policy.closed_access.residency_gaps import find_residency_gaps
from gtm.policy.closed_access.restrictions import find_source_denials, find_unmet_tls
from gtm.policy.closed_access.skipped_restrictions import find_misplaced_tls
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet, build_document_set


def check_restrictions(world: World, new_world: World) -> list[Finding]:
    """Return an error for each such restriction that `new_world` adds."""
    if not may_have_gateways(new_world):
        return []
    resources = _resources(new_world)
    errors = _closing_restrictions(resources)
    existing = _closing_restrictions(_resources(world)) if errors else []
    # A stored rule must not block the service or ServiceEntry of another namespace.
    misplaced = (
        each
        for each in find_misplaced_tls(resources)
        if world.documents.get(each.resource.key) != each.resource
    )
    return [
        *(error for error in errors if error not in existing),
        *map(_as_error, misplaced),
        *_new_residency_gaps(world, resources),
    ]


def _resources(world: World) -> DocumentSet:
    keys = sorted(world.documents, key=lambda key: (world.created.get(key, 1 << 62), key))
    return build_document_set([world.documents[key] for key in keys])


def _closing_restrictions(resources: DocumentSet) -> list[Finding]:
    finders = (find_unmet_tls, find_restricted_hosts, find_source_denials)
    return [_as_error(closed) for finder in finders for closed in finder(resources)]


def _as_error(closed: ClosedAccess) -> Finding:
    return finding_on(Severity.ERROR, closed.resource, closed.field_path, closed.message, closed.fix)


def _new_residency_gaps(world: World, resources: DocumentSet) -> list[Finding]:
    """A gap's message lists regions, so it is not compared: a change may narrow a stored gap."""
    gaps = list(unaccepted(find_residency_gaps(resources)))
    stored = unaccepted(find_residency_gaps(_resources(world))) if gaps else ()
    existing = {(gap.resource.key, gap.field_path, gap.fix) for gap in stored}
    return [
        as_finding(gap, Severity.ERROR)
        for gap in gaps
        if (gap.resource.key, gap.field_path, gap.fix) not in existing
    ]
