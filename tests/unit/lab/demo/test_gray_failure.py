# SPDX-License-Identifier: Apache-2.0
"""How the demo evaluates a gray failure."""

import pytest

from gtm.lab.demo.gray_failure import GrayFailureDemoResult, evaluate_shift, summarize_caller_traffic
from gtm.lab.demo.results import StepResult
from gtm.lab.load import LoggedRequest


def records(*, served=5, answered=5, failed=2):
    """Of 100 requests and 100 DNS queries from ap, these numbers went to ap or failed."""
    found = [LoggedRequest(at=0, kind="egress", source="eu", target="web.shop.global", cluster="ap")] * 50
    for n in range(100):
        cluster, address = "ap" if n < served else "eu", "10.0.0.1" if n < answered else "10.0.0.2"
        found += [
            LoggedRequest(
                at=0, kind="egress", source="ap", target="web.shop.global", cluster=cluster, ok=n >= failed
            ),
            LoggedRequest(at=0, kind="dns", source="ap", target="web.shop.example.com", answers=[address]),
        ]
    return found


@pytest.mark.parametrize(
    ("traffic", "shifted_s", "faults"),
    [
        (records(), 30, []),
        (records(), 46, ["took more"]),
        (records(served=50), 30, ["gateways"]),
        (records(answered=50), 30, ["DNS"]),
        (records(failed=5), 30, ["failed"]),
        ([], 30, ["gateways", "DNS", "failed"]),
    ],
)
def test_each_missed_target_fails_the_step(traffic, shifted_s, faults):
    during, result = summarize_caller_traffic(traffic, "ap", ["10.0.0.1"]), StepResult(name="gray")
    evaluate_shift(
        result,
        GrayFailureDemoResult(
            detected_after_s=10, shifted_after_s=shifted_s, failback_after_s=20, traffic_at_fault_end=during
        ),
    )
    assert len(result.faults) == len(faults)
    assert all(word in fault for word, fault in zip(faults, result.faults, strict=True))


@pytest.mark.parametrize(
    ("returned_s", "notes"), [(42, ["the return took 42.0 s from the end of the fault"]), (None, [])]
)
def test_the_return_is_printed_if_it_was_measured(returned_s, notes):
    during, result = summarize_caller_traffic(records(), "ap", ["10.0.0.1"]), StepResult(name="gray")
    evaluate_shift(
        result,
        GrayFailureDemoResult(
            detected_after_s=10, shifted_after_s=20, failback_after_s=returned_s, traffic_at_fault_end=during
        ),
    )
    assert [note for note in result.notes if "return" in note] == notes
