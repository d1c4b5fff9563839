# SPDX-License-Identifier: Apache-2.0
"""Runs a drill on every node: each step is taken here first, and then on the peers.

A drill needs the lock of every node, and takes its own first. Two drills that start at once therefore
cannot both run. The peers send no probes, so they get no header values.
"""

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from gtm.control.drills.kill_switch import decode_entry, entry_at
from gtm.control.drills.repository import DrillRepository
from gtm.control.manager import Manager
from gtm.control.writes.transactions import Actor, raise_unless_forced
from gtm.drill.manager_api import SharesBySource, unrestored_shares
from gtm.drill.records import LOCK, DrillLock, Event, State, state_key
from gtm.drill.report.redaction import redact_scenario
from gtm.incidents.peer_nodes import peer_incidents
from gtm.model.document import DrillPlanSpec
from gtm.model.errors import GuardRefused
from gtm.standalone.peers import _messages as messages
from gtm.standalone.peers._drill_follower import end_without_report
from gtm.standalone.peers._monitor import NodeMonitor
from gtm.standalone.peers.link import Empty, PeerLink, PeerReply
from gtm.store import keys

_BEAT_S = 1.0
_MAX_SILENCE_S = 8.0
_STEP_TIMEOUT_S = 10.0


@dataclass(slots=True)
class _Drill:
    id: str
    spec: DrillPlanSpec
    sender: messages.Sender
    phase: str = "steady"
    """The phase that the peers have confirmed, or `restoring`."""
    has_faults: bool = False
    """Whether a peer may have applied a fault."""
    is_over: bool = False
    is_restored: bool = False
    began_at: float = field(default_factory=time.monotonic)
    heard_at: dict[str, float] = field(default_factory=dict)
    shares_before: dict[str, SharesBySource] = field(default_factory=dict)
    end_reasons: dict[str, str] = field(default_factory=dict)
    """Why the drill must end, by peer."""
    abort_reason: str = ""
    """An operator's abort on a peer. Unlike the loss of a peer, it also ends the wait for the restore."""
    reported_peers: set[str] = field(default_factory=set)
    """The peers for which the runner has aborted. The restore does not wait for them."""


