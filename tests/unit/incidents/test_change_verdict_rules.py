# SPDX-License-Identifier: Apache-2.0
"""Each row of the verdict table, for generated streams of requests through the agents' counters."""

import re
from dataclasses import replace

import msgspec
import pytest

from gtm.control.views.traffic import TrafficTable
from gtm.incidents.change_verdict import UnknownCause, Verdict
from gtm.incidents.shutdowns import services_shut_down
from gtm.incidents.undo_machine import advance
from gtm.model.affected_services import AffectedServices
from gtm.model.change_effects import Effect
from gtm.model.change_samples import Outcome
from gtm.model.ids import ServiceKey
from gtm.model.ledger import OutOfRotation, ServiceLedger
from gtm.model.persistent_map import Map
from gtm.model.recent_changes import ChangeScope, UndoState
from gtm.model.report import GatewayStatus
from gtm.model.signals import ABANDONED, RESPONSES_SHARD, ResponseSample, Signal, SignalReport
from gtm.model.vote import WitnessHeartbeat
from tests.support.request_streams import (
    CART,
    SHARED_HOST,
    SLOW,
    TCP,
    TCP_CUT,
    TCP_DENIED,
    TCP_FAILED_FOR_PEER,
    UNKNOWN_HOST,
    WEB,
    Streams,
    calls,
)
from tests.support.tables import rows

POLICY, ROUTE, SERVICE = (
    f"{kind}/{WEB}" for kind in ("AuthorizationPolicy", "VirtualService", "GlobalService")
)
BACKENDS, FINAL_REDIRECT, TIMEOUTS = (
    ChangeScope(effects={each: ()}) for each in (Effect.BACKENDS, Effect.ROUTES, Effect.TIMEOUTS)
)
CUT = (200, Outcome.CUT)
INCIDENT = f"service-errors/{WEB}"


def mix(rate, share, status):
    return [calls(rate * part, each) for part, each in ((1 - share, 200), (share, status)) if part]


def named(streams):
    return [each for each in (*streams.incidents, *streams.warnings) if each.kind == "service-errors"]


def outcome(streams, change):
    judgement = streams.judge(change)
    return judgement.cause or judgement.verdict


@pytest.mark.parametrize("rate", [10, 1000])
@rows(
    ("resource", "share", "status", "text"),
    {
        "a timeout cuts every download": (ROUTE, 1.0, CUT, "are cut after their headers"),
        "a policy omits a path": (POLICY, 0.07, 403, "get status 403 from the gateways"),
        "a tenth goes to a missing service": (ROUTE, 0.1, 503, "get status 503 from the gateways"),
        "a route list omits a path": (ROUTE, 0.82, 404, "get status 404"),
        "a redirect applies to itself": (ROUTE, 1.0, 301, "calls to shop/web"),
    },
)
def test_the_gateways_own_failures_are_named_and_undone_within_30_s(rate, resource, share, status, text):
    streams = Streams(is_paced=True).run(30, calls(rate))
    change = streams.change(resources=(resource,), undo_state=UndoState.WATCHING)
    step = advance(streams.run(30, *mix(rate, share, status)).world, streams.plan, change, streams.changes)
    assert (step.state, text in step.detail) == (UndoState.UNDONE, True)
    (incident,) = named(streams)
    assert "audit record 1 by alice" in incident.summary
    assert incident.severity == ("critical" if share >= 0.2 else "warning")
    table = TrafficTable()
    table.update(0.0, streams.world, streams.plan, changes=streams.changes)
    assert table.services(WEB)[0].health == "failing"


@pytest.mark.parametrize("rate", [10, 1000])
def test_a_quota_per_minute_stays_one_incident_from_period_to_period(rate):
    streams = Streams().run(30, calls(rate))
    change = streams.change(resources=(SERVICE,))
    streams.run(32, calls(rate)).run(28, calls(rate, 429))
    for _ in range(3):
        assert outcome(streams, change) is Verdict.BROKEN
        assert [each.id for each in streams.run(32, calls(rate)).incidents] == [INCIDENT]
        streams.run(28, calls(rate, 429))


