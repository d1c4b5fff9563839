# SPDX-License-Identifier: Apache-2.0
"""When 4xx responses and hung attempts count as a cluster's failures."""

import pytest

from gtm.health.gray_failure import GrayFailureDetector
from gtm.health.shift_context import ShiftContext
from gtm.health.shift_harm import client_error_outliers, local_callers_fail_too, with_all_failures
from gtm.health.shift_review import ShiftChecks
from gtm.model.document.gray_failure import GrayFailurePart
from gtm.model.document.service_routing import RampPart
from gtm.model.impairment import Impairment, ImpairmentEvidence, ShiftBlocker, Symptom
from gtm.model.signals import UNANSWERED_BUCKET, CallerClass, Signal

DETECTOR = GrayFailureDetector(GrayFailurePart())


def sample(attempts, *, rejected=0, hung=0, window_s=30.0, by_outcome=True, **fields):
    """`rejected` is the number of 4xx responses."""
    return Signal(
        attempts=attempts,
        window_s=window_s,
        by_outcome=by_outcome,
        statuses={403: rejected},
        latency=(*[0] * UNANSWERED_BUCKET, hung),
        **fields,
    )


@pytest.mark.parametrize(
    ("signal", "reference", "failures"),
    [
        pytest.param(sample(10, rejected=4), sample(10), 0, id="4xx that may be chance"),
        pytest.param(sample(10, hung=4), sample(10), 0, id="hangs that may be chance"),
        pytest.param(sample(1000, rejected=300), sample(10), 0, id="reference that may be chance"),
        pytest.param(sample(10, rejected=3), sample(1000, rejected=80), 0, id="small sample"),
        pytest.param(sample(20, rejected=6), sample(1000, rejected=80), 0, id="likely but not certain"),
        pytest.param(sample(1000, rejected=300), sample(20), 0, id="reference likely but not certain"),
        pytest.param(sample(1000, rejected=400), sample(1000), 400, id="certain 4xx"),
        pytest.param(sample(1000, hung=400), sample(1000), 400, id="certain hangs"),
        pytest.param(sample(9, rejected=9), sample(1000), 0, id="below the smallest sample"),
        pytest.param(sample(1000, rejected=1000), sample(9), 0, id="reference below the smallest sample"),
        pytest.param(sample(10, rejected=10), sample(10), 10, id="smallest sample"),
        pytest.param(sample(1000, rejected=200), sample(1000), 0, id="20 points more"),
        pytest.param(sample(1000, rejected=201), sample(1000), 201, id="over 20 points more"),
        pytest.param(sample(1000, rejected=240), sample(1000, rejected=50), 0, id="19 points more"),
        pytest.param(sample(1000, rejected=260), sample(1000, rejected=50), 260, id="21 points more"),
        pytest.param(sample(1000, rejected=550), sample(1000, rejected=200), 0, id="below the factor"),
        pytest.param(sample(1000, rejected=650), sample(1000, rejected=200), 650, id="above the factor"),
        pytest.param(sample(1000, rejected=400), sample(1000, by_outcome=False), 0, id="4xx not reported"),
        pytest.param(sample(1000, errors=100, hung=400), sample(1000), 400, id="timeouts count once"),
        pytest.param(sample(1000, errors=500, rejected=150), sample(1000), 650, id="share of the responses"),
        pytest.param(sample(100, errors=60, rejected=60), sample(1000), 100, id="at most all attempts"),
    ],
)
def test_4xx_and_hangs_are_failures_only_if_certainly_far_more_than_the_reference(
    signal, reference, failures
):
    assert with_all_failures(DETECTOR, signal, reference).errors == failures


@pytest.mark.parametrize(
    ("signal", "peer", "is_outlier"),
    [
        (sample(1000, rejected=400), sample(1000), True),
        (sample(1000, rejected=400), sample(1000, rejected=400), False),
        (sample(1000, rejected=400), sample(1000, by_outcome=False), False),
        (sample(1000, errors=500, rejected=200), sample(1000), False),
        (sample(19, rejected=19), sample(1000), False),
        (sample(20, rejected=20), sample(1000), True),
        (sample(20, rejected=4, errors=10, window_s=5.0), sample(1000), False),
    ],
)
def test_a_new_4xx_outlier_needs_enough_requests_and_far_more_4xx_than_its_peers(signal, peer, is_outlier):
    outliers = dict(client_error_outliers(DETECTOR, {"us": peer, "eu": signal}))
    assert {name: peers.attempts for name, peers in outliers.items()} == ({"eu": 1000} if is_outlier else {})


@pytest.mark.parametrize(
    ("signal", "peer_4xx", "remains"),
    [
        pytest.param(sample(20, window_s=14.0), 0, True, id="short sample without 4xx"),
        pytest.param(sample(100, window_s=14.0), 0, False, id="short but clear sample"),
        pytest.param(sample(10, window_s=15.0), 0, False, id="longer sample without 4xx"),
        pytest.param(sample(20, rejected=1), 0, True, id="few 4xx that may be chance"),
        pytest.param(sample(30, rejected=1), 0, False, id="clearly too few 4xx"),
        pytest.param(sample(1000, rejected=400), 310, True, id="over 10 points more than the peers"),
        pytest.param(sample(1000, rejected=400), 350, False, id="under 10 points more than the peers"),
    ],
)
def test_a_4xx_outlier_remains_until_its_sample_clearly_shows_a_recovery(signal, peer_4xx, remains):
    signals = {"us": sample(1000, rejected=peer_4xx), "eu": signal}
    assert ("eu" in dict(client_error_outliers(DETECTOR, signals, {"eu"}))) is remains


@pytest.mark.parametrize(
    ("local_counts", "expected"),
    [
        ([(10, 2), None], False),
        ([(12, 3), None], True),
        ([(5, 5), (5, 0)], True),
        ([(9, 9), None], False),
        ([None, None], False),
    ],
)
def test_local_callers_share_the_errors_from_half_of_the_overall_error_ratio(local_counts, expected):
    signals = [
        sample(100, errors=50, callers={CallerClass.LOCAL: counts} if counts else {})
        for counts in local_counts
    ]
    assert local_callers_fail_too(signals) is expected


@pytest.mark.parametrize(("receiver_errors", "blocker"), [(90, None), (150, ShiftBlocker.PEERS_DEGRADED)])
def test_a_shift_for_latency_is_undone_if_it_fails_over_one_percent_more_requests(receiver_errors, blocker):
    context = ShiftContext(
        now=1000.0,
        detector=DETECTOR,
        ramp_settings=RampPart(),
        clusters_in_rotation=("eu", "us"),
        signal_by_cluster={"eu": sample(10_000), "us": sample(10_000, errors=receiver_errors)},
        forced_up_clusters=(),
        is_idle_by_plan=lambda _cluster: False,
        receivers_of=lambda _cluster: ("us",),
        receiver_utilisation_without=lambda _cluster, _others: 0.5,
        may_fail_back=lambda _impairment: True,
    )
    slow = Impairment(evidence=ImpairmentEvidence(symptom=Symptom.LATENCY), percent=5)
    assert ShiftChecks(context, "eu", slow, {}).reason_to_undo() is blocker


def test_a_peer_that_reports_no_statuses_does_not_dilute_the_comparison_of_4xx():
    signals = {name: sample(1000, rejected=400) for name in ("eu", "us")}
    signals["ap"] = sample(100_000, by_outcome=False)
    assert dict(client_error_outliers(DETECTOR, signals)) == {}
    signals["us"] = sample(1000)
    assert dict(client_error_outliers(DETECTOR, signals))["eu"].attempts == 1000
