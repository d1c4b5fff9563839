# SPDX-License-Identifier: Apache-2.0
"""What a step of the story came to, from requests that were seen."""

import msgspec
import pytest

from gtm.lab.demo.results import (
    DemoResult,
    StepResult,
    count_requests,
    failures_sample,
    measured_shares,
    plan_shares,
    share_error,
    share_mismatches,
)
from gtm.lab.load import LoggedRequest


def call(
    cluster: str = "eu",
    *,
    source: str = "eu",
    target: str = "web.shop.global",
    kind: str = "egress",
    ok: bool = True,
    hops: tuple[str, ...] = ("http://127.0.10.1:1/",),
) -> LoggedRequest:
    return LoggedRequest(
        at=1.0,
        kind=kind,
        source=source,
        target=target,
        ok=ok,
        cluster=cluster if ok else "",
        hops=list(hops),
        answers=["127.0.10.1"] if kind == "dns" and ok else [],
        error="" if ok else "HTTP 503",
    )


def test_an_expectation_that_holds_leaves_no_trace_and_others_add_up() -> None:
    result = StepResult(name="steady")
    result.expect(True, "never told")
    assert (result.ok, result.faults) == (True, [])
    result.expect(False, "first")
    result.expect(True, "never told")
    result.expect(False, "second")
    assert (result.ok, result.faults) == (False, ["first", "second"])


def test_counters_tell_requests_queries_and_killed_first_hops_apart() -> None:
    killed, alive = "http://127.0.10.1:1/", "http://127.0.10.2:1/"
    requests = [
        call(hops=(alive,)),
        call(hops=(killed, alive)),
        call(hops=(killed,), ok=False),
        call(hops=(killed,)),  # it answered before it was killed
        call(hops=(alive,), ok=False),
        call(hops=(), ok=False),
        call(kind="dns"),
        call(kind="dns", ok=False, hops=("127.0.10.6:53",)),
    ]
    result = StepResult(name="kill")
    count_requests(result, requests, {"127.0.10.1"})
    assert (result.requests, result.failed, result.first_hop_failed) == (6, 3, 2)
    assert (result.dns_queries, result.dns_failed) == (2, 1)


def test_a_sample_of_failures_leaves_dns_out_and_is_short() -> None:
    requests = [call(kind="dns", ok=False), *(call(ok=False, source=f"s{n}") for n in range(9))]
    sample = failures_sample(requests)
    assert len(sample) == 3
    assert sample[0].startswith("egress from s0 to web.shop.global")
    assert sample[0].endswith("HTTP 503")


def test_shares_are_percent_of_answered_gateway_requests() -> None:
    requests = [
        *(call("eu", target="checkout.shop.global") for _ in range(2)),
        call("us", target="checkout.shop.global"),
        call(ok=False, target="checkout.shop.global"),
        call("ap", kind="public", target="checkout.shop.global"),
    ]
    assert measured_shares(requests) == {"shop/checkout from eu": {"eu": 66.7, "us": 33.3}}


def test_the_error_is_the_worst_clusters_difference_over_all_sources() -> None:
    predicted = {"shop/web from eu": {"eu": 100.0}, "shop/web from us": {"eu": 50.0, "us": 50.0}}
    requests = [
        *(call("eu", source="eu") for _ in range(50)),
        *(call("eu", source="us") for _ in range(30)),
        *(call("us", source="us") for _ in range(20)),
        call("eu", source="mars"),  # nobody predicted it
    ]
    assert share_error(requests, predicted) == (100, 5.0)
    assert share_error([], predicted) == (0, 100.0)


def test_shares_that_are_swapped_between_sources_are_wrong_although_the_sum_is_right() -> None:
    predicted = {"shop/web from eu": {"eu": 100.0}, "shop/web from us": {"us": 100.0}}
    swapped = [
        *(call("us", source="eu") for _ in range(100)),
        *(call("eu", source="us") for _ in range(100)),
    ]
    assert share_error(swapped, predicted) == (200, 0.0)
    assert [fault.partition(":")[0] for fault in share_mismatches(swapped, predicted)] == list(predicted)
    right = [
        *(call("eu", source="eu") for _ in range(100)),
        *(call("us", source="us") for _ in range(100)),
    ]
    assert share_mismatches(right, predicted) == []
    assert share_mismatches(right[:100], predicted) == ["shop/web from us: no request was counted"]


def test_a_cluster_that_nobody_predicted_counts_as_an_error() -> None:
    predicted = {"shop/web from eu": {"eu": 100.0}}
    assert share_error([call("eu"), call("ap")], predicted) == (2, 50.0)


def test_shares_of_a_plan_are_those_of_its_clusters() -> None:
    plan: dict[str, object] = {
        "services": {
            "shop/web": {
                "routes": [
                    {
                        "source": {"kind": "clients", "name": "eu"},
                        "targets": [{"cluster": "eu", "weight": 1}],
                    },
                    {
                        "source": {"kind": "cluster", "name": "eu"},
                        "targets": [{"cluster": "eu", "weight": 60}, {"cluster": "us", "weight": 40}],
                    },
                    {"source": {"kind": "cluster", "name": "ap"}},
                ]
            }
        }
    }
    assert plan_shares(plan) == {
        "shop/web from eu": {"eu": 60.0, "us": 40.0},
        "shop/web from ap": {},
    }


def test_the_result_survives_its_file() -> None:
    step = StepResult(name="kill", detect_ms=12.5, predicted={"a": {"eu": 1.0}})
    result = DemoResult(ok=True, steps=[step], versions={"etcd": "3.4"})
    assert msgspec.json.decode(msgspec.json.encode(result), type=DemoResult) == result


@pytest.mark.parametrize("field", ["predicted", "measured", "faults", "notes"])
def test_results_share_nothing(field: str) -> None:
    assert getattr(StepResult(name="a"), field) is not getattr(StepResult(name="b"), field)
