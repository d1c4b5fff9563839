# SPDX-License-Identifier: Apache-2.0
"""Every format of a report says what happened in plain sentences, and never shows missing data as 0."""

import re
import xml.etree.ElementTree as ET
from html import unescape

import msgspec
import pytest
from msgspec.structs import replace

from gtm.cli.commands.drill.history import print_conclusion
from gtm.cli.terminal import TextConsole
from gtm.drill.records import Event
from gtm.drill.report.html import page
from gtm.drill.report.markdown_junit import junit, markdown, phase_rows
from gtm.drill.report.real_traffic import RealTrafficSampler
from gtm.drill.report.result import Outcome
from gtm.drill.report.summary import format_percent, opening_sentences, verdict_line
from gtm.drill.report.traffic import RequestRate
from gtm.drill.report.traffic_tables import client_table, real_traffic_table
from tests.support.drill_reports import (
    FAULT_END,
    LAST_PHASE,
    START,
    drain_report,
    released_reports,
    visits,
)

MOVES = {START: "us", LAST_PHASE + 20: "eu", FAULT_END + 2: "us"}


def results(report):
    """Return the lines of each format, starting at the result."""
    console = TextConsole(width=500)
    with console.capture() as terminal:
        print_conclusion(console, report)
    body = page(report).partition("</h1>")[2]
    texts = {
        "html": unescape(re.sub(r"<[^>]+>", "", re.sub(r"</(p|li|h2)>", "\n", body))),
        "markdown": markdown(report).partition("\n")[2].replace("**", ""),
        "junit": ET.fromstring(junit(report)).findtext("testcase/system-out"),
        "terminal": terminal.get(),
    }
    return {name: text.strip().splitlines() for name, text in texts.items()}


def test_every_format_opens_with_the_same_sentences():
    samples = visits("us", MOVES) + visits("eu", {START: "eu"})
    report = drain_report(samples, not_tested=("A drain does not test detection.",))
    sentences = [
        "The drill drained us for 45 s, in 2 phases.",
        "At the end of the fault, the clients that had used us were served by eu.",
        f"99 % of the traffic had moved {report.times.moved_99:.1f} s after the last phase began.",
        "Routing was back to normal 7.0 s after the fault ended.",
        "None of the drill's 440 requests failed.",
    ]
    assert report.times.moved_99 == pytest.approx(20, abs=0.5)
    assert list(report.summary[:6]) == ["passed", *sentences]
    for lines in results(report).values():
        text = " ".join(filter(None, lines))
        assert text.startswith(" ".join(["passed", *sentences]))
        assert "A drain does not test detection." in text


def test_a_drill_without_requests_says_so_in_its_first_line():
    for report in (drain_report([]), *released_reports()):
        for lines in results(report).values():
            assert lines[0] == "passed: no request was measured"
            assert "went is unknown" in " ".join(lines)
            # Beside a service's real traffic, the drill has a row that gives its own rates as unknown.
            assert not re.search(r"this drill(?!(\W*unknown){3})", " ".join(lines))
    assert drain_report([]).summary[0] == "passed: no request was measured"
    assert verdict_line(drain_report([], Outcome.ABORTED, "stop")) == "aborted: stop; no request was measured"
    assert len(released_reports()) >= 4


def test_failures_are_named_with_their_cause_and_site():
    samples = visits("us", {START: "us", FAULT_END - 10: ("eu", "HTTP 503"), FAULT_END: "us"})
    samples += visits("ca", {START: "us", FAULT_END - 5: ("", "timeout"), FAULT_END: "us"})
    report = drain_report(samples, expect="{failedShare: 1%}")
    assert verdict_line(report).startswith("failed: ")
    assert '"failed requests"' in verdict_line(report)
    sentences = opening_sentences(report)
    assert "At the end of the fault, the clients that had used us got only failures." in sentences
    assert (
        "60 of the drill's 440 requests failed (14 %): 40 with HTTP 503 at eu and 20 with timeout at an "
        "unknown site."
    ) in sentences


def test_clients_that_kept_a_cached_answer_are_reported_as_not_moved():
    sentences = opening_sentences(drain_report(visits("us", {START: "us"})))
    assert "At the end of the fault, the clients that had used us were still served by us." in sentences


def test_a_partial_move_names_each_site_and_the_failures():
    ends = {"a": "eu", "b": "eu", "c": "us", "d": ("ap", "timeout")}
    samples = [each for name, end in ends.items() for each in visits(name, {START: "us", LAST_PHASE: end})]
    sentence = opening_sentences(drain_report(samples))[1]
    assert sentence.endswith("were served by eu (50 %) and us (25 %), and 25 % of their requests failed.")


def test_the_end_of_a_fault_that_was_aborted_soon_after_the_move_omits_earlier_requests():
    samples = visits("us", {START: "us", FAULT_END - 4: "eu"}, per_second=8)
    samples += visits("ca", {START: "us", FAULT_END - 4: "eu"}, per_second=8)
    samples += visits("slow", {START: "us"}, end=FAULT_END - 6)
    report = drain_report(samples, Outcome.ABORTED, "enough")
    assert opening_sentences(report)[1:3] == [
        "At the end of the fault, the clients that had used us were served by eu.",
        "99 % of the traffic had moved 36.0 s after the last phase began.",
    ]
    assert {row[0]: row[2] for row in client_table(report).rows} == {"ca, us": "eu", "slow": "unknown"}


