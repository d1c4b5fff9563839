# SPDX-License-Identifier: Apache-2.0
"""Each incident of `gtm status` is announced once and resolved once, whichever managers see it."""

import json

import pytest
from msgspec.structs import replace

from gtm.control.notify.incidents import MAX_OPEN
from gtm.control.notify.message import Notification, slack_body, webhook_body
from gtm.control.notify.recorder import Recorder
from gtm.control.notify.records import INCIDENTS, LOG, decode
from gtm.control.notify.settings import DestinationSettings, NotificationSettings
from gtm.control.notify.webhook import WebhookClient
from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.model.ids import Position
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.ledger import OutOfRotation, ServiceLedger
from gtm.model.persistent_map import Map
from gtm.model.problem import Problem
from gtm.model.rollout import RolloutPhase
from gtm.model.vote import AddressVote, TargetVotes, WitnessHeartbeat
from gtm.routing.compute import compute_plan
from gtm.routing.rollout.transitions import enter_phase
from gtm.store import keys
from gtm.store.memory import MemoryStore
from gtm.store.ranges import read_entry
from tests.support import targets
from tests.support.records import rollouts
from tests.support.targets import FRA1, FRA2, NYC, WEB, later, results, voted
from tests.unit.control.notify.test_recorder import FAILED, HEALTHY, RECOVERED

OPS = {"name": "ops", "url": "http://127.0.0.1/", "secret_file": "unused"}
OPENED, RESOLVED = "incident.opened", "incident.resolved"


def incident(kind="service-errors", subject="shop/web", severity=IncidentSeverity.WARNING, **fields):
    return Incident(
        id=f"{kind}/{subject}", kind=kind, severity=severity, summary=f"{subject} fails", **fields
    )


