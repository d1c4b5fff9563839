# SPDX-License-Identifier: Apache-2.0
from hypothesis import given
from hypothesis import strategies as st

from gtm.health.hysteresis import RiseFallThresholds
from gtm.model.ids import Side
from gtm.model.vote import GatewayReachability
from gtm.monitor.witness.votes import ClusterProbeTally, WitnessProbeResult, apply_probe_round, restore_tally

T = RiseFallThresholds(rise=5, fall=3)
IN, OUT = ("g1", Side.INGRESS), ("g1", Side.PUBLIC)
OFFERED = (IN, OUT)


def rounds(tally: ClusterProbeTally, *oks: bool, start: int = 1) -> ClusterProbeTally:
    for number, ok in enumerate(oks, start):
        outcome = WitnessProbeResult(ok, 10.0 if ok else None)
        tally = apply_probe_round(
            tally, OFFERED, {IN: outcome, OUT: WitnessProbeResult(True, 10.0)}, number, T
        )
    return tally


def test_a_listener_is_down_after_three_failures_and_up_after_five_successes() -> None:
    up = rounds(ClusterProbeTally(), True)
    assert up.vantage.gateways == {"g1": GatewayReachability(ingress=True, public=True, changed_round=1)}
    two = rounds(up, False, False, start=2)
    assert two.vantage == up.vantage
    down = rounds(two, False, start=4)
    assert down.vantage.gateways == {"g1": GatewayReachability(ingress=False, public=True, changed_round=4)}
    four = rounds(down, True, True, True, True, start=5)
    assert four.vantage == down.vantage
    assert rounds(four, True, start=9).vantage.gateways["g1"].ingress is True


def test_a_listener_keeps_its_vote_without_a_probe_result_until_it_is_removed() -> None:
    up = rounds(ClusterProbeTally(), True)
    same = apply_probe_round(up, OFFERED, {}, 2, T)
    assert same.vantage == up.vantage
    assert apply_probe_round(up, (OUT,), {}, 2, T).vantage.gateways == {
        "g1": GatewayReachability(ingress=None, public=True, changed_round=2)
    }
    assert apply_probe_round(up, (), {}, 2, T).vantage.gateways == {}


def test_a_load_balancer_gets_no_vote_until_its_first_response() -> None:
    failed = WitnessProbeResult(ok=False, failure_reason="timeout", is_ignored_until_first_reply=True)
    tally = ClusterProbeTally()
    for number in range(1, 9):
        tally = apply_probe_round(tally, (OUT,), {OUT: failed}, number, T)
    assert tally.vantage.gateways == {}
    tally = apply_probe_round(
        tally, (OUT,), {OUT: WitnessProbeResult(ok=True, is_ignored_until_first_reply=True)}, 9, T
    )
    for number in range(10, 13):
        assert tally.vantage.gateways["g1"].public is True
        tally = apply_probe_round(tally, (OUT,), {OUT: failed}, number, T)
    assert tally.vantage.gateways["g1"].public is False
    again = apply_probe_round(restore_tally(tally.vantage), (OUT,), {OUT: failed}, 13, T)
    assert again.vantage.gateways["g1"].public is False, "a restart forgets no verdict here either"


def test_a_restored_tally_keeps_its_votes() -> None:
    down = rounds(ClusterProbeTally(), False, False, False)
    again = restore_tally(down.vantage)
    assert again.vantage == down.vantage
    assert rounds(again, True, True, True, True, start=10).vantage.gateways == down.vantage.gateways


def one_round_trip(tally: ClusterProbeTally, milliseconds: float) -> ClusterProbeTally:
    return apply_probe_round(tally, (IN,), {IN: WitnessProbeResult(True, milliseconds)}, 1, T)


def test_the_round_trip_time_is_republished_only_outside_its_tolerance() -> None:
    tally = one_round_trip(ClusterProbeTally(), 100.0)
    assert tally.vantage.round_trip_ms == 100.0
    for _ in range(50):
        tally = one_round_trip(tally, 115.0)
    assert tally.vantage.round_trip_ms == 100.0
    for _ in range(50):
        tally = one_round_trip(tally, 150.0)
    published = tally.vantage.round_trip_ms
    assert published is not None
    assert 120 < published <= 150


def test_latency_spikes_do_not_raise_the_published_round_trip_time() -> None:
    tally = one_round_trip(ClusterProbeTally(), 20.0)
    for waited in (900.0, 400.0, 21.0, 700.0) * 5:
        tally = one_round_trip(tally, waited)
        assert tally.vantage.round_trip_ms == 20.0
    assert one_round_trip(tally, 12.0).vantage.round_trip_ms == 12.0, "a shorter way counts at once"


@given(st.lists(st.floats(0.1, 1000), min_size=1, max_size=50))
def test_the_published_round_trip_time_stays_within_20_percent_or_5_ms(times: list[float]) -> None:
    tally = ClusterProbeTally()
    for milliseconds in times:
        tally = one_round_trip(tally, milliseconds)
        assert tally.published_rtt_ms is not None
        assert tally.round_trip_ms is not None
        off = abs(tally.published_rtt_ms - tally.round_trip_ms)
        assert off <= max(0.2 * tally.published_rtt_ms, 5.0) + 0.05
