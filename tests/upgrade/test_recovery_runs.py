# SPDX-License-Identifier: Apache-2.0
"""A run that 0.5.0 left unfinished continues after an upgrade, and the previous release reads new runs."""

import json

import pytest

from gtm.store import codec
from gtm.store.fold import restore_world
from tests.support.recovery_simulator import PASSED, SECOND_SWITCHOVER, SWITCHOVER, Simulator
from tests.upgrade.release import FIXTURES, SCRIPTS, old_release

STORED = json.loads((FIXTURES / "0.5.0" / "recovery_runs.json").read_text())
REMAINING_HOOKS = {
    "scale-up failed": ["check us", "scale-up us", "demote eu", "promote us", "smoke us"],
    "demote failed": ["demote eu", "promote us", "smoke us"],
    "promote failed": ["promote us", "smoke us"],
    "smoke failed": ["smoke us"],
    "loss not accepted": ["scale-up us", "promote us", "smoke us"],
}


def upgraded(case, *, prints_roles=False):
    sim, records = Simulator(prints_roles=prints_roles), STORED[case]["records"]
    decoded = {key: codec.decode(key, value.encode()) for key, value in records.items()}
    assert json.loads(codec.encode(decoded["recoveries/shop/shop"])) == json.loads(
        records["recoveries/shop/shop"]
    )
    sim.world = restore_world(sim.world, decoded)
    sim.primaries["shop/db"] = set(STORED[case]["writable"])
    sim.report_gates()
    return sim


@pytest.mark.parametrize("prints_roles", [False, True])
@pytest.mark.parametrize("case", REMAINING_HOOKS)
def test_a_stopped_run_resumes_with_its_own_steps(case, prints_roles):
    sim = upgraded(case, prints_roles=prints_roles)
    actions = [step.action for step in sim.run.steps]
    run = sim.submit("resume", accept_data_loss=True)
    assert (run.state, sim.started) == ("succeeded", REMAINING_HOOKS[case])
    assert [step.action for step in run.steps] == actions
    assert sim.open_clusters == sim.writable == {"us"}


def test_a_running_hook_is_followed_under_its_stored_order():
    sim = upgraded("promote running")
    sim.results[sim.run.current_step.order_id] = PASSED
    assert (sim.settle().state, sim.started) == ("succeeded", ["smoke us"])


def test_a_stopped_run_can_be_aborted():
    sim = upgraded("promote failed")
    assert (sim.submit("abort", fenced=("us",)).state, sim.open_clusters) == ("aborted", {"eu"})


@pytest.mark.integration
async def test_the_previous_release_reads_a_run_with_every_optional_field():
    sim = Simulator(prints_roles=True, steps=[SWITCHOVER, SECOND_SWITCHOVER])
    sim.switch_over_without_promoting("us")
    sim.take_over()
    value = codec.encode(sim.submit(to="us", fenced=("eu",))).decode()
    assert all(f'"{name}"' in value for name in ("purpose", "role", "read_only", "is_record_outdated"))
    calls = json.dumps([("decode", [("recoveries/shop/shop", value)])])
    assert (await old_release().python(SCRIPTS / "codec.py", stdin=calls)).json() == [[]]
