# SPDX-License-Identifier: Apache-2.0
"""Reports and the history show no header value other than Host, and stored reports keep their hashes."""

import json

import msgspec
import pytest
from msgspec.structs import replace

from gtm.control.drills.history import overview, read_drill
from gtm.control.drills.repository import DrillRepository
from gtm.drill.records import HEAD, ReportChainHead, append_to_report_chain, report_key, state_key
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.store import keys
from gtm.store.protocol import Put
from tests.support.drill_reports import drain_report
from tests.unit.drill.test_repository import ANN, keeper

__all__ = ["keeper"]
_PROVIDER = "{type: http, url: 'http://a.test/', headers: {Authorization: Bearer s3cret, host: b.test}}"
SPEC = read_drill_scenario(f"""\
title: t
steady-state-hypothesis: {{probes: [{{name: p, provider: {_PROVIDER}}}]}}
method: [{{name: d, provider: {{fault: drain, cluster: eu}}}}]
rollbacks: [{{name: r, provider: {_PROVIDER}}}]
""").spec


def assert_redacted(record):
    assert "s3cret" not in json.dumps(record)
    scenario = record["scenario"]
    for part in (*scenario["steady-state-hypothesis"]["probes"], *scenario["rollbacks"]):
        assert part["provider"]["headers"] == {"Authorization": "[redacted]", "host": "b.test"}


@pytest.fixture
async def state(keeper):
    return await DrillRepository(keeper).begin(SPEC, ANN)


async def test_the_runner_gets_the_headers_but_its_report_and_the_history_do_not(keeper, state):
    assert "s3cret" in json.dumps(state.scenario)
    assert_redacted(msgspec.to_builtins(drain_report([], state=state)))
    assert_redacted((await read_drill(keeper.store, state.id))["state"])


async def test_neither_an_older_runners_report_nor_a_rejection_stores_a_header_value(keeper, state):
    repository = DrillRepository(keeper)
    await repository.finish(state.id, "passed", {"scenario": state.scenario}, ANN)
    await repository.record_rejection(SPEC, "nightly", ANN, "no")
    assert not any(b"s3cret" in entry.value for entry in (await keeper.store.list(keys.drill(""))).entries)
    assert (await overview(keeper.store, keeper.world.clock))["faults"] == []


async def test_an_earlier_report_is_redacted_when_read_and_its_chain_still_verifies(keeper, state):
    stored, head = append_to_report_chain(ReportChainHead(), state.id, {"scenario": state.scenario})
    ended = replace(state, phase="over", outcome="passed")
    records = {HEAD: head, state_key(state.id): ended}
    puts = [Put(key, msgspec.json.encode(record)) for key, record in records.items()]
    await keeper.store.commit([], [*puts, Put(report_key(state.id), stored)])
    for record in (await read_drill(keeper.store, state.id)).values():
        assert_redacted(record)
    assert (await overview(keeper.store, keeper.world.clock))["faults"] == []
