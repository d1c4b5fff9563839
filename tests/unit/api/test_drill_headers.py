# SPDX-License-Identifier: Apache-2.0
"""Only the caller who supplied a drill's header values, or who may run it, gets them back."""

import json
import time

import msgspec
import pytest
import yaml
from msgspec.structs import replace

from gtm.control.timeline.events import EventKind, StoredEvent, TimelineStep
from gtm.control.timeline.storage import EVENTS
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.model.single_active import ActiveRecord, Switchover, SwitchoverStage
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.support.recovery_records import recovery_records
from tests.support.single_active_fleet import DB, fleet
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


async def test_a_viewer_reads_no_url_secret_in_the_records_of_an_earlier_recovery_drill(api):
    """A drill's recovery run and its switchovers have the drill's ID and title as their reason."""
    reason = "drill-20260101-120000-00ff: see http://a.test/?token=s3cret"
    key, service, now = "recoveries/shop/shop", fleet().global_services()[DB], time.time()
    switchover = Switchover(target="us", stage=SwitchoverStage.CLOSING, reason=reason)
    steps = (TimelineStep(now, f"ann started the run: {reason}"),)
    event = StoredEvent(
        id="e", kind=EventKind.SWITCHOVER, started_s=now, updated_s=now, summary="a run", steps=steps
    )
    await api.loaded(
        Put(key, codec.encode(replace(recovery_records()[key], reason=reason))),
        Put(keys.document(service.key), codec.encode(service)),
        Put(keys.active(DB), codec.encode(ActiveRecord(cluster="eu", change_id="1", switchover=switchover))),
        Put(f"{EVENTS}e", msgspec.json.encode(event)),
    )
    actor = Actor(name="ann", reason=reason)
    await transactions.commit(api.store, api.backend.world, [], [], actor, "recovery", {})
    paths = ("recovery-runs", "recovery-runs/shop/shop", "status", "timeline", "audit")
    read = {path: json.dumps(await api.ask("GET", path, by="vic")) for path in paths}
    assert [path for path, text in read.items() if "s3cret" in text or "token=" not in text] == []
