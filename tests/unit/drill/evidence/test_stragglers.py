# SPDX-License-Identifier: Apache-2.0
"""The deadlines by which name servers and clients must have left an emptied site."""

import pytest
from msgspec.structs import replace

from gtm.drill.evidence.clients import FaultWindow
from gtm.drill.evidence.moves import ServiceMove, SourceShift
from gtm.drill.evidence.stragglers import find_stragglers
from gtm.drill.report.measurements import SampledRequest
from tests.support.drill_samples import scenario, with_fault

DRAIN = scenario("", "web")
KILL = "kill, process: gateway, cluster: us"
DNS, CLIENTS = "DNS answers for shop/web", "clients of shop/web"


def leaving_us(percent=100, left=0, ttl_s=10.0):
    shifts = (SourceShift(sources=("clients:us",), before={"us": percent}, after={"us": left}),)
    return ServiceMove(requests=shifts, answers=shifts, emptied=("us",), ttl_s=ttl_s)


def sample(kind, at, site, *, service="shop/web", source="clients:us", ok=True):
    label = f"{service} from {source}"
    return SampledRequest(at=at, kind=kind, label=label, ok=ok, clusters=(site,), name_server="ns1")


def stragglers(samples, moves=None, spec=DRAIN, decided_s=None):
    """The fault lasts from 0 to 30 s."""
    window = FaultWindow(began_at=0.0, fault_at=0.0, ended_at=30.0)
    return find_stragglers(spec, moves or {"shop/web": leaving_us()}, samples, window, decided_s)


def results(*arguments, **options):
    return {each.what: each.holds for each in stragglers(*arguments, **options).expectations}


@pytest.mark.parametrize(
    ("answers", "decided_s", "expected"),
    [
        pytest.param([(1.9, "us")], None, {}, id="within the grace period"),
        pytest.param([(2.0, "us")], None, {DNS: False}, id="at its end"),
        pytest.param([(6.9, "us")], 5.0, {}, id="within the grace period after a late decision"),
        pytest.param([(7.0, "us")], 5.0, {DNS: False}, id="at its end after a late decision"),
        pytest.param([(5.0, "us"), (6.0, "eu")], None, {DNS: True}, id="followed in the end"),
        pytest.param([(6.0, "eu"), (30.0, "us")], None, {DNS: True}, id="after the fault"),
    ],
)
def test_a_name_server_is_stale_from_two_seconds_after_the_decision(answers, decided_s, expected):
    found = stragglers([sample("dns", *answer) for answer in answers], decided_s=decided_s)
    assert {each.what: each.holds for each in found.expectations} == expected
    assert found.has_stale_name_server is (expected == {DNS: False})
    assert bool(found.not_tested) is not bool(expected)


def test_a_failed_query_is_no_answer():
    assert results([sample("dns", 5.0, "us"), sample("dns", 6.0, "eu", ok=False)]) == {DNS: False}


def test_an_answer_without_a_known_site_does_not_hide_a_stale_answer():
    assert results([sample("dns", 5.0, "us"), replace(sample("dns", 6.0, "eu"), clusters=())]) == {DNS: False}


@pytest.mark.parametrize(
    ("site", "server", "measured"),
    [
        ("us", "ns1", "ns1 still answered us"),
        ("us", "", "a name server still answered us"),
        ("eu", "ns1", "changed on every name server that responded"),
    ],
)
def test_the_dns_result_says_which_name_server_kept_the_site(site, server, measured):
    found = stragglers([replace(sample("dns", 5.0, site), name_server=server)])
    assert [each.measured for each in found.expectations] == [measured]


@pytest.mark.parametrize(("later_answers", "holds"), [(4, False), (5, True)])
def test_a_site_with_half_of_the_answers_must_be_absent_from_the_last_five(later_answers, holds):
    answers = [sample("dns", 5.0, "us"), *[sample("dns", 6.0, "eu")] * later_answers]
    assert results(answers, {"shop/web": leaving_us(50)}) == {DNS: holds}


@pytest.mark.parametrize("fault", ["freeze, cluster: us", "cut, cluster: us"])
def test_answers_may_stay_while_reports_are_frozen_or_a_link_is_cut(fault):
    answers = [sample("dns", 0.0, "eu"), sample("dns", 9.0, "us")]
    kill = scenario("", "web", fault=KILL)
    assert results(answers, spec=kill) == {DNS: False}
    assert results(answers, spec=scenario("", "web", fault=fault)) == {}
    assert results(answers, spec=with_fault(kill, fault)) == {}