class DrillLeader(DrillRepository):
    def __init__(self, manager: Manager, link: PeerLink, monitor: NodeMonitor) -> None:
        super().__init__(manager)
        self._link = link
        self._monitor = monitor
        self._drill: _Drill | None = None
        self._has_begun = asyncio.Event()

    @property
    def awaits_restore(self) -> bool:
        """Whether the drill's faults have ended, and a peer has yet to show its earlier shares."""
        drill = self._drill
        return bool(drill and drill.phase == "restoring" and not (drill.is_restored or drill.is_over))

    async def check_peers(self, spec: DrillPlanSpec, *, is_lab: bool) -> tuple[list[str], list[str]]:
        """Return the peers' failed safety checks, and the obstacles that `--force` does not override."""
        if not messages.traffic_faults(spec):
            return [], []
        scenario = spec.model_dump(mode="json", by_alias=True, exclude_none=True)
        request = messages.DrillCheck(redact_scenario(scenario), is_lab)
        replies = await self._link.call(
            "drill-check", request, messages.DrillObstacles, timeout_s=_STEP_TIMEOUT_S
        )
        failed_checks, unforceable = (
            list[str](),
            [f"a drill needs every peer: {each}" for each in _errors(replies)],
        )
        for reply in replies:
            if obstacles := reply.value:
                peer = f"peer {reply.address}"
                failed_checks += [f"{peer}: {text}" for text in obstacles.failed_checks]
                unforceable += [f"{peer}: {text}" for text in obstacles.unforceable]
                unforceable += [
                    f"{peer} has a {drain}, and this node does not; end it with `gtm override clear`"
                    for drain in self._missing_here(obstacles.drains, spec)
                ]
        return failed_checks, unforceable or await self._differences()

    async def _differences(self) -> list[str]:
        """The forecast and the probes use this node's resources, so every peer must have the same."""
        incidents = peer_incidents(await self._monitor.compare_now())
        return [f"{incident.summary}. {incident.next_step}" for incident in incidents]

    async def begin(
        self,
        spec: DrillPlanSpec,
        actor: Actor,
        *,
        needs_approval: bool = False,
        plan_name: str = "",
        is_lab: bool = False,
        is_scheduled: bool = False,
        drill_id: str = "",
    ) -> State:
        begin_here = partial(
            super().begin,
            needs_approval=needs_approval,
            plan_name=plan_name,
            is_lab=is_lab,
            is_scheduled=is_scheduled,
            drill_id=drill_id,
        )
        if not messages.traffic_faults(spec):
            return await begin_here(spec, actor)
        # Checking first leaves no record of a drill that a peer rejects. It also picks a `random` cluster.
        assessment = await self.assess(spec, is_lab=is_lab)
        spec = DrillPlanSpec.model_validate(assessment.scenario)
        raise_unless_forced(assessment.refusals, actor)
        failed_checks, unforceable = await self.check_peers(spec, is_lab=is_lab)
        if unforceable:
            raise GuardRefused("\n".join(unforceable))
        raise_unless_forced(failed_checks, actor)
        state = await begin_here(spec, actor)
        sender = messages.Sender.of(actor, self._link.name)
        request = messages.DrillBegin(state.id, sender, redact_scenario(state.scenario), state.plan, is_lab)
        if errors := _errors(await self._link.call("drill-begin", request, Empty, timeout_s=_STEP_TIMEOUT_S)):
            await end_without_report(self._manager, state.id, "", actor)
            await self._link.call("drill-end", messages.DrillEnd(state.id, sender, ""), Empty)
            raise GuardRefused("\n".join(errors))
        self._drill = _Drill(state.id, spec, sender)
        self._has_begun.set()
        return state

    async def enter(self, drill_id: str, phase_number: int, actor: Actor) -> tuple[str, ...]:
        drill = await self._find(drill_id)
        if drill and (end_reason := _report_end(drill)):
            raise GuardRefused(end_reason)
        # A file may have changed during the steady phase, or while the drill waited for approval.
        if drill and phase_number == 1 and (differences := await self._differences()):
            raise GuardRefused("\n".join(differences))
        override_ids = await super().enter(drill_id, phase_number, actor)
        if drill:
            drill.has_faults = True
            request = messages.DrillPhase(drill_id, messages.Sender.of(actor, self._link.name), phase_number)
            for reply in await self._link.call(
                "drill-phase", request, messages.DrillProgress, timeout_s=_STEP_TIMEOUT_S
            ):
                if reply.value is None:
                    drill.end_reasons.setdefault(reply.address, _describe_loss(reply))
                else:
                    drill.shares_before.setdefault(reply.address, reply.value.shares)
            if end_reason := _report_end(drill):
                raise GuardRefused(end_reason)
            if drill.phase != "restoring":
                drill.phase = str(phase_number)
        return override_ids

    async def beat(
        self, drill_id: str, phase: str, all_events: Sequence[Event], progress: Mapping[str, object]
    ) -> str:
        end_reason = await super().beat(drill_id, phase, all_events, progress)
        drill = await self._find(drill_id)
        if end_reason or drill is None:
            return end_reason
        return drill.abort_reason if phase == "restoring" else _report_end(drill)

    async def restore(self, drill_id: str, actor: Actor, *, at_once: bool = False) -> tuple[str, ...]:
        """Raises GuardRefused, after the restore here, until every peer has confirmed its own."""
        drill = await self._find(drill_id)
        if drill is None:
            return await super().restore(drill_id, actor, at_once=at_once)
        drill.phase = "restoring"
        try:
            removed = await super().restore(drill_id, actor, at_once=at_once)
        finally:
            request = messages.DrillRestore(drill_id, messages.Sender.of(actor, self._link.name), at_once)
            replies = await self._link.call("drill-restore", request, Empty)
        errors = _errors([reply for reply in replies if reply.address not in drill.reported_peers])
        if errors and drill.has_faults:
            raise GuardRefused("\n".join(errors))
        return removed

    async def finish(self, drill_id: str, outcome: str, report: Mapping[str, object], actor: Actor) -> None:
        drill = await self._find(drill_id)
        await super().finish(drill_id, outcome, report, actor)
        if drill:
            await self._end(drill, outcome)

    async def run(self) -> None:
        """Send the peers their heartbeats. In its own task, a slow peer delays none of the runner's."""
        while True:
            await self._has_begun.wait()
            await asyncio.sleep(_BEAT_S)
            if self._drill is None or self._drill.is_over:
                self._has_begun.clear()
            else:
                await self._beat_peers(self._drill)

    async def _beat_peers(self, drill: _Drill) -> None:
        store, phase = self._manager.store, drill.phase
        lock = decode_entry(await entry_at(store, LOCK), DrillLock)
        if lock is None or lock.drill != drill.id or lock.expires_at <= self._manager.world.clock:
            if not drill.is_over:
                drill.end_reasons.setdefault("", "its lock expired because it sent no heartbeat for too long")
                await self._end(drill, "lost")
            return
        if phase.isdigit() and not (await store.list(keys.override(drill.id))).entries:
            if drill.phase == phase:  # The kill switch or an operator removed them. The runner may be dead.
                await self._link.call(
                    "drill-restore", messages.DrillRestore(drill.id, drill.sender, False), Empty
                )
            return
        replies = await self._link.call(
            "drill-beat", messages.DrillBeat(drill.id, phase), messages.DrillProgress
        )
        now = time.monotonic()
        for reply in replies:
            if reply.value is not None:
                drill.heard_at[reply.address] = now
                if reply.value.end_reason:
                    end_reason = f"peer {reply.address}: {reply.value.end_reason}"
                    drill.end_reasons.setdefault(reply.address, end_reason)
                    if reply.value.is_aborted:
                        drill.abort_reason = end_reason
            elif (
                reply.is_rejection or now - drill.heard_at.get(reply.address, drill.began_at) > _MAX_SILENCE_S
            ):
                drill.end_reasons.setdefault(reply.address, _describe_loss(reply))
        drill.is_restored = phase == "restoring" and all(self._is_restored(drill, each) for each in replies)

    def _is_restored(self, drill: _Drill, reply: PeerReply[messages.DrillProgress]) -> bool:
        progress, before = reply.value, drill.shares_before.get(reply.address, {})
        return (
            progress is not None
            and progress.is_settled
            and not self._missing_here(progress.drains, drill.spec)
            and not unrestored_shares(before, progress.shares, drill.spec.clusters)
        )

    def _missing_here(self, drains: Sequence[str], spec: DrillPlanSpec) -> list[str]:
        return sorted(set(drains) - set(messages.operator_drains(self._manager.world, spec)))

    async def _end(self, drill: _Drill, outcome: str) -> None:
        drill.is_over = True
        await self._link.call("drill-end", messages.DrillEnd(drill.id, drill.sender, outcome), Empty)

    async def _find(self, drill_id: str) -> _Drill | None:
        """Return None for a drill that involves no peer."""
        if self._drill and self._drill.id == drill_id:
            return self._drill
        state = decode_entry(await entry_at(self._manager.store, state_key(drill_id)), State)
        if state is None or not messages.traffic_faults(spec := DrillPlanSpec.model_validate(state.scenario)):
            return None
        sender = messages.Sender(self._link.name, state.owner, state.reason, is_forced=False)
        drill = _Drill(drill_id, spec, sender, has_faults=True)
        drill.end_reasons[""] = f"{self._link.name} restarted during the drill"
        if self._drill is None:
            self._drill = drill
            self._has_begun.set()
        return drill


def _report_end(drill: _Drill) -> str:
    drill.reported_peers.update(drill.end_reasons)
    return "; ".join(drill.end_reasons.values())


def _errors(replies: Sequence[PeerReply[object]]) -> list[str]:
    return [f"peer {reply.address} {reply.error}" for reply in replies if reply.error]


def _describe_loss(reply: PeerReply[object]) -> str:
    text = f"peer {reply.address} {reply.error}"
    return text if reply.is_rejection else f"{text}. The drill's faults expire there by themselves"