def test_an_error_of_several_words_is_quoted():
    samples = visits("us", {START: "us", FAULT_END - 1: ("", "the name does not resolve"), FAULT_END: "us"})
    sentence = opening_sentences(drain_report(samples))[-1]
    assert sentence.endswith(': 4 with "the name does not resolve" at an unknown site.')


def test_a_rejected_drill_claims_no_fault():
    report = drain_report([], Outcome.REFUSED, "eu: HTTP 503", events=[Event(1.0, "restoring")], fault_at=0.0)
    assert report.summary[:2] == ("refused: eu: HTTP 503", "The drill was rejected, so it moved no traffic.")


def test_an_unknown_site_is_never_shown_as_zero_percent():
    report = drain_report(visits("us", {START: ""}))
    older = replace(report, traffic=None, seconds=[replace(each, on_target=0.0) for each in report.seconds])
    for each in (report, older):
        assert {row[-1] for row in phase_rows(each)} == {"unknown"}
        assert "Where the traffic of us went is unknown" in opening_sentences(each)[1]
        assert "site unknown: 240" in page(each)
    assert client_table(report).rows == [("us", "unknown", "unknown", "unknown", "0")]


def test_an_older_report_keeps_the_shares_that_it_measured():
    older = replace(drain_report(visits("us", MOVES)), traffic=None)
    assert [row[-1] for row in phase_rows(older)] == ["100 %", "100 %", "50 %", "80 %"]
    assert re.findall(r"</i>([^<]+)", page(older)) == ["us: 152", "other sites: 88"]


def test_the_client_table_groups_equal_rows_and_shows_who_is_not_back():
    samples = visits("eu", {START: "eu"}) + visits("us", MOVES) + visits("ca", MOVES)
    samples += visits("mx", {START: "us", LAST_PHASE: "ap"})
    samples += visits("br", {START: "us", LAST_PHASE: "eu"}, end=FAULT_END)
    samples += visits("us", {START: "us", FAULT_END - 1: ("us", "timeout"), FAULT_END: "us"}, service="a/b")
    table = client_table(drain_report(samples))
    assert table.rows == [
        ("a/b from us", "us", "us 80 %, failed 20 %", "us", "4"),
        ("shop/web from br", "us", "eu", "unknown", "0"),
        ("shop/web from ca, us", "us", "eu", "us", "0"),
        ("shop/web from mx", "us", "ap", "ap (not back yet)", "0"),
        ("shop/web from eu", "eu", "eu", "eu", "0"),
    ]
    assert "cached DNS answer" in table.note


def test_real_traffic_stands_beside_the_drills_own():
    sampler = RealTrafficSampler(object(), lambda: "steady")
    sampler.record("steady", {"shop/web": RequestRate(200, 0), "other/site": RequestRate(5, 5)})
    sampler.record("1", {"shop/web": RequestRate(100, 0)})
    sampler.record("2", {"shop/web": RequestRate(300, 20)})
    report = drain_report(visits("us", MOVES), real_rates=sampler.rates)
    assert real_traffic_table(report).rows == [
        ("shop/web, real traffic", "200/s, 0 % failed", "200/s, 5 % failed", "unknown"),
        ("shop/web, this drill", "4/s, 0 % failed", "4/s, 0 % failed", "4/s, 0 % failed"),
    ]
    assert "Real traffic of shop/web during the fault: 200/s, 5 % failed" in opening_sentences(report)[-1]


def test_rounding_hides_no_failure():
    assert [format_percent(part, 100_000) for part in (0, 1, 99_999, 100_000)] == [
        "0 %",
        "0.001 %",
        "over 99 %",
        "100 %",
    ]


def test_the_stored_traffic_is_bounded_whatever_the_responses_say():
    samples = [
        replace(
            sample, clusters=(f"{number}-{sample.at}" * 200,), ok=sample.at % 2 < 1.5, error=str(sample.at)
        )
        for number in range(450)
        for sample in visits(f"area-{number}", MOVES, per_second=2)
    ]
    report = drain_report(samples)
    assert len(msgspec.json.encode(report.traffic)) < 500_000
    assert sum(interval.served.total for interval in report.traffic.intervals) == len(samples)
    assert "no room for 50 more clients" in client_table(report).note


def test_text_from_users_and_servers_stays_text():
    text = "<b>x</b> [a](//a.test) \x1b[2K"
    samples = visits(text, {START: "us", LAST_PHASE: text, FAULT_END: (text, text)})
    report = drain_report(samples, not_tested=(f"# {text}", "1. one"))
    report = replace(report, ignored_incidents=(f"> {text}",))
    assert "<b>" not in page(report)
    assert not re.search(r"<b>|(?<!\\)\[a|\x1b|^- (#|>|1\.)", markdown(report), re.MULTILINE)
    assert "\x1b" not in "".join(results(report)["terminal"])
    for lines in results(report).values():
        assert "Ignored incidents" in " ".join(lines)
