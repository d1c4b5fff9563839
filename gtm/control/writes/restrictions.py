# SPDX-License-Identifier: Apache-2.0
"""Rejects a change after which gateways could not enforce a restriction as written. Pure.

The check needs the whole fleet: a restriction may come before the service or route that it applies to, and
in a fleet without gateways other controllers enforce it.
"""

from collections.abc import Iterator

from gtm.control.writes.findings import gateway_use_of
from gtm.model.document import DestinationRule, GlobalService
from gtm.model.document.external_service import ExternalHostService
from gtm.model.document.istio.destination_rule import index_rules_by_host, rules_for
from gtm.model.document.istio.unmet_tls import if_sets_tls, unmet_tls_rules
from gtm.model.world import World
from gtm.policy.closed_access.restrictions import (
    HTTPS_REDIRECT_CAUSE,
    find_restricted_hosts,
    find_source_denials,
    find_unmet_tls,
    served_services,
)
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.index.hosts import host_covers
from gtm.policy.translate.document_set import DocumentSet, build_document_set


def check_restrictions(world: World, new_world: World) -> list[Finding]:
    """Return an error for each such restriction that `new_world` adds."""
    if not gateway_use_of(new_world).has_gateways:
        return []
    resources = _resources(new_world)
    errors = _closing_restrictions(resources)
    existing = _closing_restrictions(_resources(world)) if errors else []
    changed_rules = [rule for rule in resources.destination_rules if world.documents.get(rule.key) != rule]
    return [
        *(error for error in errors if error not in existing),
        *_misplaced_tls_rules(list(filter(if_sets_tls, changed_rules)), resources),
    ]


def _resources(world: World) -> DocumentSet:
    keys = sorted(world.documents, key=lambda key: (world.created.get(key, 1 << 62), key))
    return build_document_set([world.documents[key] for key in keys])


def _closing_restrictions(resources: DocumentSet) -> list[Finding]:
    return [
        finding_on(Severity.ERROR, closed.resource, closed.field_path, closed.message, closed.fix)
        for finder in (find_unmet_tls, find_restricted_hosts, find_source_denials)
        for closed in finder(resources)
        if closed.cause != HTTPS_REDIRECT_CAUSE
    ]


def _misplaced_tls_rules(tls_rules: list[DestinationRule], resources: DocumentSet) -> Iterator[Finding]:
    """Report the rules whose TLS gateways skip without closing anything, because that would hit others."""
    if not tls_rules:
        return
    services, rule_index = served_services(resources), index_rules_by_host(resources.destination_rules)

    def gets_plaintext(service: GlobalService, rule: DestinationRule) -> bool:
        return any(unmet_tls_rules(port, rule_index.of(service), [rule]) for port in service.by_port())

    wildcards = [service for service in services if service.metadata.name.startswith("*")]
    for rule, named in index_rules_by_host(tls_rules, include_caller_scoped=True).subjects_by_item(services):
        for service in named:
            is_skipped = not isinstance(service, ExternalHostService) and not rules_for(service, [rule])
            if is_skipped and not rule.spec.callers and gets_plaintext(service, rule):
                message = f"gateways skip this rule for {service.service}, so they would send plaintext"
                hint = f"move it to {service.metadata.namespace}, or narrow its host"
                yield finding_on(Severity.ERROR, rule, "metadata.namespace", message, hint)
                break
        for service in wildcards if not named else ():
            if host_covers(service.metadata.name, rule.spec.host) and gets_plaintext(service, rule):
                message = f"gateways reach it through {service.metadata.name}, so they would send plaintext"
                hint = f"list {rule.spec.host} in a ServiceEntry"
                yield finding_on(Severity.ERROR, rule, "spec.host", message, hint)