def test_an_address_list_that_omits_one_clusters_callers_is_an_incident_until_its_undo():
    streams = Streams().run(60, calls(1), calls(9, cluster="us"))
    change = streams.change()
    streams.run(400, calls(1, 403), calls(9, cluster="us"))
    streams.changes = []  # The managers have forgotten it.
    assert [
        (each.severity, each.clusters)
        for each in named(streams.run(5, calls(1, 403), calls(9, cluster="us")))
    ] == [("warning", ("eu",))]
    streams.changes = [change]
    undo = streams.change(undoes=change.record)
    assert named(streams.run(30, calls(1), calls(9, cluster="us"))) == []
    assert outcome(streams, undo) is Verdict.PASSED


@rows(
    ("before", "after", "fields", "expected"),
    {
        "a few have failed all along": (calls(0.5, 500), calls(0.5, 500), {}, Verdict.PASSED),
        "many have failed all along": (calls(5, 500), calls(5, 500), {}, UnknownCause.FAILURES),
        "they begin to fail": (calls(0.5), calls(0.5, 500), {}, UnknownCause.FAILURES),
        "they fail in a new way": (calls(0.5, 500), calls(0.5, 404), {}, UnknownCause.FAILURES),
        "an undo should have helped": (
            calls(0.5, 500),
            calls(0.5, 500),
            {"undoes": 7},
            UnknownCause.FAILURES,
        ),
    },
)
def test_a_cluster_whose_calls_all_fail_beside_a_busy_one(before, after, fields, expected):
    busy = calls(40, cluster="us")
    streams = Streams().run(90, before, busy)
    change = streams.change(**fields)
    assert outcome(streams.run(120, after, busy), change) is expected


def test_a_partial_failure_that_survives_its_undo_has_not_recovered():
    streams = Streams().run(60, calls(10))
    change = streams.change()
    undo = streams.run(30, *mix(10, 0.1, 403)).change(undoes=change.record, author="bob")
    assert outcome(streams.run(60, *mix(10, 0.1, 403)), undo) is UnknownCause.FAILURES
    assert "bob" not in named(streams)[0].summary


@rows(
    ("after", "expected"),
    {
        "a policy closes the port": ([calls(2, TCP_DENIED)], Verdict.BROKEN),
        "the port is gone": ([], UnknownCause.LITTLE_TRAFFIC),
        "nothing changes": ([calls(2, TCP)], Verdict.PASSED),
    },
)
def test_connections_count_apart_from_a_services_many_requests(after, expected):
    streams = Streams().run(60, calls(500), calls(2, TCP))
    change = streams.change()
    assert outcome(streams.run(30, calls(500), *after), change) is expected
    assert len(streams.incidents) == (expected is Verdict.BROKEN)


@rows(
    ("phases", "expected", "text"),
    {
        "a delay of 3 s": ([(60, calls(10, SLOW))], UnknownCause.SLOWER, "take more than 2048 ms"),
        "some of the backend's errors": ([(60, *mix(10, 0.3, 500))], UnknownCause.FAILURES, "the backend"),
        "a late outage": ([(40, calls(10)), (60, calls(10, 500))], UnknownCause.FAILURES, "status 500"),
        "late lost endpoints": ([(40, calls(10)), (60, calls(10, 503))], UnknownCause.FAILURES, "503"),
        "a pod restarts": ([(4, calls(10)), (4, calls(10, 503)), (50, calls(10))], UnknownCause.FAILURES, ""),
        "a late scanner": ([(40, calls(10)), (60, calls(10), calls(3, 404))], UnknownCause.FAILURES, "404"),
        "clients follow a redirect": ([(60, calls(10), calls(2, 301))], UnknownCause.FAILURES, "redirected"),
        "clients cancel": ([(60, *mix(10, 0.3, ABANDONED))], UnknownCause.FAILURES, "no response"),
    },
)
def test_what_the_change_may_not_have_caused_is_unknown_and_never_broken(phases, expected, text):
    streams = Streams().run(60, calls(10))
    change = streams.change(resources=(ROUTE,))
    for seconds, *phase in phases:
        for _ in range(seconds):
            assert outcome(streams.run(1, *phase), change) is not Verdict.BROKEN
    assert (outcome(streams, change), text in streams.judge(change).detail) == (expected, True)
    assert named(streams) == []


