# SPDX-License-Identifier: Apache-2.0
"""Collects the findings of a set of resources. Pure.

`gtm analyze` runs this offline, so it must not import the planner or the store.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from gtm.dns.tools.check_zone import document_findings
from gtm.dns.zone import static_record_types
from gtm.model.document import DnsZone, Document, GlobalService
from gtm.model.hosts.zones import parent_names
from gtm.model.ids import DocumentKey
from gtm.model.persistent_map import Map
from gtm.model.public_https import listeners_without_https
from gtm.model.world import World
from gtm.policy.analysis import rules
from gtm.policy.costs.callers import clusters_without_callers, is_client_only
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import GatewayUse
from gtm.store import keys
from gtm.xds.findings import gateway_findings


def may_have_gateways(world: World) -> bool:
    """A fleet whose agents have not reported yet may get gateways, unless all its clusters have targets."""
    if world.profiles:
        return len(clusters_without_callers(world)) < len(world.profiles)
    names = world.cluster_names()
    return not names or not world.agentless_clusters().issuperset(names)


def gateway_use_of(world: World) -> GatewayUse:
    bypassing = frozenset(
        key
        for key, service in world.global_services().items()
        if is_client_only(service.spec, world.services.get(key, {}).values())
    )
    return GatewayUse(
        has_gateways=may_have_gateways(world),
        bypassing_services=bypassing,
        listeners_without_https=listeners_without_https(world.profiles),
        tls_only_clusters=frozenset(name for name, each in world.profiles.items() if each.tls_only_gateways),
        reports=world.services,
        written_at=lambda key: world.revisions.get(keys.document(key)),
    )


def findings_of(
    documents: Sequence[Document],
    create_revisions: Mapping[DocumentKey, int],
    *,
    load_findings: Sequence[Finding] = (),
    gateway_use: GatewayUse | None = None,
) -> list[Finding]:
    """Return `load_findings`, followed by all findings that need only the resources."""
    findings = resource_findings(
        documents, create_revisions, load_findings=load_findings, gateway_use=gateway_use
    )
    world = World(documents=Map({each.key: each for each in documents}), created=Map(create_revisions))
    return [*findings, *gateway_findings(world).values()]


def resource_findings(
    documents: Sequence[Document],
    create_revisions: Mapping[DocumentKey, int],
    *,
    load_findings: Sequence[Finding] = (),
    changed_documents: Sequence[Document] | None = None,
    gateway_use: GatewayUse | None = None,
) -> list[Finding]:
    """Return `load_findings`, followed by the findings that need no gateway configuration.

    Parsing a zone is slow, so only the zones in `changed_documents` are checked, or all zones if
    `changed_documents` is None.
    """
    findings = [*load_findings, *rules.analyze(documents, create_revisions, gateway_use)]
    zones = documents if changed_documents is None else changed_documents
    return [*findings, *document_findings(zones, findings), *_cnames_at_hosts(zones, documents)]


def _cnames_at_hosts(changed: Sequence[Document], documents: Sequence[Document]) -> Iterator[Finding]:
    """Warn of a zone file's CNAME at a service's host. The rules see only `spec.records`."""
    zones = {each.spec.origin: each for each in changed if isinstance(each, DnsZone) and each.spec.zone_file}
    if not zones:
        return
    origins = {each.spec.origin for each in documents if isinstance(each, DnsZone)}
    for service in (each for each in documents if isinstance(each, GlobalService)):
        for host in service.spec.hosts:
            zone = zones.get(next((name for name in (host, *parent_names(host)) if name in origins), ""))
            if zone and "CNAME" in static_record_types(zone).get(host, ()):
                message = f"{host} has a CNAME, so DNS does not steer this host of {service.service}"
                finding = finding_on(
                    Severity.WARNING, zone, "spec", message, "remove the record, or the host"
                )
                yield replace(finding, rule="zone-unfit")
