# SPDX-License-Identifier: Apache-2.0
"""A switchover opens a cluster only on fresh evidence that the others are closed, or on `--fenced`."""

import uuid

import pytest

from gtm.model.errors import GuardRefused
from gtm.model.lineage import Lineage, Takeover
from gtm.model.report import GatewayStatus
from gtm.model.single_active import GateReport
from gtm.recovery.switchover import machine
from gtm.recovery.switchover.messages import SwitchoverRequest, SwitchoverStep
from gtm.recovery.switchover.observation import observe_groups
from gtm.recovery.switchover.preview import preview
from gtm.routing.compute import compute_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.single_active_fleet import CLUSTERS, DB, QUEUE, failing, fleet, silent, with_reports


class Operator:
    def __init__(self, world):
        self.world = world

    @property
    def active(self):
        return compute_plan(self.world)[0].services[str(DB)].active

    def begin(self, action="start", **fields):
        request = SwitchoverRequest(run_id=uuid.uuid4().hex, action=action, **fields)
        (group,) = observe_groups(self.world)
        if refused := preview(group, request).refused:
            raise GuardRefused("\n".join(refused))
        self.request = request
        self._store(machine.begin(group, request, "kim", uuid.uuid4().hex))

    def advance(self, event="", run_id=""):
        step = SwitchoverStep(run_id=run_id or self.request.run_id, event=event, fenced=self.request.fenced)
        record, progress = machine.advance(*observe_groups(self.world), step, uuid.uuid4().hex)
        self._store(record)
        return progress

    def confirm(self, *clusters, services=(DB, QUEUE), **fields):
        gate = GateReport(**{"change_id": self.world.active[DB].change_id} | fields)
        for name in clusters:
            self.world = with_reports(self.world, name, services, gate=gate)

    def _store(self, record):
        self.world = restore_world(self.world, {keys.active(key): record for key in (DB, QUEUE)})


def running_command():
    operator = Operator(fleet())
    operator.begin(to="us", has_command=True)
    operator.confirm(*CLUSTERS)
    assert operator.advance().next == "run-command"
    return operator


def taken_over(world):
    takeover = Takeover(id="new", site="us", lost_sites=("eu",))
    return world.evolve(lineage=Lineage(id="new", epoch=2, takeover=takeover))


@pytest.mark.parametrize(
    "evidence", [{"change_id": "first"}, {"is_open": True}, {"unconfirmed": ("eu-gw-2",)}, {"services": [DB]}]
)
def test_partial_or_old_evidence_opens_nothing(evidence):
    operator = Operator(fleet())
    operator.begin(to="us")
    operator.confirm("us")
    operator.confirm("eu", **evidence)
    assert "eu has not confirmed" in operator.advance("command-succeeded").message
    assert not operator.active.cluster
    operator.confirm("eu")
    operator.advance()
    assert operator.active.cluster == "us"


@pytest.mark.parametrize(
    ("world", "fenced"),
    [
        (silent(fleet(), "eu"), "eu"),
        (silent(fleet(active=""), "ap"), "ap"),
        (silent(fleet(lineage_id="old"), "ap"), "ap"),
        (taken_over(fleet()), "eu"),
    ],
)
def test_only_a_cluster_that_cannot_confirm_needs_fencing(world, fenced):
    operator = Operator(world)
    with pytest.raises(GuardRefused, match=f"--fenced {fenced}$"):
        operator.begin(to="us", force=True)
    operator.begin(to="us", fenced=(fenced,))
    operator.confirm(*set(CLUSTERS) - {fenced})
    operator.advance()
    assert (operator.active.cluster, operator.active.is_confirmed) == ("us", True)


def test_a_silent_passive_cluster_does_not_block_a_switchover():
    operator = Operator(silent(fleet(), "ap"))
    operator.begin(to="us")
    operator.confirm("eu", "us")
    operator.advance()
    assert operator.active.cluster == "us"


def test_an_old_record_is_confirmed_without_a_pause_but_not_by_old_reports():
    operator = Operator(fleet(lineage_id="old"))
    operator.begin(to="eu")
    for name in ("us", "ap"):
        operator.advance()
        assert (operator.active.cluster, operator.active.is_confirmed) == ("eu", False)
        operator.confirm(name)
    operator.advance()
    assert (operator.active.cluster, operator.active.is_confirmed) == ("eu", True)