@rows(
    ("resource", "before", "after"),
    {
        "fewer than 1 % fail": (POLICY, [calls(1000)], mix(1000, 0.005, 403)),
        "fewer than ten fail": (POLICY, [calls(1)], mix(1, 0.15, 403)),
        "the change cannot cause them": (POLICY, [calls(10)], mix(10, 0.5, 404)),
        "the total does not rise": (POLICY, [calls(10), calls(3, 400)], [calls(10), calls(3, 403)]),
    },
)
def test_new_failures_below_the_first_rule_neither_break_nor_pass(resource, before, after):
    streams = Streams().run(60, *before)
    change = streams.change(resources=(resource,))
    assert outcome(streams.run(40, *after), change) is UnknownCause.FAILURES


@pytest.mark.parametrize(("rate", "seeds"), [(10, 20), (1000, 2)])
def test_harmless_changes_pass_beside_scanners_errors_slow_calls_and_an_idle_service(rate, seeds):
    noise = (calls(2, 404), calls(1, 403), calls(3, 404, UNKNOWN_HOST), calls(1, SLOW))
    usual, verdicts = (*mix(rate, 0.02, 503), *noise), []
    for seed in range(seeds):
        streams = Streams(seed).run(60, *usual)
        change = streams.change(WEB, CART, resources=(ROUTE,), scope=BACKENDS)
        verdicts.append(streams.run(120, *usual).judge(change).verdict)
        assert streams.opened == {}
    assert Verdict.BROKEN not in verdicts
    assert verdicts.count(Verdict.PASSED) >= 0.9 * seeds