class Fleet:
    """Managers that share a store. Each lists the incidents of the state, and those in `extra`."""

    def __init__(self):
        self.store, self.now, self.revision = MemoryStore(), 0.0, 0
        self.extra = {"w-a": [], "w-b": []}
        self.restart()

    def restart(self):
        self.recorders = {name: self._recorder(name) for name in self.extra}

    def _recorder(self, name):
        async def list_incidents():
            return [*self.listed, *self.extra[name]]

        settings = NotificationSettings(destinations=[OPS])
        return Recorder(
            self.store, settings, lambda: self.now, manager_name=name, list_incidents=list_incidents
        )

    def show(self, *incidents):
        self.extra = dict.fromkeys(self.extra, incidents)

    async def run(self, seconds, world=None):
        """Let the managers take turns for a while, and return all messages so far."""
        if world:
            self.revision += 1
            self.world, self.plan = world.evolve(position=Position(1, self.revision)), compute_plan(world)[0]
            self.listed = compute_incidents(self.world, self.plan)
        for _ in range(seconds // 2):
            self.now += 2
            for recorder in self.recorders.values():
                await recorder.step(self.world, self.plan)
        return [decode(entry, Notification).message for entry in (await self.store.list(LOG)).entries]


def outline(messages):
    return [
        (message.type, [new.id for new in message.incidents], [old.id for old in message.resolved_incidents])
        for message in messages
    ]


@pytest.fixture
async def fleet():
    fleet = Fleet()
    assert await fleet.run(2, HEALTHY) == []
    return fleet


async def test_an_incident_is_announced_and_resolved_once_across_restarts(fleet):
    errors = incident(effect="Half fail.", reaction="Nothing moved.", next_step="Run `gtm explain`.")
    fleet.show(errors)
    for shown in ([errors], [replace(errors, summary="other numbers")], [], []):
        fleet.show(*shown)
        fleet.restart()
        messages = await fleet.run(80)
    assert outline(messages) == [(OPENED, [errors.id], []), (RESOLVED, [], [errors.id])]
    opened, resolved = (Notification(id="1", at_s=0, message=message) for message in messages)
    assert json.loads(slack_body(opened))["text"].splitlines()[:-1] == [
        "Warning: shop/web fails",
        "Incident service-errors/shop/web (warning)",
        *("Half fail.", "Nothing moved.", "Run `gtm explain`."),
    ]
    assert json.loads(webhook_body(resolved))["data"]["resolved_incidents"][0]["effect"] == "Half fail."


async def test_a_failover_and_its_recovery_carry_the_incident(fleet):
    (failover,) = await fleet.run(120, FAILED)
    (shown,) = fleet.listed
    assert (failover.type, failover.incidents) == ("cluster.failover", (shown,))
    assert failover.summary == shown.summary
    assert {shown.effect, shown.reaction, shown.next_step} < set(failover.details)
    messages = await fleet.run(120, later(RECOVERED, 3600))
    assert outline(messages[1:]) == [("cluster.recovered", [], [shown.id])]
    pager = WebhookClient(DestinationSettings(**OPS, events=[OPENED]), [])
    assert [pager.wants(Notification(id="1", at_s=0, message=sent)) for sent in messages] == [True, False]


async def test_a_failed_first_check_sends_no_message_until_it_is_confirmed(fleet):
    first_failures = {address: {address: AddressVote(False, "timeout", True)} for address in (FRA1, FRA2)}
    unconfirmed = voted(HEALTHY, TargetVotes(targets=results().targets | first_failures))
    assert await fleet.run(30, unconfirmed) == []
    assert [shown.id for shown in fleet.listed] == ["cluster-out/fra"]
    assert outline(await fleet.run(30, FAILED)) == [("cluster.failover", ["cluster-out/fra"], [])]


async def test_a_failing_address_and_a_service_that_is_down_have_no_second_message(fleet):
    await fleet.run(80, voted(HEALTHY, results(FRA1)))
    await fleet.run(80, HEALTHY)
    without_cdn = targets.fleet(targets.service({"order": ["fra", "nyc"]}, targets=targets.TARGETS[:3]))
    messages = await fleet.run(80, voted(later(without_cdn, 10), results(FRA1, FRA2, NYC)))
    assert messages[2].summary == f"Critical: {messages[2].incidents[0].summary}"
    assert outline(messages) == [
        ("address.failed", ["address-failing/fra"], []),
        ("address.recovered", [], ["address-failing/fra"]),
        ("cluster.failover", ["service-down/shop/web"], []),
        ("cluster.failover", [], []),
    ]


async def test_a_rollback_carries_its_incident(fleet):
    rolled_back = enter_phase(rollouts()[keys.rollout(WEB)], RolloutPhase.ROLLED_BACK, 6, "errors")
    fleet.show(incident("rollout-rolled-back", services=(str(WEB),)))
    messages = await fleet.run(80, HEALTHY.evolve(rollouts=Map({WEB: rolled_back})))
    assert outline(messages) == [("rollout.ended", ["rollout-rolled-back/shop/web"], [])]


@pytest.mark.parametrize("alert", ["secondary 192.0.2.7:53 of shop.test does not respond", "reworded"])
async def test_a_failing_secondary_carries_its_incident(fleet, alert):
    alerts = {"192.0.2.7:53": alert}
    beat = WitnessHeartbeat(instance="one", sequence=1, roles=("dns",), secondary_alerts=alerts)
    await fleet.run(80, HEALTHY.evolve(heartbeats=HEALTHY.heartbeats.set("w-c", beat)))
    ids = [fleet.listed[0].id]
    assert outline(await fleet.run(80, HEALTHY)) == [
        ("secondary.failed", ids, []),
        ("secondary.recovered", [], ids),
    ]


@pytest.mark.parametrize("reason", ["drained", "forced-down"])
async def test_an_override_is_no_failover_and_no_recovery(fleet, reason):
    ledger = ServiceLedger(out={"fra/public": OutOfRotation(at=0, reason=reason)})
    overridden = HEALTHY.evolve(service_ledgers=Map({WEB: ledger}))
    await fleet.run(20, overridden)
    assert await fleet.run(20, HEALTHY) == []
    await fleet.run(20, FAILED)
    assert [message.type for message in await fleet.run(20, overridden)] == ["cluster.failover"]


@pytest.mark.parametrize("ending", ["fixed", "died", "restarted"])
async def test_a_fault_that_one_manager_sees_stays_open_while_that_manager_sees_it(fleet, ending):
    (fault,) = compute_incidents(
        HEALTHY, fleet.plan, LocalProcessHealth(process_name="w-b", errors=[Problem("the disk is full")])
    )
    fleet.extra["w-b"] = [fault]
    assert outline(await fleet.run(300)) == [(OPENED, [fault.id], [])]
    fleet.extra["w-b"], heartbeats = [], HEALTHY.heartbeats
    if ending != "fixed":
        del fleet.recorders["w-b"]
        restarted = heartbeats.set("w-b", WitnessHeartbeat(instance="two", sequence=1))
        heartbeats = heartbeats.delete("w-b") if ending == "died" else restarted
    messages = await fleet.run(80, HEALTHY.evolve(heartbeats=heartbeats))
    assert outline(messages[1:]) == [(RESOLVED, [], [fault.id])]


async def test_a_steady_incident_writes_nothing_although_its_numbers_change(fleet):
    fleet.show(incident())
    await fleet.run(20)
    before = (await fleet.store.list(LOG)).revision
    fleet.show(replace(incident(), summary="other numbers"))
    await fleet.run(120)
    assert (await fleet.store.list(LOG)).revision == before


async def test_a_flapping_incident_is_announced_once_and_again_when_it_becomes_critical(fleet):
    for turn in range(100):
        fleet.show(*[incident()] * (turn % 2))
        await fleet.run(2)
    for severity in (IncidentSeverity.CRITICAL, IncidentSeverity.WARNING, IncidentSeverity.CRITICAL):
        fleet.show(incident(severity=severity))
        messages = await fleet.run(20)
    assert [message.summary for message in messages] == [
        "Warning: shop/web fails",
        "Critical: shop/web fails",
    ]


async def test_incidents_that_keep_coming_are_grouped_and_none_is_lost(fleet):
    for number in range(30):
        fleet.show(incident(subject=str(number)))
        await fleet.run(10)
    fleet.show()
    messages = await fleet.run(180)
    assert [message.type for message in messages].count(OPENED) <= 6
    assert len(messages) <= 15
    for field in ("incidents", "resolved_incidents"):
        ids = [reported.id for message in messages for reported in getattr(message, field)]
        assert ids == [f"service-errors/{number}" for number in range(30)]


async def test_a_later_stage_replaces_the_earlier_one(fleet):
    fleet.show(incident("agent-silent", "eu", clusters=("eu",)))
    await fleet.run(20)
    fleet.show(incident("cluster-lost", "eu", clusters=("eu",)))
    messages = await fleet.run(120)
    assert outline(messages[1:]) == [(OPENED, ["cluster-lost/eu"], ["agent-silent/eu"])]
    assert messages[1].details[-1] == "This replaces incident agent-silent/eu"


async def test_the_record_is_bounded_and_has_room_for_a_critical_incident(fleet):
    services = tuple(f"shop/service-{number}" for number in range(1000))
    warnings = [incident("record-rejected", str(number), services=services) for number in range(300)]
    fleet.show(*warnings, incident(severity=IncidentSeverity.CRITICAL, effect="two\nlines" * 1000))
    critical, *others = await fleet.run(80)
    assert (critical.summary, len(critical.details[1])) == ("Critical: shop/web fails", 500)
    assert [len(message.incidents) for message in others] == [MAX_OPEN / 2] * 2
    assert len((await read_entry(fleet.store, INCIDENTS)).value) < 100_000
