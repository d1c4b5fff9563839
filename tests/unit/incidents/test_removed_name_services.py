# SPDX-License-Identifier: Apache-2.0
"""The incident of a removed name lists the service that had the name, and no other service's change."""

import json

import pytest
from msgspec.structs import replace

from gtm.control.writes.audit_log import pack_previous_values
from gtm.control.writes.change_records import with_record
from gtm.incidents.compute import compute_incidents
from gtm.incidents.dns import remember_removed_hosts, remember_unexported_hosts
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.removed_names import names_removed_by
from gtm.model.affected_services import AffectedServices
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.recent_changes import ChangeRecord, ChangeScope, RecentChange
from gtm.model.report import Exposure
from gtm.model.vote import WitnessHeartbeat
from gtm.store import codec, keys
from tests.support.gateway_world import service_document
from tests.support.request_streams import CART, UNKNOWN_HOST, WEB, Streams, calls
from tests.support.tables import rows

HOST = "cart.example.com"


def test_a_host_is_remembered_after_its_service_loses_it():
    unnamed = Streams().plan
    named = replace(unnamed, services={CART: replace(unnamed.services[CART], hosts=(HOST,))})
    assert remember_removed_hosts({}, named, named) == {}
    assert remember_removed_hosts({}, named, unnamed) == {HOST: CART}
    assert remember_removed_hosts({HOST: WEB}, named, replace(named, services={})) == {HOST: CART}
    assert remember_removed_hosts({HOST: CART}, named, named) == {HOST: CART}


def test_a_deleted_service_does_not_join_the_name_of_another_service():
    streams = Streams().run(60, calls(4))
    streams.change(CART, resources=(f"GlobalService/{CART}",))
    streams.change(WEB, resources=(f"GlobalService/{WEB}",), action="delete")
    streams.plan = replace(streams.plan, services={CART: streams.plan.services[CART]})
    streams.run(30, calls(4, 404, UNKNOWN_HOST))
    node = WitnessHeartbeat(instance="dns", sequence=1, removed_names={HOST: 9})
    world = streams.world.evolve(heartbeats=streams.world.heartbeats.set("dns", node))
    facts = LocalProcessHealth(recent_changes=streams.changes, service_by_removed_host={HOST: CART})
    incidents = {each.kind: each for each in compute_incidents(world, streams.plan, facts)}
    assert incidents["service-errors"].services == (WEB,)
    assert incidents["name-removed"].services == (CART,)
    assert "`gtm rollback 1`" in incidents["name-removed"].next_step
    assert "record 2" not in incidents["name-removed"].next_step


def edit(record, at_s, service, host, **fields):
    """The audit record of a change to a service that had `host`."""
    document = service_document(service)
    document = document.model_copy(update={"spec": document.spec.model_copy(update={"hosts": (host,)})})
    return ChangeRecord(
        sequence=record,
        plan_time=at_s,
        documents=(str(document.key),),
        before=pack_previous_values({keys.document(document.key): codec.encode(document)}),
        affects=AffectedServices(services=(service,)),
        **fields,
    )


def removed_name(records, hosts=(HOST,), **facts):
    """The incident at plan time 3000, in a process that has seen none of the changes happen."""
    streams, changes = Streams(), {}
    for record in records:
        changes = with_record(changes, record, record.sequence)
    world = streams.fleet.world()
    node = WitnessHeartbeat(instance="dns", sequence=1, removed_names=dict.fromkeys(hosts, 9))
    world = world.evolve(clock=3000, heartbeats=world.heartbeats.set("dns", node))
    process = LocalProcessHealth(recent_changes=tuple(changes.values()), unix_time_s=3000, **facts)
    found = compute_incidents(world, streams.plan, process)
    return next(each for each in found if each.kind == "name-removed")


@pytest.mark.parametrize("at_s", [1000, 2900])
@pytest.mark.parametrize(("intended", "severity"), [(False, "critical"), (True, "warning")])
def test_a_restarted_process_finds_the_service_and_the_change_in_the_audit_log(at_s, intended, severity):
    incident = removed_name(
        [
            edit(1, 500, CART, HOST),
            edit(2, at_s, CART, HOST, intended=intended),
            edit(3, 2950, WEB, "web.example.com"),
        ]
    )
    assert (incident.services, incident.severity) == ((CART,), severity)
    assert incident.next_step.startswith("Check the recent change: audit record 2 ")


@pytest.mark.parametrize("is_recorded", [True, False])
def test_a_deliberate_removal_does_not_excuse_a_later_one(is_recorded):
    other, first = "web.example.com", edit(1, 1000, CART, HOST, intended=True)
    incident = removed_name(
        [first, edit(2, 2900, WEB, other)] if is_recorded else [first],
        (HOST, other),
        previous_incidents=[replace(removed_name([first]), started_s=1010)],
        service_by_removed_host={HOST: CART, other: WEB},
    )
    assert incident.severity == "critical"
    assert ("`gtm rollback 2`" in incident.next_step) is is_recorded


