# SPDX-License-Identifier: Apache-2.0
"""The HTTP handlers for drills. `gtm.control.drills.repository` does the work.

All roles can read and forecast. Running, aborting and stopping drills takes the operator role.
"""

import asyncio
import dataclasses

import msgspec

from gtm.api.adapter import Routes, require_reason
from gtm.api.handlers.changes import ReasonedRequest
from gtm.api.http.pagination import PAGE_PARAMETERS, Page, Pager
from gtm.api.http.route import REASON, REASON_IF_FORCED, JsonSchema
from gtm.api.roles import Caller, Role, namespace_error
from gtm.api.schemas.drills import DrillForecast, DrillWhole
from gtm.api.schemas.responses import Answered, Drills, Entered, Removed
from gtm.control.api_backend import ApiBackend
from gtm.control.drills import history
from gtm.control.drills.aftermath import read_routing_after
from gtm.control.drills.clients import plan_drill_clients
from gtm.control.drills.kill_switch import start_blockers
from gtm.control.drills.local_runner import InProcessDrills
from gtm.control.drills.recovery_runs import advance_recovery
from gtm.control.drills.repository import DrillRepository
from gtm.control.errors import NotFound
from gtm.control.views.dates import run_with_dates, with_dates
from gtm.control.views.readiness import observer_of
from gtm.control.writes.transactions import Actor
from gtm.drill.records import Direction, DrillRecoveryProgress, Event, State
from gtm.drill.recovery.admission import check_recovery
from gtm.drill.report.redaction import redact_scenario
from gtm.drill.scenarios.parser import ParsedScenario, read_drill_scenario
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.model.document import DrillPlan, DrillPlanSpec
from gtm.model.errors import ConfigError
from gtm.model.ids import DocumentKey, OneBasedIndex
from gtm.model.world import World
from gtm.routing.simulation.verdict import assess_forecast

_TEXT_OR_PLAN: JsonSchema = {
    "anyOf": [{"properties": {field: {"minLength": 1}}, "required": [field]} for field in ("text", "plan")]
}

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


routes = Routes()


@routes.get("drills")
async def overview(manager: ApiBackend, index: history.DrillSummaryCache, pager: Pager) -> Page[Drills]:
    """List the running and past drills, and show whether drills are stopped."""
    overview = await index.overview(manager.world.clock)
    page = pager.page(overview["drills"], lambda row: str(row["id"]))
    return Page(msgspec.convert({**overview, "drills": page.body}, Drills), page.headers)


@routes.get("drills/{id}")
async def one(manager: ApiBackend, id_: str) -> DrillWhole:
    """Show one drill. Once it has ended, also show its report and whether routing is back."""
    drill = await history.read_drill(manager.store, id_)
    routing = await read_routing_after(manager, drill)
    state = with_dates(msgspec.convert(drill["state"], State), manager.world.calendar, "began_at")
    return DrillWhole(state=state, report=drill["report"], routing=routing)


@routes.post("drills/forecast", _TEXT_OR_PLAN, required_role=Role.VIEWER)
async def forecast(manager: ApiBackend, caller: Caller, body: Wanted) -> DrillForecast:
    """Forecast a drill and run its safety checks. Nothing is changed."""
    scenario = _scenario_of(body, manager.world)
    assessment = await DrillRepository(manager).assess(scenario.spec, is_lab=body.lab)
    store = manager.store
    now = manager.world.clock
    unforceable = await start_blockers(store, now, forced=True)
    failed_checks = [*(unforceable or await start_blockers(store, now)), *assessment.refusals]
    if peers := manager.peers():
        spec = DrillPlanSpec.model_validate(assessment.scenario)
        peer_checks, peer_obstacles = await peers.check_drill(spec, is_lab=body.lab)
        failed_checks += [*peer_obstacles, *peer_checks]
        unforceable += peer_obstacles
    skipped = check_recovery(manager.world, scenario.spec, observer_of(manager))
    # `gtm drill plan --probe` sends these headers to the survivors.
    may_read_headers = bool(body.text) or _may_run_drills(caller)
    verdict, _ = await asyncio.to_thread(
        assess_forecast,
        assessment.forecast.changes,
        manager.world,
        manager.plan,
        is_current=manager.connected,
        rejections=skipped + failed_checks,
        action="drill",
    )
    return DrillForecast(
        scenario=assessment.scenario if may_read_headers else redact_scenario(assessment.scenario),
        clusters=list(assessment.clusters),
        forecast=assessment.forecast,
        verdict=verdict,
        refusals=skipped + failed_checks,
        final=skipped + unforceable,
        left_out=list(scenario.ignored_parts),
        scope=assessment.scope,
        not_tested=list(assessment.not_tested),
        clients=await plan_drill_clients(manager, assessment),
    )


