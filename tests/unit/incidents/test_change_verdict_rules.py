# SPDX-License-Identifier: Apache-2.0
"""Each condition and limit of the verdict on a change, in tables."""

import msgspec

from gtm.incidents.change_verdict import UnknownCause, Verdict, change_verdict, recovery_verdict
from gtm.model.affected_services import AffectedServices
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.plan import Liveness
from gtm.model.recent_changes import RecentChange
from gtm.model.report import GatewayStatus, LoadReport, ServiceLoad
from gtm.model.signals import RESPONSES_SHARD, ResponseSample, Signal, SignalReport
from gtm.model.single_active import ActiveRecord
from gtm.model.vote import WitnessHeartbeat
from gtm.routing.compute import compute_plan
from tests.support.tables import rows
from tests.unit.routing import worlds

WEB, CART = "shop/web", "shop/cart"
WEB_KEY = ServiceKey.parse(WEB)
WORLD = worlds.world(healthy={"eu": 10, "us": 10})
PLAN, _ = compute_plan(WORLD)
CHANGE = RecentChange(
    record=5, resources=(f"GlobalService/{WEB}",), services=AffectedServices(services=(WEB, CART))
)
BROKEN, PASSED = Verdict.BROKEN, Verdict.PASSED
PARTIAL, QUIET = UnknownCause.PARTIAL_FAILURE, UnknownCause.TOO_LITTLE_TRAFFIC
EARLIER, LATER = UnknownCause.EARLIER_OUTAGE, UnknownCause.LATER_CHANGE
NOT_COUNTED, LOST_TRAFFIC = UnknownCause.NOT_COUNTED, UnknownCause.LOST_TRAFFIC


def sample(successes=100, failures=0, *, usual=100, window_s=10, **fields):
    """The calls since the change. `usual` is the number of successes that such a window had before."""
    return ResponseSample(
        **{"service": WEB, "changes": (5,), **fields},
        window_s=window_s,
        usual_per_s=usual / window_s,
        successes=successes,
        failures=failures,
    )


def failing(successes=0, failures=100, **fields):
    return sample(successes, failures, is_failing=True, **fields)


def world_with(samples, **fields):
    """The first sample comes from the callers in eu, and the second from those in us."""
    reports = {
        cluster: Map({RESPONSES_SHARD: SignalReport(responses=(each,))})
        for cluster, each in zip(("eu", "us"), samples, strict=False)
    }
    return WORLD.evolve(signal_reports=Map(reports), **fields)


def decide(samples, plan=PLAN, **fields):
    """Return the verdict, or the cause if it is unknown."""
    verdict = change_verdict(world_with(samples, **fields), plan, CHANGE)
    return verdict.cause or verdict.verdict


def loads(cluster, *rates, service=WEB):
    each = (ServiceLoad(service=service, source="clients", requests_per_second=rate) for rate in rates)
    return {"loads": Map({cluster: Map({"0": LoadReport(loads=tuple(each))})})}


@rows(
    ("samples", "expected"),
    {
        "20 calls succeed": ([sample(20, usual=20)], PASSED),
        "19 calls are too few": ([sample(19, usual=19)], QUIET),
        "9 s are long enough": ([sample(window_s=9)], PASSED),
        "one report is too short": ([sample(window_s=5)], QUIET),
        "a tenth of the calls fails": ([sample(90, 10)], PASSED),
        "more than a tenth fails": ([sample(89, 11)], PARTIAL),
        "new callers fail": ([sample(100, 500)], PASSED),
        "growth elsewhere does not cancel failures": ([sample(50, 50), sample(200)], PARTIAL),
        "half of the calls remain": ([sample(50)], PASSED),
        "less than half remains": ([sample(49)], LOST_TRAFFIC),
        "40 usual calls have stopped": ([sample(0, usual=40)], LOST_TRAFFIC),
        "39 usual calls are too few to miss": ([sample(0, usual=39)], QUIET),
        "half of the calls remain in one report": ([sample(50, window_s=5)], QUIET),
        "an agent has not seen the change": ([sample(), sample(changes=(4,))], NOT_COUNTED),
    },
)
def test_a_change_passes_only_on_enough_successes(samples, expected):
    assert decide(samples) is expected


@rows(
    ("samples", "expected"),
    {
        "all calls fail": ([failing()], BROKEN),
        "20 calls fail in 9 s": ([failing(0, 20, window_s=9)], BROKEN),
        "19 calls are too few": ([failing(0, 19)], PARTIAL),
        "a tenth still succeeds": ([failing(10, 90)], BROKEN),
        "more than a tenth still succeeds": ([failing(11, 89)], PARTIAL),
        "another cluster's callers succeed": ([failing(), sample()], PARTIAL),
        "the failures began before any change": ([failing(changes=())], EARLIER),
        "the failures began after an earlier change": ([failing(changes=(4,))], EARLIER),
        "the failures began after a later change": ([failing(changes=(6,))], LATER),
        "one cluster's callers failed before": ([failing(), failing(changes=())], EARLIER),
        "only one agent still lists the change beside a later one": (
            [failing(changes=(5, 6)), failing(changes=(6,))],
            LATER,
        ),
        "no call succeeded before": ([failing(usual=0)], EARLIER),
        "the shutdown is deliberate": ([failing(is_intended=True)], UnknownCause.INTENDED),
        "calls succeeded until a later change": ([failing(changes=(5, 6), survived_change=5)], LATER),
        "calls succeeded for a while, and nothing else changed": ([failing(survived_change=5)], BROKEN),
        "calls succeeded only after an earlier change": (
            [failing(changes=(4, 5, 6), survived_change=4)],
            BROKEN,
        ),
    },
)
def test_a_change_is_blamed_only_for_an_outage_that_follows_it(samples, expected):
    assert decide(samples) is expected


