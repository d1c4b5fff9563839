# SPDX-License-Identifier: Apache-2.0
"""Reads another node's choice of site from its DNS records, and computes the state that adopts it. Pure."""

from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_address

from msgspec.structs import replace

from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_from_text
from gtm.health.rotation_status import AccessPath
from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.ledger import OutOfRotation, ServiceLedger
from gtm.model.reason import Reason
from gtm.model.single_active import ActiveRecord
from gtm.routing.compute import compute_plan
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.inputs.service import ServiceInputs, ledger_key
from gtm.routing.shared_outage import failure_window_s
from gtm.routing.single_active.following import single_active_groups
from gtm.store import keys


def remembers_site(service: GlobalService) -> bool:
    """Return whether the service's answer depends on a node's history, so that two nodes may never agree."""
    routing = service.spec.routing
    return bool(routing.single_active or routing.failback == "manual") and service.spec.mode != "observe"


def sites_in(service: ServiceInputs, rdatas_by_type: Mapping[int, Sequence[bytes]]) -> set[str]:
    """Return the clusters whose targets appear in one name's records."""
    sites = set()
    for cluster, destinations in service.destinations_by_cluster.items():
        for destination in destinations.all:
            text = destination.address_or_cname
            if destination.is_cname:
                cnames = [cname.lower() for cname in rdatas_by_type.get(RRType.CNAME, ())]
                is_listed = name_from_text(text.removesuffix(".") + ".").lower() in cnames
            else:
                addresses = rdatas_by_type.get(RRType.AAAA if ":" in text else RRType.A, ())
                is_listed = bool(text) and ip_address(text).packed in addresses
            if is_listed:
                sites.add(cluster)
    return sites


def adopted_records(
    fleet: FleetInputs, published: Mapping[ServiceKey, Collection[str]], change_id: str
) -> dict[str, ActiveRecord | ServiceLedger]:
    """Return the records, by store key, with which this node keeps each service at its published site."""
    world = fleet.world
    records: dict[str, ActiveRecord | ServiceLedger] = {}
    for group in single_active_groups(fleet.services):
        sites = {site for key in group for site in published.get(key, ())}
        stored = [world.active[key] for key in group if key in world.active]
        if any(
            record.switchover or not world.lineage.has_all_writes_of(record.lineage_id) for record in stored
        ):
            continue
        if len(sites) == 1 and sites != {record.cluster for record in stored}:
            record = ActiveRecord(cluster=min(sites), change_id=change_id, lineage_id=world.lineage.origin_id)
            records |= dict.fromkeys(map(keys.active, group), record)
    ledgers = {
        key: _without_wait(world.service_ledgers.get(key, ServiceLedger()), min(sites))
        for key, sites in published.items()
        if len(sites) == 1 and not fleet.services[key].spec.routing.single_active
    }
    plan, _ = compute_plan(world.evolve(service_ledgers=world.service_ledgers.update(ledgers)))
    for key, ledger in ledgers.items():
        service, site = fleet.service_inputs(key), min(published[key])
        routes = plan.services[str(key)].client_routes()
        if not routes or routes[0].outcome or site not in routes[0].in_rotation:
            continue  # the published site has failed too, so this node fails over as usual
        ranked = [*routes[0].weights, *(fallback.cluster for fallback in routes[0].fallbacks)]
        is_answered = any(site in route.weights for route in routes)
        adopted = ledger if is_answered else _with_waits(service, ledger, ranked[: ranked.index(site)])
        if adopted != service.ledger:
            records[keys.service_ledger(key)] = adopted
    return records


def _without_wait(ledger: ServiceLedger, site: str) -> ServiceLedger:
    path = ledger_key(site, AccessPath.PUBLIC)
    return replace(
        ledger,
        out={key: absence for key, absence in ledger.out.items() if key != path},
        returned={key: at for key, at in ledger.returned.items() if key != path},
    )


def _with_waits(service: ServiceInputs, ledger: ServiceLedger, sites: Sequence[str]) -> ServiceLedger:
    # A recent failure could count as part of an outage of all sites, which ends without a failback.
    failed_at = service.now - failure_window_s(service.spec) - 1
    absence = OutOfRotation(at=failed_at, reason=Reason.NO_HEALTHY.value)
    return replace(ledger, out=ledger.out | {ledger_key(site, AccessPath.PUBLIC): absence for site in sites})