@pytest.mark.parametrize("target", ["eu", "us"])
def test_a_run_from_before_a_takeover_does_not_confirm_the_record(target):
    operator = Operator(fleet())
    operator.begin(to=target)
    operator.confirm(*CLUSTERS)
    operator.advance()
    operator.confirm(*CLUSTERS)
    operator.world = taken_over(operator.world)
    with pytest.raises(GuardRefused, match="takeover"):
        operator.advance()


def test_a_disconnected_gateway_is_reported_before_anything_closes():
    status = {keys.gateway_status("eu", "eu-gw-2"): GatewayStatus(connected=False)}
    operator = Operator(restore_world(fleet(), status))
    operator.confirm("eu", is_open=True, unconfirmed=("eu-gw-2",))
    with pytest.raises(GuardRefused, match=r"eu-gw-2 is not connected.*--fenced eu"):
        operator.begin(to="us")


def test_the_target_is_checked_before_anything_closes():
    with pytest.raises(GuardRefused, match="none responds"):
        Operator(failing(fleet(), "us", reason="connect refused")).begin(to="us", has_command=True)
    with pytest.raises(GuardRefused, match="agent of us is silent"):
        Operator(silent(fleet(), "us")).begin(to="us")
    replica = Operator(failing(fleet(), "us"))
    with pytest.raises(GuardRefused, match="Promote it"):
        replica.begin(to="us")
    replica.begin(to="us", has_command=True)


def test_before_the_command_a_resume_needs_it_and_an_abort_needs_no_fencing():
    operator = Operator(fleet())
    operator.begin(to="us", has_command=True)
    operator.confirm("eu")
    assert "us has not acknowledged" in operator.advance().message
    with pytest.raises(GuardRefused, match="has not run yet"):
        operator.begin("resume")
    operator.begin("abort")
    assert operator.active.cluster == "eu"


def test_a_target_that_dies_after_the_command_stays_closed_and_must_be_fenced():
    operator = running_command()
    operator.world = failing(operator.world, "us", reason="connect refused")
    assert "no healthy endpoint" in operator.advance("command-succeeded").message
    assert not operator.active.cluster
    operator.begin("resume", has_command=True)
    with pytest.raises(GuardRefused, match="--fenced us"):
        operator.begin("abort")
    operator.begin("abort", fenced=("us",))
    assert operator.active.cluster == "eu"


@pytest.mark.parametrize("change", [{"action": "resume"}, {"action": "abort", "fenced": ("us",)}])
def test_the_first_operator_cannot_continue_after_another_has_acted(change):
    operator = running_command()
    first = operator.request.run_id
    operator.begin(**change)
    with pytest.raises(GuardRefused, match="replaced"):
        operator.advance("command-succeeded", first)


def test_a_takeover_discards_the_confirmations_of_an_unfinished_switchover():
    operator = running_command()
    operator.world = taken_over(operator.world)
    with pytest.raises(GuardRefused, match="takeover"):
        operator.advance("command-succeeded")
    with pytest.raises(GuardRefused, match="--fenced eu"):
        operator.begin("resume")
    operator.begin("resume", fenced=("eu",))
    assert "ap has not confirmed" in operator.advance().message
    operator.begin("abort", fenced=("us",))
    assert not operator.active.cluster


def test_a_replica_on_a_lost_node_is_reported_before_anything_closes():
    operator = Operator(fleet())
    operator.confirm("eu", is_open=True, disconnected_replicas=("eu-gw.pod-2",))
    with pytest.raises(GuardRefused, match=r"eu-gw.pod-2 is not connected"):
        operator.begin(to="us")


@pytest.mark.parametrize(("world", "warns"), [(fleet(), True), (failing(fleet(), "us"), False)])
def test_the_preview_says_if_the_check_cannot_show_the_promotion(world, warns):
    plan = preview(*observe_groups(world), SwitchoverRequest(run_id="a", to="us", has_command=True))
    assert ("cannot tell whether the promotion worked" in " ".join(plan.warnings)) == warns


