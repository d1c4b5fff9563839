# SPDX-License-Identifier: Apache-2.0
"""The HTTP handlers for drills. `gtm.control.drills.repository` does the work.

All roles can read and forecast. Running, aborting and stopping drills takes the operator role.
"""

import asyncio

import msgspec
from aiohttp import web

from gtm.api.auth.middleware import caller_of
from gtm.api.handlers.changes import ReasonedRequest, actor_of, require_reason
from gtm.api.http.pagination import paginate
from gtm.api.http.responses import json_response, read_body
from gtm.api.roles import Caller, Role, namespace_error
from gtm.control.drills import history
from gtm.control.drills.aftermath import read_routing_after
from gtm.control.drills.clients import plan_drill_clients
from gtm.control.drills.kill_switch import start_blockers
from gtm.control.drills.local_runner import InProcessDrills
from gtm.control.drills.recovery_runs import advance_recovery
from gtm.control.drills.repository import DrillRepository
from gtm.control.errors import NotFound
from gtm.control.manager_protocol import Manager
from gtm.control.peer_protocol import drill_repository, peers_of
from gtm.control.views.dates import run_with_dates, with_dates
from gtm.control.views.readiness import observer_of
from gtm.control.writes.transactions import Actor
from gtm.drill.records import Direction, Event
from gtm.drill.recovery.admission import check_recovery
from gtm.drill.report.redaction import redact_scenario
from gtm.drill.scenarios.parser import ParsedScenario, read_drill_scenario
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.model.document import DrillPlan, DrillPlanSpec
from gtm.model.errors import ConfigError
from gtm.model.ids import DocumentKey, OneBasedIndex
from gtm.model.world import World
from gtm.routing.simulation.verdict import forecast_verdict

DrillPlanName = str
"""The name of a DrillPlan resource."""


class Wanted(ReasonedRequest):
    """Body of `POST drills`, `drills/start` and `drills/forecast`: a scenario, or the name of a DrillPlan."""

    text: str = ""
    """The scenario, as YAML or JSON. Give either `text` or `plan`."""
    plan: DrillPlanName = ""
    """Name of a DrillPlan."""
    approval: bool = False
    """Whether a second person must approve the drill before it starts."""
    lab: bool = False
    """Whether the caller injects faults into its own lab. Otherwise the agents inject them."""


class Entering(ReasonedRequest):
    """Body of `POST drills/<id>/phase`."""

    number: OneBasedIndex
    """The phase number, starting at 1."""


class Beat(msgspec.Struct, forbid_unknown_fields=True):
    """Body of `POST drills/<id>/beat`."""

    phase: str
    """The drill's current phase."""
    events: list[Event] = []
    """All events so far. They replace the stored ones."""
    progress: dict[str, object] = {}
    """The measurements so far."""


class DrillRecoveryRequest(msgspec.Struct, forbid_unknown_fields=True):
    """Body of `POST drills/<id>/recovery`."""

    direction: Direction
    """Whether to move the application to the standby, or back."""


class Ending(msgspec.Struct, forbid_unknown_fields=True):
    """Body of `POST drills/<id>/report`."""

    outcome: str
    """How it ended: `passed`, `failed`, `aborted`, `interrupted` or `rollback-failed`."""
    report: dict[str, object]
    """The report. docs/reference/drill-report.schema.json is its schema."""


class Why(msgspec.Struct, forbid_unknown_fields=True):
    """Body of a request that has only a reason."""

    reason: str = ""
    """The reason, for the audit log."""


class DrillRestoreRequest(Why):
    """Body of `POST drills/<id>/restore`."""

    at_once: bool = False
    """Whether the healthy sites that the drill took out return without a ramp, because a survivor failed."""


