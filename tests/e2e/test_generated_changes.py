# SPDX-License-Identifier: Apache-2.0
"""A seeded sample of `make bad-changes`. See tests/bad_changes/README.md."""

from dataclasses import replace
from random import Random

import pytest

from tests.bad_changes.families import HARMLESS, MISTAKES, disturbed
from tests.bad_changes.judge import Judgement
from tests.bad_changes.mutations import all_mutations
from tests.bad_changes.report import render_report
from tests.bad_changes.runner import run_trials
from tests.bad_changes.scenario import BUSY_REQUESTS_PER_S, Disturbance, Route, Trial
from tests.e2e.world import MARKS

pytestmark = [*MARKS, pytest.mark.timeout(900)]
_DENIAL = "authorization-policy: set AuthorizationPolicy.action=ALLOW"
_DELETION = "authorization-policy: delete GlobalService"
_MISTAKES = {
    "mistyped-host": Route.PLAIN,
    "delay-left-in-route": Route.PLAIN,
    "address-list-omits-cluster": Route.WATCHED,
    "routes-omit-path": Route.SYNC,
    "address-list-omits-tcp-callers": Route.WATCHED,
    "timeout-cuts-grpc-streams": Route.WATCHED,
}
_HARMLESS = ("generous-quota", "healthy-canary", "generous-timeout", "tcp-edit")
_PROMISES_OF_A_TIMELY_VERDICT = {
    "no incident names the record",
    "no critical incident names the record",
    "it was not undone",
    "clients did not recover",
}


def _draw_trials():
    """Return the harmful trials and the harmless ones. The first is marked as intended."""
    golden = {str(mutation): mutation for mutation in reversed(all_mutations())}
    mistakes = [(golden[_DENIAL].scenario(), route) for route in (Route.INTENDED, Route.SYNC, Route.PLAIN)]
    mistakes.append((golden[_DELETION].scenario(), Route.WATCHED))
    mistakes += [(MISTAKES[family](Random(1)), route) for family, route in _MISTAKES.items()]
    harmless = [
        (disturbed(HARMLESS[family](Random(0)), Disturbance.SCANNER, Random(0)), Route.WATCHED)
        for family in _HARMLESS
    ]
    return [
        [
            Trial(
                namespace=f"{prefix}{number}",
                scenario=scenario,
                route=route,
                requests_per_s=BUSY_REQUESTS_PER_S,
            )
            for number, (scenario, route) in enumerate(drawn)
        ]
        for prefix, drawn in (("bad", mistakes), ("good", harmless))
    ]


def _violations(judgement):
    """Return the broken promises that a slow machine cannot explain."""
    history, excused = judgement.history, set()
    if history.verdict in ("unknown", "not-undone"):
        excused |= _PROMISES_OF_A_TIMELY_VERDICT
    if judgement.trial.scenario.family in _HARMLESS:  # A stall can delay or fail some of their calls.
        excused.add("it passed")
    is_preview_cut = any("the preview did not finish" in line for line in history.preview)
    return [
        promise
        for promise in judgement.violations()
        if promise not in excused and not (is_preview_cut and promise.startswith("the preview omits"))
    ]


async def test_gtm_names_and_undoes_what_the_clients_find_broken(tmp_path):
    mistakes, harmless = _draw_trials()

    def has_ended(judgement):
        trial, history = judgement.trial, judgement.history
        if trial.route is Route.INTENDED:
            return judgement.is_severe
        if trial in harmless or trial.scenario.family == "delay-left-in-route":
            return not _violations(judgement)
        is_handled = history.undone_at_s or judgement.has_final_verdict
        return is_handled and not judgement.is_harmless and not _violations(judgement)

    histories = await run_trials(
        tmp_path / "lab",
        mistakes + harmless,
        warm_up_s=22,
        watch_s=20,
        deadline_s=240,
        has_ended=has_ended,
        on_progress=print,
    )
    print(report := render_report(histories))
    assert all(map(has_ended, map(Judgement, histories))), report
    assert any(history.undone_at_s for history in histories), report

    # With `--intended`, gtm stays silent about an outage. A judge that is not told why must report that.
    silenced = replace(histories[0], trial=replace(mistakes[0], route=Route.PLAIN))
    assert "no critical incident names the record" in Judgement(silenced).violations()
