# SPDX-License-Identifier: Apache-2.0
"""The incident of listed hosts that neither DNS nor a gateway serves."""

from collections.abc import Iterator

from gtm.incidents.wording import abbreviate_names
from gtm.model.document import Witness
from gtm.model.hosts.zones import ZoneIndex
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.world import World
from gtm.policy.costs.callers import clusters_without_callers
from gtm.policy.multicluster.implicit_services import is_implied


def unserved_host_incidents(world: World, *, observe_by_default: bool = False) -> Iterator[Incident]:
    """Yield one incident for all such hosts. Gateways serve a host without DNS, so they need no zone."""
    if world.clusters().keys() - world.agentless_clusters() - clusters_without_callers(world):
        return
    zones = ZoneIndex(world)
    # A fleet gets its zones when it starts to serve DNS. `gtm up`, whose Witness is implicit, always does.
    if not (zones.all_rules() or any(map(is_implied, world.documents_of(Witness).values()))):
        return
    served_modes = ("serve",) if observe_by_default else ("serve", None)
    service_by_host = {
        host: key
        for key, service in world.global_services().items()
        if service.spec.mode in served_modes
        for host in service.spec.hosts
        if not any(rules.allows(key.namespace) for rules in zones.containing(host))
    }
    if service_by_host:
        hosts = sorted(service_by_host)
        origins = sorted({rules.origin for rules in zones.all_rules()})
        yield Incident(
            id="host-unserved",
            kind="host-unserved",
            severity=IncidentSeverity.WARNING,
            summary=f"no DnsZone or DnsPublication serves {abbreviate_names(hosts)}",
            services=tuple(sorted({str(key) for key in service_by_host.values()})),
            effect="gtm gives clients no address for such a host, and cannot fail it over.",
            next_step=f"Correct spec.hosts of {service_by_host[hosts[0]]}, or its zone's origin and "
            f"namespaces. Zones: {abbreviate_names(origins) if origins else 'none'}.",
        )