def after(operator, seconds):
    operator.world = operator.world.evolve(clock=operator.world.clock + seconds)
    return operator.world


def test_a_stop_while_closing_reopens_and_never_looks_like_a_success():
    operator = Operator(fleet())
    operator.begin(to="us", has_command=True)
    operator.advance("stopped")
    assert operator.active.cluster == "eu"
    operator.confirm("eu", is_open=True)
    with pytest.raises(GuardRefused, match="cancelled"):
        operator.advance()


@pytest.mark.parametrize("cause", ["fenced", "command", "resumed", "promoted", "old record"])
def test_nothing_reopens_if_the_target_may_be_the_primary(cause):
    operator = Operator(failing(fleet(lineage_id="old" if cause == "old record" else ""), "us"))
    operator.begin(to="us", has_command=True, fenced=("eu",) if cause == "fenced" else ())
    if cause == "command":
        operator.confirm(*CLUSTERS)
        assert operator.advance().next == "run-command"
    elif cause == "resumed":
        operator.begin("resume", has_command=True)
    elif cause == "promoted":
        operator.world = operator.world.evolve(services=fleet().services)
    assert not machine.is_abandoned(*observe_groups(after(operator, 3600)))
    operator.advance("stopped")
    assert not operator.active.cluster


def test_a_switchover_is_abandoned_only_without_a_client_and_without_a_possible_takeover():
    operator = Operator(fleet())
    operator.begin(to="us")
    for _ in range(30):
        assert not machine.is_abandoned(*observe_groups(after(operator, 10)))
        operator.advance()
    assert machine.is_abandoned(*observe_groups(after(operator, 3600)))
    assert not machine.is_abandoned(*observe_groups(silent(operator.world, "us")))
    assert not machine.is_abandoned(*observe_groups(taken_over(operator.world)))


@pytest.mark.parametrize("target", ["eu", "ap"])
def test_a_site_that_returns_with_its_old_quorum_must_fence_the_site_that_may_have_taken_over(target):
    operator = Operator(silent(fleet(), "us"))
    operator.confirm("eu", reason="site us does not respond")
    with pytest.raises(GuardRefused, match=r"--fenced us$"):
        operator.begin(to=target)
    operator.begin(to=target, fenced=("us",))
    operator.confirm("eu", "ap")
    operator.advance()
    assert (operator.active.cluster, operator.active.is_confirmed) == (target, True)


def test_a_heartbeat_from_before_the_outage_does_not_open_a_returning_site():
    operator = Operator(fleet())
    operator.confirm("eu", reason="site us does not respond")
    operator.begin(to="eu")
    operator.confirm("eu", "ap")
    assert "us has not confirmed" in operator.advance().message
    assert not operator.active.is_confirmed


def test_a_late_abort_must_fence_the_site_that_may_have_taken_over():
    early, late = Operator(fleet()), Operator(fleet())
    for operator, seconds in ((early, 10), (late, 3600)):
        operator.begin(to="us", has_command=True)
        operator.world = silent(after(operator, seconds), "us")
    early.begin("abort")
    with pytest.raises(GuardRefused, match=r"--fenced us$"):
        late.begin("abort")
    with pytest.raises(GuardRefused, match="--abort --fenced us`"):
        late.begin(to="eu")
    late.begin("abort", fenced=("us",))
    assert early.active.cluster == late.active.cluster == "eu"


def test_a_gateway_that_disconnects_during_the_switchover_does_not_count_as_closed():
    operator = Operator(fleet())
    operator.begin(to="us", has_command=True)
    status = {keys.gateway_status(name, "gw-2"): GatewayStatus(connected=False) for name in ("eu", "us")}
    operator.world = restore_world(operator.world, status)
    operator.confirm("us")
    operator.confirm("eu", unconfirmed=("gw-2",))
    progress = operator.advance()
    assert (progress.next, operator.active.cluster) == ("advance", "")
    assert "gw-2 is not connected" in progress.message

    operator.confirm("eu")
    assert operator.advance().next == "run-command"
    operator.advance("command-succeeded")
    operator.confirm("us", is_open=True, unconfirmed=("gw-2",))
    assert (operator.advance().next, operator.active.cluster) == ("stop", "us")