def verdicts_by_seed(before, after, seconds=120, baseline_s=60, **fields):
    """Return the last verdict of each of 20 runs, or `BROKEN` if it ever had that."""
    found = []
    for seed in range(20):
        streams = Streams(seed, has_incidents=False).run(baseline_s, *before)
        change = streams.change(**{"resources": (ROUTE,), **fields})
        seen = [streams.run(5, *after).judge(change).verdict for _ in range(seconds // 5)]
        found.append(Verdict.BROKEN if Verdict.BROKEN in seen else seen[-1])
    return found


@pytest.mark.parametrize("status", [404, 500])
def test_no_harm_passes_behind_usual_failures_of_the_same_kind(status):
    noise = calls(1, status)
    assert Verdict.PASSED not in verdicts_by_seed([calls(10), noise], [*mix(10, 0.05, status), noise])


def test_rare_errors_do_not_keep_harmless_changes_from_passing():
    usual = [calls(10), calls(0.02, 403), calls(0.03, 404), calls(0.05, 503), calls(0.05, 500)]
    assert verdicts_by_seed(usual, usual).count(Verdict.PASSED) >= 18


@rows(
    ("scanner", "fields"),
    {
        "the change keeps every route": (calls(1, 404), {"scope": BACKENDS}),
        "the successes go on": (calls(6, 403), {"resources": (POLICY,)}),
    },
)
def test_a_scanner_that_starts_with_a_change_does_not_break_it(scanner, fields):
    assert Verdict.BROKEN not in verdicts_by_seed([calls(10)], [calls(10), scanner], 40, **fields)


def steps_by_seed(after, seconds, quiet_s=0, **options):
    """Return the first step of each of 20 watches of a service with 10 calls/s, or None."""
    found = []
    for seed in range(20):
        streams = Streams(seed, has_incidents=False, **options).run(60, calls(10))
        change = streams.change(resources=(ROUTE,), undo_state=UndoState.WATCHING)
        streams.run(quiet_s, calls(10))
        worlds = (streams.run(5, *after).world for _ in range(seconds // 5))
        steps = (advance(world, streams.plan, change, streams.changes) for world in worlds)
        found.append(next((step.state for step in steps if step), None))
    return found


@pytest.mark.parametrize("is_paced", [False, True])
@pytest.mark.parametrize(("rate", "quiet_s"), [(1, 0), (3, 0), (1, 15), (2, 45)])
def test_a_slow_scanner_that_starts_after_a_change_leaves_it_in_effect(rate, quiet_s, is_paced):
    steps = steps_by_seed([calls(10), calls(rate, 404)], 120, quiet_s, is_paced=is_paced)
    assert set(steps) == {UndoState.UNKNOWN}


@rows(
    ("share", "status", "is_paced"),
    {
        "steady callers lose few successes": (0.08, 403, True),
        "random callers lose many": (0.5, 403, False),
        "no scanner gets the status": (0.08, 503, False),
    },
)
def test_failures_that_are_no_scanners_are_undone_within_30_s(share, status, is_paced):
    assert set(steps_by_seed(mix(10, share, status), 30, is_paced=is_paced)) == {UndoState.UNDONE}


def from_two_clusters(*streams):
    return [calls(rate / 2, status, cluster=name) for rate, status, *_ in streams for name in ("eu", "us")]


@pytest.mark.parametrize("status", [503, (503, Outcome.REJECTED)])
def test_rare_failures_that_begin_late_in_one_cluster_do_not_pass(status):
    early, late = calls(0.5), calls(0.5, cluster="us")
    streams = Streams(is_paced=True).run(120, early, late)
    change = streams.change(resources=(ROUTE,))
    for report in range(1, 23):
        if report in (1, 5, 9, 13, 17, 21):
            streams.send(status, "eu")
        if report in (10, 14, 18, 22):
            streams.send(status, "us")
        streams.run(5, early, late)
    assert outcome(streams, change) is UnknownCause.FAILURES


def test_a_late_outage_in_one_cluster_does_not_add_to_rare_failures_in_another():
    usual = from_two_clusters(calls(10))
    streams = Streams().run(120, *usual)
    change = streams.change(resources=(ROUTE,))
    for _ in range(8):
        streams.send(503, "eu")
        streams.run(5, *usual)
    for _ in range(16):
        assert outcome(streams.run(5, calls(5), calls(5, 503, cluster="us")), change) is not Verdict.BROKEN


@pytest.mark.parametrize(
    ("rate", "baseline_s"), [(0.05, 120), (0.1, 120), (0.2, 120), (0.1, 30), (0.2, 30), (0.2, 15)]
)
def test_rare_usual_failures_in_two_clusters_break_no_change(rate, baseline_s):
    usual = from_two_clusters(calls(1), calls(rate, 503))
    assert Verdict.BROKEN not in verdicts_by_seed(usual, usual, baseline_s=baseline_s)


@pytest.mark.parametrize(("share", "expected"), [(0.05, Verdict.UNKNOWN), (0.5, Verdict.BROKEN)])
def test_a_short_baseline_proves_only_frequent_failures_to_be_new(share, expected):
    assert set(verdicts_by_seed([calls(4)], mix(4, share, 503), 60, baseline_s=15)) == {expected}


def test_a_limit_that_cuts_tcp_sessions_is_critical_and_undone_within_30_s():
    streams = Streams().run(60, calls(10, TCP))
    change = streams.change(resources=(f"DestinationRule/{WEB}",), undo_state=UndoState.WATCHING)
    step = advance(streams.run(20, calls(10, TCP_CUT)).world, streams.plan, change, streams.changes)
    assert (step.state, "closed by the gateways" in step.detail) == (UndoState.UNDONE, True)
    assert [each.next_step for each in streams.incidents] == ["Undo it with `gtm rollback 1`."]


def test_connections_that_fail_behind_a_peer_gateway_are_critical_and_undone():
    """The callers' gateways count successes. The peer gives up after 12 s."""
    streams = Streams().run(60, calls(5), calls(5, TCP))
    change = streams.change(resources=(f"DestinationRule/{WEB}",), undo_state=UndoState.WATCHING)
    streams.run(12, calls(5)).run(18, calls(5), calls(5, TCP), calls(5, TCP_FAILED_FOR_PEER, cluster="us"))
    assert advance(streams.world, streams.plan, change, streams.changes).state is UndoState.UNDONE
    (incident,) = streams.incidents
    assert incident.next_step == "Undo it with `gtm rollback 1`."
    assert "They fail in us." in incident.effect


def test_a_connection_that_fails_behind_a_peer_counts_once():
    """The caller's gateway counts it as a success, and the peer as a failure."""
    streams = Streams(is_paced=True).run(60, calls(10, TCP))
    streams.change(resources=(f"DestinationRule/{WEB}",))
    streams.run(30, calls(10, TCP), calls(10, TCP_FAILED_FOR_PEER, cluster="us"))
    (incident,) = streams.incidents
    assert re.search(r"(\d+) of \1 connections", incident.effect)


def test_a_policy_that_denies_clients_and_a_busier_scanner_is_broken():
    streams = Streams(is_paced=True).run(60, calls(10), calls(2, (404, Outcome.BACKEND)))
    change = streams.change()
    assert outcome(streams.run(30, calls(9), calls(3, 403)), change) is Verdict.BROKEN


def test_steady_successes_show_that_a_scanners_failures_hide_no_harm():
    usual, verdicts = (calls(10), calls(2, (404, Outcome.BACKEND))), []
    for seed in range(20):
        streams = Streams(seed, has_incidents=False, is_paced=True).run(120, *usual)
        change = streams.change(resources=(ROUTE,), scope=BACKENDS)
        verdicts.append(streams.run(120, *usual).judge(change).verdict)
    assert verdicts.count(Verdict.PASSED) >= 18


@pytest.mark.parametrize("status", [403, 404, 503])
def test_5_percent_are_named_within_30_s_once_ten_calls_have_failed(status):
    """Of callers at random times, fewer than ten fail within 30 s in one run of 14."""
    for seed in range(20):
        streams = Streams(seed, has_incidents=False).run(60, calls(10))
        change = streams.change(resources=(ROUTE,))
        streams.run(30, *mix(10, 0.05, status))
        has_ten = streams.sent[WEB, status] >= 10
        assert bool(streams.judge(change).harms) == has_ten, seed


@rows(
    ("scope", "after", "expected"),
    {
        "clients follow it": (FINAL_REDIRECT, [calls(100), calls(30, 301)], Verdict.PASSED),
        "clients do not": (FINAL_REDIRECT, mix(100, 0.3, 301), UnknownCause.FAILURES),
        "it may loop": (ChangeScope(), [calls(100), calls(30, 301)], UnknownCause.FAILURES),
    },
)
def test_a_redirect_passes_only_if_it_cannot_loop_and_the_successes_go_on(scope, after, expected):
    streams = Streams().run(60, calls(100))
    change = streams.change(resources=(ROUTE,), scope=scope)
    assert outcome(streams.run(60, *after), change) is expected


@rows(
    ("before", "scope", "is_named"),
    {
        "the errors are new": ([calls(10)], ChangeScope(), True),
        "they are older": (mix(10, 0.3, 500), ChangeScope(), False),
        "the change created the service": ([], ChangeScope(created=(WEB,)), False),
    },
)
def test_an_incident_advises_only_a_rollback_that_can_end_a_backends_errors(before, scope, is_named):
    streams = Streams().run(60, *before)
    streams.change(resources=(ROUTE,), scope=scope)
    signals = Map({ServiceKey.parse(WEB): Map({"us": Signal(attempts=600, errors=180, window_s=60.0)})})
    streams.run(20, *mix(10, 0.3, 500)).edit_world = lambda world: world.evolve(signals=signals)
    for seconds in (5, 150):  # The second is after the watch.
        (incident,) = named(streams.run(seconds, *mix(10, 0.3, 500)))
        assert ("`gtm rollback 1`" in incident.next_step) is is_named


@rows(
    ("healthy_s", "is_watched", "scope", "is_named"),
    {
        "the outage follows the change": (0, True, ChangeScope(), True),
        "it begins a minute later": (60, True, ChangeScope(), False),
        "it begins after the watch": (200, True, ChangeScope(), False),
        "it follows an unmeasured change": (0, False, ChangeScope(), True),
        "it begins a minute after that": (60, False, ChangeScope(), False),
        "the change cannot cause it": (0, True, TIMEOUTS, False),
    },
)
def test_the_advice_names_a_change_only_if_the_errors_begin_with_it(healthy_s, is_watched, scope, is_named):
    streams = Streams().run(60 if is_watched else 5, calls(10))
    streams.change(resources=(ROUTE,), scope=scope)
    streams.run(healthy_s, calls(10))
    signals = Map({ServiceKey.parse(WEB): Map({"us": Signal(attempts=600, errors=300, window_s=60.0)})})
    streams.run(5, *mix(10, 0.5, 500)).edit_world = lambda world: world.evolve(signals=signals)
    (incident,) = named(streams.run(10, *mix(10, 0.5, 500)))
    assert ("`gtm rollback 1`" in incident.next_step) is is_named


def test_a_shutdown_of_some_callers_excuses_no_later_change():
    streams = Streams().run(60, calls(0.5), calls(10, cluster="us"))
    streams.change(intended=True)
    assert named(streams.run(300, calls(0.5, 403), calls(10, cluster="us"))) == []
    assert services_shut_down(streams.world, streams.plan, streams.changes) == []
    change = streams.change(undo_state=UndoState.WATCHING)
    (incident,) = streams.run(15, calls(0.5, 403), calls(10, 403, cluster="us")).incidents
    assert incident.next_step == "Undo it with `gtm rollback 2`."
    assert advance(streams.world, streams.plan, change, streams.changes).state is UndoState.UNDONE


def test_a_partial_failure_counts_against_the_change_that_it_follows():
    streams = Streams().run(60, calls(10))
    harmless = streams.change()
    culprit = streams.run(30, calls(10)).change()
    later = streams.run(30, *mix(10, 0.1, 403)).change()
    streams.run(30, *mix(10, 0.1, 403))
    assert [outcome(streams, each) is Verdict.BROKEN for each in (harmless, culprit, later)] == [
        False,
        True,
        False,
    ]
    assert streams.judge(culprit).other_suspects == ()


@rows(
    ("scope", "text"),
    {
        "a static record": (ChangeScope(unmeasured=("the static records",)), "measure the static records"),
        "an idle service loses a name": (ChangeScope(losing=(CART,)), "the idle service shop/cart"),
    },
)
def test_a_change_does_not_pass_with_an_unmeasured_part(scope, text):
    streams = Streams().run(30, calls(10))
    change = streams.change(WEB, CART, scope=scope)
    assert outcome(streams.run(30, calls(10)), change) is UnknownCause.UNMEASURED
    assert text in streams.judge(change).detail


def test_a_name_that_clients_miss_breaks_only_the_change_that_removed_it():
    streams, host = Streams().run(30, calls(10)), "web.example.com"
    removal, other = streams.change(scope=ChangeScope(lost_names=(host,))), streams.change()
    node = WitnessHeartbeat(instance="dns", sequence=1, removed_names={host: 9})
    streams.edit_world = lambda world: world.evolve(heartbeats=world.heartbeats.set("dns", node))
    streams.run(30, calls(10))
    assert (outcome(streams, removal), outcome(streams, other)) == (Verdict.BROKEN, Verdict.PASSED)


@pytest.mark.parametrize(("after_s", "is_broken"), [(-1, False), (0, True), (30, True), (31, False)])
def test_a_name_that_loses_its_last_healthy_address_within_30_s(after_s, is_broken):
    streams = Streams().run(30)
    change = streams.change(resources=(SERVICE,), scope=ChangeScope(reconfigured=(WEB,)))
    web = streams.plan.services[WEB]
    clusters = {"us": msgspec.structs.replace(web.clusters["us"], healthy=0)}
    web = msgspec.structs.replace(web, hosts=("web.example.com",), clusters=clusters)
    streams.plan = msgspec.structs.replace(streams.plan, services={WEB: web})
    ledger = ServiceLedger(out={"us/public": OutOfRotation(at=30 + after_s, reason="unhealthy")})
    streams.world = streams.world.evolve(service_ledgers=Map({ServiceKey.parse(WEB): ledger}))
    assert outcome(streams, change) is (Verdict.BROKEN if is_broken else UnknownCause.FAILURES)


@rows(
    ("counts", "own", "expected"),
    {
        "its successes prove too little": ({"successes": 300}, calls(1), UnknownCause.UNMEASURED),
        "its outage counts": ({"failures": 300, "is_failing": True}, calls(1, 403), Verdict.BROKEN),
        "the others' failures count": ({"successes": 300}, calls(1, 403), Verdict.BROKEN),
    },
)
def test_beside_an_agent_of_the_minimum_version(counts, own, expected):
    streams = Streams().run(60, calls(1))
    change = streams.change()
    sample = ResponseSample(service=WEB, window_s=30, usual_per_s=10, status=403, changes=(1,), **counts)
    streams.edit_world = lambda world: world.evolve(
        signal_reports=world.signal_reports.set(
            "us", Map({RESPONSES_SHARD: SignalReport(responses=(sample,))})
        ),
        gateways=Map({name: Map({"gw": GatewayStatus(connected=True)}) for name in ("eu", "us")}),
    )
    assert outcome(streams.run(40, own), change) is expected
    assert expected is Verdict.BROKEN or streams.judge(change).detail.endswith("the gateways of us")


def test_a_new_service_that_fails_has_broken_no_call():
    streams = Streams().run(30, calls(4, 404, UNKNOWN_HOST))
    change = streams.change(resources=(SERVICE,))
    streams.run(30, calls(4, 403))
    assert outcome(streams, replace(change, scope=ChangeScope(created=(WEB,)))) is UnknownCause.FAILURES


def test_a_bad_change_that_is_applied_again_after_its_undo_is_broken_again():
    streams = Streams(is_paced=True).run(60, calls(10))
    first = streams.change()
    streams.run(33, *mix(10, 0.2, 403)).change(undoes=first.record)
    again = streams.run(1, *mix(10, 0.2, 403)).run(20, calls(10)).change()
    judgement = streams.run(20, *mix(10, 0.2, 403)).judge(again)
    assert (judgement.verdict, judgement.other_suspects) == (Verdict.BROKEN, ())


@pytest.mark.parametrize("seed", range(5))
def test_no_scanner_explains_closed_connections_whose_destination_the_change_removed(seed):
    streams = Streams(seed=seed).run(60, calls(10, TCP))
    change = streams.change(
        resources=(ROUTE,), scope=ChangeScope(losing=(WEB,)), undo_state=UndoState.WATCHING
    )
    streams.run(30, calls(9, TCP), calls(1, TCP_DENIED))
    assert advance(streams.world, streams.plan, change, streams.changes).state is UndoState.UNDONE


@pytest.mark.parametrize("seed", range(5))
def test_a_quiet_port_that_a_policy_closes_is_undone_after_an_uneven_baseline(seed):
    streams = Streams(seed=seed).run(5, calls(1, TCP)).run(35).run(35, calls(1, TCP))
    change = streams.change(undo_state=UndoState.WATCHING)
    streams.run(30, calls(1, TCP_DENIED))
    assert advance(streams.world, streams.plan, change, streams.changes).state is UndoState.UNDONE


@rows(
    ("pause_s", "rate", "expected"),
    {
        "the failures would have shown before": (40, 4, Verdict.PASSED),
        "the changes are close together": (5, 4, UnknownCause.FAILURES),
        "the calls are too rare to tell": (15, 0.5, UnknownCause.FAILURES),
    },
)
def test_failures_at_a_shared_host_count_against_the_change_that_they_follow(pause_s, rate, expected):
    streams, usual = (
        Streams().run(60, calls(10), calls(10, service=CART)),
        (calls(10), calls(10, service=CART)),
    )
    first = streams.change(resources=(ROUTE,))
    second = streams.run(pause_s, *usual).change(CART, resources=(f"HTTPRoute/{CART}",))
    streams.run(60, *usual, calls(rate, (500, Outcome.REJECTED), SHARED_HOST))
    assert (outcome(streams, first), outcome(streams, second)) == (expected, UnknownCause.FAILURES)


def test_a_short_burst_at_a_shared_host_does_not_count_against_an_earlier_change():
    streams = Streams().run(60, calls(10))
    first = streams.change(resources=(ROUTE,))
    streams.run(5, calls(10)).change(CART, resources=(f"GlobalService/{CART}",))
    streams.run(5, calls(10), calls(2, (500, Outcome.REJECTED), SHARED_HOST)).run(110, calls(10))
    assert outcome(streams, first) is Verdict.PASSED


def test_stray_calls_before_the_traffic_began_do_not_delay_an_outage():
    streams = Streams().run(5, calls(1)).run(60).run(30, calls(10))
    change = streams.change(resources=(ROUTE,))
    assert outcome(streams.run(25, calls(10, (404, Outcome.BACKEND))), change) is Verdict.BROKEN


def test_the_callers_of_a_new_host_do_not_hide_that_others_are_denied():
    streams = Streams(is_paced=True).run(60, calls(10))
    plans = streams.plan.services
    streams.plan = msgspec.structs.replace(
        streams.plan, services={**plans, WEB: msgspec.structs.replace(plans[WEB], hosts=("new.example.com",))}
    )
    streams.change(resources=(f"GlobalService/{WEB}", POLICY), scope=ChangeScope(reconfigured=(WEB,)))
    assert len(named(streams.run(30, calls(10), calls(4, 403)))) == 1


def test_a_change_that_affects_no_service_says_so():
    streams = Streams().run(60, calls(10))
    change = replace(streams.change(), services=AffectedServices())
    judgement = streams.run(30, calls(10)).judge(change)
    assert (judgement.verdict, judgement.detail) == (
        Verdict.UNKNOWN,
        "the change alters no service's settings",
    )