@pytest.mark.parametrize(("fault", "expected"), [("drain, cluster: us", {}), (KILL, {DNS: False})])
def test_a_partial_last_phase_excuses_old_answers_after_a_drain_but_not_after_a_failure(fault, expected):
    spec = scenario("", "web", fault=fault, phases="{share: 50%, hold: 30s}")
    assert results([sample("dns", 0.0, "eu"), sample("dns", 9.0, "us")], spec=spec) == expected


def test_an_answer_that_may_omit_the_site_by_chance_does_not_show_that_a_failure_was_detected():
    answers = [sample("dns", 0.0, "eu"), sample("dns", 9.0, "us")]
    found = stragglers(answers, {"shop/web": leaving_us(50)}, scenario("", "web", fault=KILL))
    assert found.expectations == []
    assert found.not_tested == ["The fault ended before the DNS answers for shop/web had to change."]


def test_a_service_that_is_skipped_or_stale_does_not_hide_the_next():
    moves = {f"shop/{name}": leaving_us() for name in ("auth", "cart", "web")}
    answers = [sample("dns", 9.0, "us", service=name) for name in ("shop/cart", "shop/web")]
    assert results(answers, moves) == {"DNS answers for shop/cart": False, DNS: False}


def test_the_answers_of_a_source_that_keeps_the_site_are_ignored():
    keeps = SourceShift(sources=("clients:eu",), before={"us": 50}, after={"us": 10})
    move = ServiceMove(answers=(*leaving_us().answers, keeps))
    others = [sample("dns", 9.0, "us", source=name) for name in ("clients:eu", "clients:ap")]
    assert results([sample("dns", 9.0, "eu"), *others], {"shop/web": move}) == {DNS: True}


@pytest.mark.parametrize(
    ("visits", "ttl_s", "measured"),
    [
        pytest.param([(11.9, "us")], 10, "all had left", id="last seen before the TTL ended"),
        pytest.param([(1.0, "us"), (12.0, "us")], 10, "still there: us", id="last seen when it ended"),
        pytest.param([(5.0, "eu"), (26.0, "us"), (26.5, "eu")], 10, "all had left", id="left late"),
        pytest.param([(27.0, "us"), (29.0, "eu")], 10, "still there: us", id="seen in the last 3 s"),
        pytest.param([(27.0, "us"), (28.0, "us"), (29.0, "us")], 27, "still there: us", id="seen repeatedly"),
        pytest.param([(29.0, "us")], 28, None, id="TTL ends with the fault"),
    ],
)
def test_a_client_is_overdue_from_two_seconds_after_the_ttl(visits, ttl_s, measured):
    samples = [sample("dns", 5.0, "eu"), *(sample("visit", *visit) for visit in visits)]
    found = stragglers(samples, {"shop/web": leaving_us(ttl_s=ttl_s)})
    assert {each.what: each.measured for each in found.expectations}.get(CLIENTS) == measured


def test_a_client_of_a_source_that_need_not_move_is_no_straggler():
    assert results([sample("dns", 5.0, "eu"), sample("visit", 29.0, "us", source="clients:ap")]) == {
        DNS: True
    }


def test_a_service_that_keeps_a_share_at_the_site_is_not_checked():
    assert results([sample("dns", 9.0, "us")], {"shop/web": leaving_us(left=10)}) == {}


def test_a_client_of_another_service_does_not_hide_a_straggler():
    visits = [sample("visit", 28.0, "us"), sample("visit", 29.0, "eu", service="shop/cart")]
    assert results([sample("dns", 5.0, "eu"), *visits]) == {DNS: True, CLIENTS: False}


@pytest.mark.parametrize(("old_answers_at", "decided_s"), [((1.0, 8.0), None), ((1.0,), 8.0)])
@pytest.mark.parametrize(("visit_at", "holds"), [(19.9, True), (20.0, False)])
def test_the_ttl_counts_from_the_later_of_the_decision_and_the_last_old_answer(
    old_answers_at, decided_s, visit_at, holds
):
    answers = [*(sample("dns", at, "us") for at in old_answers_at), sample("dns", 11.0, "eu")]
    found = results([*answers, sample("visit", visit_at, "us")], decided_s=decided_s)
    assert found == {DNS: True, CLIENTS: holds}
