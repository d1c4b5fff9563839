# SPDX-License-Identifier: Apache-2.0
"""Only the runner gets a drill's header values back. A viewer can read none of them."""

import json

from tests.unit.api.test_rollouts import api

__all__ = ["api"]
_PROVIDER = "{type: http, url: 'http://a.test/', headers: {Authorization: s3cret}}"
SCENARIO = f"""\
title: t
steady-state-hypothesis: {{probes: [{{name: p, provider: {_PROVIDER}}}]}}
method: [{{name: d, provider: {{fault: drain, cluster: br}}}}]
rollbacks: [{{name: r, provider: {_PROVIDER}}}]
"""


async def test_a_forecast_redacts_header_values(api):
    forecast = json.dumps(await api.ask("POST", "drills/forecast", {"text": SCENARIO}, by="vic"))
    assert ("Authorization" in forecast, "s3cret" in forecast) == (True, False)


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