REMOVED_NAME = WitnessHeartbeat(instance="dns", sequence=1, removed_names={"web.example.com": 9})
ASKS_FOR_REMOVED_NAME = {"heartbeats": WORLD.heartbeats.set("dns", REMOVED_NAME)}
OLD_GATEWAY = {"gateways": Map({"us": Map({"gw": GatewayStatus(connected=True)})})}
SERVED_CALLS = {"signals": Map({WEB_KEY: Map({"us": Signal(attempts=600, window_s=60.0)})})}


@rows(
    ("samples", "state", "expected"),
    {
        "a tenth as many calls is not counted": ([sample()], loads("us", 1), PASSED),
        "more calls are not counted": ([sample()], loads("us", 0.6, 0.6), NOT_COUNTED),
        "the load is that of the sample": ([sample()], loads("eu", 10), PASSED),
        "the load is another service's": ([sample()], loads("us", 10, service=CART), PASSED),
        "the load is a deleted cluster's": ([sample()], loads("gone", 10), PASSED),
        "uncounted calls may succeed": ([failing()], loads("us", 10), PARTIAL),
        "endpoints get calls that no agent counts": ([], SERVED_CALLS, NOT_COUNTED),
        "a gateway cannot count": ([sample()], OLD_GATEWAY, NOT_COUNTED),
        "a gateway cannot count, and the others are quiet": ([], OLD_GATEWAY, NOT_COUNTED),
        "a gateway cannot count, and the others fail": ([failing()], OLD_GATEWAY, BROKEN),
        "clients ask for a removed name": ([sample()], ASKS_FOR_REMOVED_NAME, UnknownCause.NAME_REMOVED),
    },
)
def test_a_change_does_not_pass_while_callers_may_fail_unseen(samples, state, expected):
    assert decide(samples, **state) is expected


WITHOUT_ENDPOINTS, _ = compute_plan(worlds.world(healthy={"eu": 0, "us": 0}))
WITH_ONE_CLUSTER, _ = compute_plan(worlds.world(healthy={"eu": 0, "us": 10}))
SURVIVED = failing(survived_change=5)


def with_lost_cluster(plan):
    lost = msgspec.structs.replace(plan.clusters["us"], liveness=Liveness.LOST)
    return msgspec.structs.replace(plan, clusters={**plan.clusters, "us": lost})


@rows(
    ("samples", "plan", "expected"),
    {
        "the endpoints fail later": ([SURVIVED], WITHOUT_ENDPOINTS, UnknownCause.SERVICE_DOWN),
        "the endpoints fail at once": ([failing()], WITHOUT_ENDPOINTS, BROKEN),
        "the endpoints fail, but no call has yet": ([sample()], WITHOUT_ENDPOINTS, PASSED),
        "one cluster keeps its endpoints": ([SURVIVED], WITH_ONE_CLUSTER, BROKEN),
        "the change deleted the service": ([SURVIVED], msgspec.structs.replace(PLAN, services={}), BROKEN),
        "a cluster is lost": ([failing()], with_lost_cluster(PLAN), UnknownCause.LOST_CLUSTER),
        "a lost cluster had the last endpoints": (
            [SURVIVED],
            with_lost_cluster(WITHOUT_ENDPOINTS),
            UnknownCause.LOST_CLUSTER,
        ),
    },
)
def test_a_change_is_not_blamed_for_a_later_loss_of_endpoints(samples, plan, expected):
    assert decide(samples, plan) is expected


@rows(
    ("switchover", "expected"),
    {"it is in progress": (object(), UnknownCause.SWITCHOVER), "it has finished": (None, BROKEN)},
)
def test_a_change_is_not_blamed_for_a_switchover(switchover, expected):
    record = ActiveRecord(cluster="us", change_id="1", switchover=switchover)
    assert decide([failing()], active=Map({WEB_KEY: record})) is expected


def test_an_unknown_verdict_gives_its_reason():
    assert change_verdict(WORLD, PLAN, CHANGE).reason == "there is too little traffic"


@rows(
    ("samples", "expected", "services"),
    {
        "both services pass": ([sample(), sample(service=CART)], PASSED, (CART, WEB)),
        "one is broken": ([sample(), failing(service=CART)], BROKEN, (CART,)),
        "one has more failures": ([sample(), sample(50, 50, service=CART)], PARTIAL, (CART,)),
        "one is quiet": ([sample(), sample(1, usual=1, service=CART)], PASSED, (WEB,)),
        "both are quiet": ([sample(1, usual=1, service=CART)], QUIET, (CART, WEB)),
        "an unaffected service fails": ([sample(), failing(service="shop/other")], PASSED, (WEB,)),
    },
)
def test_the_worst_service_decides(samples, expected, services):
    verdict = change_verdict(world_with(samples), PLAN, CHANGE)
    assert (verdict.cause or verdict.verdict, verdict.services) == (expected, services)


@rows(
    ("samples", "plan", "expected"),
    {
        "calls succeed after the undo": ([sample(changes=(5, 6))], PLAN, PASSED),
        "the callers have left": ([], PLAN, QUIET),
        "calls still fail": ([failing()], PLAN, BROKEN),
        "calls fail while a cluster is lost": (
            [failing()],
            with_lost_cluster(PLAN),
            UnknownCause.LOST_CLUSTER,
        ),
    },
)
def test_clients_have_recovered_only_if_their_calls_succeed(samples, plan, expected):
    verdict = recovery_verdict(world_with(samples), plan, 6, [WEB])
    assert (verdict.cause or verdict.verdict) is expected
