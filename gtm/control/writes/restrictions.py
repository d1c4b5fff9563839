# SPDX-License-Identifier: Apache-2.0
"""Rejects a change after which gateways would deny callers because they cannot enforce a restriction. Pure.

The check needs the whole fleet: a restriction may come before the service or route that it applies to, and
in a fleet without gateways other controllers enforce it.
"""

from gtm.costs.callers import clusters_without_callers
from gtm.model.world import World
from gtm.policy.closed_access.restrictions import (
    HTTPS_REDIRECT_CAUSE,
    find_restricted_hosts,
    find_source_denials,
    find_unmet_tls,
)
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import build_document_set


def check_restrictions(world: World, new_world: World) -> list[Finding]:
    """Return an error for each such restriction that `new_world` adds."""
    if world.profiles and len(clusters_without_callers(world)) == len(world.profiles):
        return []
    errors = _unenforceable(new_world)
    existing = _unenforceable(world) if errors else []
    return [error for error in errors if error not in existing]


def _unenforceable(world: World) -> list[Finding]:
    keys = sorted(world.documents, key=lambda key: (world.created.get(key, 1 << 62), key))
    resources = build_document_set([world.documents[key] for key in keys])
    return [
        finding_on(Severity.ERROR, closed.resource, closed.field_path, closed.message, closed.fix)
        for finder in (find_unmet_tls, find_restricted_hosts, find_source_denials)
        for closed in finder(resources)
        if closed.cause != HTTPS_REDIRECT_CAUSE
    ]