@pytest.mark.parametrize("is_first_intended", [False, True])
def test_the_advice_undoes_every_mistake_that_removed_a_missed_name(is_first_intended):
    other = "web.example.com"
    records = [edit(1, 2900, CART, HOST, intended=is_first_intended), edit(2, 2910, WEB, other)]
    advice = removed_name(records, (HOST, other)).next_step
    assert ("`gtm rollback 1`" in advice, "`gtm rollback 2`" in advice) == (not is_first_intended, True)


def test_unreadable_previous_values_name_no_service():
    assert removed_name([replace(edit(1, 2900, CART, HOST), before="?")]).services == ()


def zone_change(record, previous_origin=None):
    """The audit record of a change to a zone. Without a previous origin, it creates the zone."""
    previous = previous_origin and json.dumps({"spec": {"origin": previous_origin}}).encode()
    key = DocumentKey("DnsZone", "", "example")
    before = pack_previous_values({keys.document(key): previous})
    return ChangeRecord(sequence=record, plan_time=2900, documents=(str(key),), before=before)


@rows(
    ("change", "is_suspect"),
    {
        "the creation of the zone": (zone_change(1), False),
        "an edit of the zone": (zone_change(1, "example.com"), True),
        "an edit of another zone": (zone_change(1, "example.org"), False),
        "an edit of another service": (edit(1, 2900, WEB, "web.example.com"), False),
        "an edit of the service that had the name": (edit(1, 2900, CART, HOST), True),
        "a bulk change": (replace(edit(1, 2900, WEB, "web.example.com"), before="", bulk="id"), True),
    },
)
def test_only_a_change_whose_resources_had_the_name_is_a_suspect(change, is_suspect):
    assert ("`gtm rollback 1`" in removed_name([change]).next_step) is is_suspect
    world = Streams().fleet.world()
    node = WitnessHeartbeat(instance="dns", sequence=1, removed_names={HOST: 9})
    world = world.evolve(heartbeats=world.heartbeats.set("dns", node))
    assert names_removed_by(world, with_record({}, change, 1)[1]) == ([HOST] if is_suspect else [])


@pytest.mark.parametrize("previous_names", [("*",), None], ids=["a route without hosts", "a bulk change"])
@pytest.mark.parametrize("watch", [{"undo_request": "id"}, {"undoes": 1}])
@pytest.mark.parametrize("lost_names", [(), (HOST,)])
def test_the_preview_says_which_names_a_watched_change_removed(previous_names, watch, lost_names):
    world = Streams().fleet.world()
    node = WitnessHeartbeat(instance="dns", sequence=1, removed_names={HOST: 9})
    world = world.evolve(heartbeats=world.heartbeats.set("dns", node))
    scope, resources = ChangeScope(lost_names=lost_names), (f"HTTPRoute/{WEB}",)
    change = RecentChange(record=2, resources=resources, previous_names=previous_names, scope=scope, **watch)
    assert names_removed_by(world, change) == list(lost_names)


def test_a_rollback_that_removed_the_name_is_named_instead_of_an_edit_of_the_zone():
    records = [zone_change(1, "example.com"), edit(2, 2910, CART, "old"), edit(3, 2920, CART, HOST, undoes=2)]
    assert removed_name(records).next_step.startswith("Check the recent change: audit record 3 ")


def test_a_host_that_the_clusters_stopped_exporting_blames_no_change():
    after = Streams().fleet.world()
    key = ServiceKey.parse(CART)
    exporting = Map({"us": replace(after.services[key]["us"], exposure=Exposure(hosts=(HOST,)))})
    before = after.evolve(services=after.services.set(key, exporting))
    unexported = remember_unexported_hosts(frozenset(), {HOST: CART}, before, after)
    records = [zone_change(1, "example.com"), edit(2, 2910, CART, "old.example.com")]
    incident = removed_name(records, service_by_removed_host={HOST: CART}, unexported_hosts=unexported)
    assert incident.summary == f"the clusters stopped exporting {HOST}, but clients still ask for it"
    assert incident.next_step.startswith(f"To serve {HOST} again, restore the host in its Ingress")
    assert remember_unexported_hosts(unexported, {HOST: CART}, after, after) == {HOST}
    assert remember_unexported_hosts(unexported, {HOST: CART}, after, before) == set()
    assert remember_unexported_hosts(frozenset(), {HOST: CART}, after, after.evolve(services=Map())) == set()
