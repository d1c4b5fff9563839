# SPDX-License-Identifier: Apache-2.0
"""Only the caller who supplied a drill's header values, or who may run it, gets them back."""

import json

import pytest
import yaml

from tests.unit.api.test_rollouts import api

__all__ = ["api"]
_PROVIDER = "{type: http, url: 'http://a.test/', headers: {Authorization: s3cret}}"
SCENARIO = f"""\
title: t
steady-state-hypothesis: {{probes: [{{name: p, provider: {_PROVIDER}}}]}}
method: [{{name: d, provider: {{fault: drain, cluster: br}}}}]
rollbacks: [{{name: r, provider: {_PROVIDER}}}]
"""


@pytest.mark.parametrize(
    ("body", "caller", "is_whole"),
    [({"text": SCENARIO}, "vic", True), ({"plan": "p"}, "ann", True), ({"plan": "p"}, "vic", False)],
)
async def test_a_forecast_redacts_only_a_stored_plan_for_a_viewer(api, body, caller, is_whole):
    """The `gtm drill plan --probe` of release 0.6.0 sends the headers that the forecast returns."""
    plan = {"apiVersion": "gtm.internal/v1alpha1", "kind": "DrillPlan", "metadata": {"name": "p"}}
    text = json.dumps(plan | {"spec": yaml.safe_load(SCENARIO)})
    await api.ask("POST", "documents", {"text": text}, by="root")
    await api.loaded()
    forecast = json.dumps(await api.ask("POST", "drills/forecast", body, by=caller))
    assert ("Authorization" in forecast, "s3cret" in forecast) == (True, is_whole)


async def test_a_viewer_reads_no_header_value_during_or_after_a_drill(api):
    forced = {"reason": "test", "force": True}
    state = await api.ask("POST", "drills", {"text": SCENARIO, **forced}, by="root")
    assert "s3cret" in json.dumps(state)
    drill = f"drills/{state['id']}"
    for step, body in (
        ("phase", {"number": 1, **forced}),
        ("report", {"outcome": "passed", "report": state}),
    ):
        await api.ask("POST", f"{drill}/{step}", body, by="root")
        await api.loaded()
        paths = (drill, "drills", "status", "audit", "timeline", "overrides", "backup")
        read = json.dumps([await api.ask("GET", path, by="vic") for path in paths])
        assert ("Authorization" in read, "s3cret" in read) == (True, False)