class DrillReads:
    """The read-only drill handlers."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._repository = DrillRepository(manager)
        self._index: history.DrillSummaryCache | None = None

    async def overview(self, request: web.Request) -> web.Response:
        """List the running and past drills, and show whether drills are stopped."""
        self._index = self._index or history.DrillSummaryCache(self._manager.store)
        overview = await self._index.overview(self._manager.world.clock)
        rows, status, headers = paginate(request, overview["drills"], lambda row: str(row["id"]))
        return json_response({**overview, "drills": rows}, status, headers)

    async def one(self, request: web.Request) -> web.Response:
        """Show one drill. Once it has ended, also show its report and whether routing is back."""
        drill = await history.read_drill(self._manager.store, request.match_info["id"])
        drill["routing"] = await read_routing_after(self._manager, drill)
        drill["state"]["began_at"] = self._manager.world.calendar.unix_time(drill["state"]["began_at"])
        return json_response(drill)

    async def forecast(self, request: web.Request) -> web.Response:
        """Forecast a drill and run its safety checks. Nothing is changed."""
        body = await read_body(request, Wanted)
        scenario = _scenario_of(body, self._manager.world)
        assessment = await self._repository.assess(scenario.spec, is_lab=body.lab)
        store = self._manager.store
        now = self._manager.world.clock
        unforceable = await start_blockers(store, now, forced=True)
        failed_checks = [*(unforceable or await start_blockers(store, now)), *assessment.refusals]
        if peers := peers_of(self._manager):
            spec = DrillPlanSpec.model_validate(assessment.scenario)
            peer_checks, peer_obstacles = await peers.check_drill(spec, is_lab=body.lab)
            failed_checks += [*peer_obstacles, *peer_checks]
            unforceable += peer_obstacles
        skipped = check_recovery(self._manager.world, scenario.spec, observer_of(self._manager))
        # `gtm drill plan --probe` sends these headers to the survivors.
        may_read_headers = bool(body.text) or _may_run_drills(caller_of(request))
        verdict = await asyncio.to_thread(
            forecast_verdict,
            assessment.forecast.changes,
            self._manager.world,
            self._manager.plan,
            is_current=self._manager.connected,
            rejections=skipped + failed_checks,
            action="drill",
        )
        fields = {
            "verdict": verdict,
            "scenario": assessment.scenario if may_read_headers else redact_scenario(assessment.scenario),
            "refusals": skipped + failed_checks,
            "final": skipped + unforceable,
            "left_out": scenario.ignored_parts,
            "clients": await plan_drill_clients(self._manager, assessment),
        }
        return json_response({**msgspec.to_builtins(assessment), **fields})


class DrillChanges:
    """The drill handlers that need the operator role."""

    def __init__(self, manager: Manager, local_drills: InProcessDrills) -> None:
        self._manager = manager
        self._local_drills = local_drills
        self._repository = drill_repository(manager)

    async def begin(self, request: web.Request) -> web.Response:
        """Acquire the lock for a drill. The caller runs the drill and sends heartbeats."""
        body = await read_body(request, Wanted)
        spec, actor = self._spec_and_actor(request, body)
        state = await self._repository.begin(
            spec, actor, needs_approval=body.approval, plan_name=body.plan, is_lab=body.lab
        )
        return json_response(with_dates(state, self._manager.world.calendar, "began_at"))

    async def start(self, request: web.Request) -> web.Response:
        """Run a drill in this process, for clients that cannot stay connected, such as browsers. Approval and
        faults that need a lab are not supported.
        """
        body = await read_body(request, Wanted)
        spec, actor = self._spec_and_actor(request, body)
        if body.approval:
            raise ConfigError(["approval: is not supported here; use `gtm drill run --require-approval`"])
        state = await self._local_drills.start(spec, actor, body.plan)
        state = msgspec.structs.replace(state, scenario=redact_scenario(state.scenario))
        return json_response(with_dates(state, self._manager.world.calendar, "began_at"))

    def _spec_and_actor(self, request: web.Request, drill_request: Wanted) -> tuple[DrillPlanSpec, Actor]:
        actor = _redacted_actor_of(request, drill_request.reason, forced=drill_request.force)
        require_reason(drill_request.reason, "a drill")
        return _scenario_of(drill_request, self._manager.world).spec, actor

    async def phase(self, request: web.Request) -> web.Response:
        """Enter a phase: repeat the safety checks and set its overrides. In the first phase, agents also
        inject their faults, and the response says what they did.
        """
        body = await read_body(request, Entering)
        drill_id = request.match_info["id"]
        actor = _redacted_actor_of(request, body.reason, forced=body.force)
        override_ids = await self._repository.enter(drill_id, body.number, actor)
        agent_actions = await self._repository.wait_for_agents(drill_id) if body.number == 1 else ()
        return json_response({"overrides": override_ids, "done": agent_actions})

    async def beat(self, request: web.Request) -> web.Response:
        """Send a drill heartbeat. If the drill must end, `end` says why."""
        body = await read_body(request, Beat)
        actor_of(request, "")
        end_reason = await self._repository.beat(
            request.match_info["id"], body.phase, body.events, body.progress
        )
        return json_response({"end": end_reason})

    async def recover(self, request: web.Request) -> web.Response:
        """Start a run of the drill's RecoveryPlan unless it has started, and show its progress."""
        body = await read_body(request, DrillRecoveryRequest)
        drill_id = request.match_info["id"]
        actor = actor_of(request, drill_id)
        progress = await advance_recovery(self._manager, drill_id, body.direction, actor)
        run = progress.run and run_with_dates(progress.run, self._manager.world.calendar)
        return json_response(msgspec.structs.replace(progress, run=run))

    async def restore(self, request: web.Request) -> web.Response:
        """Remove the drill's overrides."""
        body = await read_body(request, DrillRestoreRequest)
        actor = _redacted_actor_of(request, body.reason)
        removed = await self._repository.restore(request.match_info["id"], actor, at_once=body.at_once)
        return json_response({"removed": removed})

    async def report(self, request: web.Request) -> web.Response:
        """Store the drill's report and end the drill."""
        body = await read_body(request, Ending)
        await self._repository.finish(
            request.match_info["id"], body.outcome, body.report, actor_of(request, "")
        )
        return json_response({"kept": True})

    async def abort(self, request: web.Request) -> web.Response:
        """Abort the drill."""
        body = await read_body(request, Why)
        await self._repository.abort(request.match_info["id"], _redacted_actor_of(request, body.reason))
        return json_response({"aborting": True})

    async def approve(self, request: web.Request) -> web.Response:
        """Approve a drill that another person started."""
        body = await read_body(request, Why)
        await self._repository.approve(request.match_info["id"], _redacted_actor_of(request, body.reason))
        return json_response({"approved": True})

    async def stop(self, request: web.Request) -> web.Response:
        """Engage the kill switch: end all drills and block new ones."""
        body = await read_body(request, Why)
        return json_response(
            {"removed": await self._repository.stop(_redacted_actor_of(request, body.reason))}
        )

    async def allow(self, request: web.Request) -> web.Response:
        """Release the kill switch, so that drills can run again."""
        body = await read_body(request, Why)
        await self._repository.allow(_redacted_actor_of(request, body.reason))
        return json_response({"allowed": True})


def _redacted_actor_of(request: web.Request, reason: str, *, forced: bool = False) -> Actor:
    """Every viewer reads a drill's reasons, so they lose the secrets of their URLs before they are stored."""
    return actor_of(request, redact_urls(reason), forced=forced)


def _may_run_drills(caller: Caller) -> bool:
    return caller.role.includes(Role.OPERATOR) and not namespace_error(caller, None)


def _scenario_of(drill_request: Wanted, world: World) -> ParsedScenario:
    if bool(drill_request.text) == bool(drill_request.plan):
        raise ConfigError(["give a scenario's text, or the name of a DrillPlan"])
    if drill_request.text:
        return read_drill_scenario(drill_request.text)
    document = world.documents.get(DocumentKey("DrillPlan", "", drill_request.plan))
    if not isinstance(document, DrillPlan):
        raise NotFound([f"{drill_request.plan}: there is no such DrillPlan; see `gtm get drillplan`"])
    return ParsedScenario(spec=document.spec)