@routes.post("drills", REASON, _TEXT_OR_PLAN, query_parameters=PAGE_PARAMETERS)  # accepted, but ignored
async def begin(manager: ApiBackend, repository: DrillRepository, body: Wanted, actor: Actor) -> State:
    """Acquire the lock for a drill. The caller runs the drill and sends heartbeats."""
    spec = _spec_to_run(manager, body)
    state = await repository.begin(
        spec, _redacted(actor), needs_approval=body.approval, plan_name=body.plan, is_lab=body.lab
    )
    return with_dates(state, manager.world.calendar, "began_at")


@routes.post("drills/start", REASON, _TEXT_OR_PLAN)
async def start(manager: ApiBackend, local_drills: InProcessDrills, body: Wanted, actor: Actor) -> State:
    """Run a drill in this process, for clients that cannot stay connected, such as browsers. Approval and
    faults that need a lab are not supported.
    """
    spec = _spec_to_run(manager, body)
    if body.approval:
        raise ConfigError(["approval: is not supported here; use `gtm drill run --require-approval`"])
    state = await local_drills.start(spec, _redacted(actor), body.plan)
    state = msgspec.structs.replace(state, scenario=redact_scenario(state.scenario))
    return with_dates(state, manager.world.calendar, "began_at")


def _spec_to_run(manager: ApiBackend, drill_request: Wanted) -> DrillPlanSpec:
    require_reason(drill_request.reason, "a drill")
    return _scenario_of(drill_request, manager.world).spec


@routes.post("drills/{id}/phase", REASON_IF_FORCED)
async def phase(repository: DrillRepository, id_: str, body: Entering, actor: Actor) -> Entered:
    """Enter a phase: repeat the safety checks and set its overrides. In the first phase, agents also
    inject their faults, and the response says what they did.
    """
    override_ids = await repository.enter(id_, body.number, _redacted(actor))
    agent_actions = await repository.wait_for_agents(id_) if body.number == 1 else ()
    return Entered(overrides=list(override_ids), done=list(agent_actions))


@routes.post("drills/{id}/beat")
async def beat(repository: DrillRepository, id_: str, body: Beat) -> Answered:
    """Send a drill heartbeat. If the drill must end, `end` says why."""
    end_reason = await repository.beat(id_, body.phase, body.events, body.progress)
    return Answered(end_reason)


@routes.post("drills/{id}/recovery")
async def recover(
    manager: ApiBackend, id_: str, body: DrillRecoveryRequest, actor: Actor
) -> DrillRecoveryProgress:
    """Start a run of the drill's RecoveryPlan unless it has started, and show its progress."""
    progress = await advance_recovery(manager, id_, body.direction, dataclasses.replace(actor, reason=id_))
    run = progress.run and run_with_dates(progress.run, manager.world.calendar)
    return msgspec.structs.replace(progress, run=run)


@routes.post("drills/{id}/restore", needs_state=False)
async def restore(repository: DrillRepository, id_: str, body: DrillRestoreRequest, actor: Actor) -> Removed:
    """Remove the drill's overrides."""
    removed = await repository.restore(id_, _redacted(actor), at_once=body.at_once)
    return Removed(list(removed))


@routes.post("drills/{id}/report")
async def report(repository: DrillRepository, id_: str, body: Ending, actor: Actor) -> dict[str, bool]:
    """Store the drill's report and end the drill."""
    await repository.finish(id_, body.outcome, body.report, actor)
    return {"kept": True}


@routes.post("drills/{id}/abort", needs_state=False)
async def abort(repository: DrillRepository, id_: str, body: Why, actor: Actor) -> dict[str, bool]:
    """Abort the drill."""
    await repository.abort(id_, _redacted(actor))
    return {"aborting": True}


@routes.post("drills/{id}/approve")
async def approve(repository: DrillRepository, id_: str, body: Why, actor: Actor) -> dict[str, bool]:
    """Approve a drill that another person started."""
    await repository.approve(id_, _redacted(actor))
    return {"approved": True}


@routes.post("drills/stop", needs_state=False)
async def stop(repository: DrillRepository, body: Why, actor: Actor) -> Removed:
    """Engage the kill switch: end all drills and block new ones."""
    return Removed(list(await repository.stop(_redacted(actor))))


@routes.delete("drills/stop")
async def allow(repository: DrillRepository, body: Why, actor: Actor) -> dict[str, bool]:
    """Release the kill switch, so that drills can run again."""
    await repository.allow(_redacted(actor))
    return {"allowed": True}


def _redacted(actor: Actor) -> Actor:
    """Every viewer reads a drill's reasons, so they lose the secrets of their URLs before they are stored."""
    return dataclasses.replace(actor, reason=redact_urls(actor.reason))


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
