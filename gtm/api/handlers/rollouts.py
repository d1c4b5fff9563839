# SPDX-License-Identifier: Apache-2.0
"""The HTTP handlers for rollouts. `gtm.control.rollouts.repository` does the work."""

from typing import Annotated

import msgspec
from msgspec.structs import replace

from gtm.api.adapter import Routes, service_in_path
from gtm.api.handlers.changes import ReasonedRequest
from gtm.api.http.pagination import Page, Pager
from gtm.api.http.route import REASON_IF_FORCED
from gtm.control.errors import sanitize_input
from gtm.control.manager import Manager
from gtm.control.rollouts.repository import RolloutRepository
from gtm.control.views.rollouts import rollout_rows
from gtm.control.writes.transactions import Actor
from gtm.model.errors import ConfigError
from gtm.model.ids import OneBasedIndex, ServiceKey
from gtm.model.rollout_rows import RolloutRow

MAX_TRIGGER_LENGTH = 253
_ROLLOUT = "rollouts/{namespace}/{name}"


class RolloutStart(ReasonedRequest):
    """Body of `POST rollouts/<namespace>/<name>/start`."""

    trigger: Annotated[str, msgspec.Meta(max_length=MAX_TRIGGER_LENGTH)] = ""
    """A token such as an image tag. If the latest run has this token, it is returned and nothing starts."""


class RolloutCommand(ReasonedRequest):
    """Body of a command for a rollout that has started."""

    run_id: str = ""
    """Reject the command unless this is the latest run."""


class RolloutPromotion(RolloutCommand):
    """Body of `POST rollouts/<namespace>/<name>/promote`."""

    full: bool = False
    """Skip all remaining steps. Requires `force`."""
    wave: OneBasedIndex = 0
    """With `step`, reject the promotion unless the run is in this wave, counted from 1."""
    step: OneBasedIndex = 0
    """With `wave`, reject the promotion unless the run is at this step, counted from 1."""


routes = Routes()


@routes.get("rollouts")
async def rollouts(manager: Manager, pager: Pager) -> Page[list[RolloutRow]]:
    """List the rollouts, each with its latest run."""
    page = pager.page(rollout_rows(manager.world), lambda row: row.name)
    stale = not manager.connected
    return Page([replace(row, stale=stale) for row in page.body], page.headers)


@routes.get(_ROLLOUT)
async def rollout(manager: Manager, key: ServiceKey) -> RolloutRow:
    """Show one rollout, with the events of its latest run."""
    return await RolloutRepository(manager, *key).show()


@routes.post(f"{_ROLLOUT}/start", REASON_IF_FORCED, scope=service_in_path)
async def start(manager: Manager, key: ServiceKey, body: RolloutStart, actor: Actor) -> RolloutRow:
    """Start a rollout, unless a drill, the override lock or a safety check prevents it."""
    if not body.trigger.isprintable():
        raise ConfigError([f"trigger: {sanitize_input(body.trigger)} contains a control character"])
    return await RolloutRepository(manager, *key).start(actor, body.trigger)


@routes.post(f"{_ROLLOUT}/pause", needs_state=False, ignores_force=True, scope=service_in_path)
async def pause(manager: Manager, key: ServiceKey, body: RolloutCommand, actor: Actor) -> RolloutRow:
    """Keep a rollout's current traffic split. A failed check still rolls it back."""
    return await RolloutRepository(manager, *key).pause(actor, body.run_id)


@routes.post(f"{_ROLLOUT}/resume", REASON_IF_FORCED, scope=service_in_path)
async def resume(manager: Manager, key: ServiceKey, body: RolloutCommand, actor: Actor) -> RolloutRow:
    """Continue a rollout that an operator paused."""
    return await RolloutRepository(manager, *key).resume(actor, body.run_id)


@routes.post(f"{_ROLLOUT}/promote", REASON_IF_FORCED, scope=service_in_path)
async def promote(manager: Manager, key: ServiceKey, body: RolloutPromotion, actor: Actor) -> RolloutRow:
    """Approve the step of a rollout that another person started. With `force`, skip a step."""
    if bool(body.wave) != bool(body.step):
        raise ConfigError(["wave: give both wave and step, or neither"])
    wave_and_step = (body.wave, body.step) if body.step else None
    return await RolloutRepository(manager, *key).promote(
        actor, body.run_id, skip_remaining_steps=body.full, wave_and_step=wave_and_step
    )


@routes.post(f"{_ROLLOUT}/abort", needs_state=False, ignores_force=True, scope=service_in_path)
async def abort(manager: Manager, key: ServiceKey, body: RolloutCommand, actor: Actor) -> RolloutRow:
    """Return all traffic to the old version. No lock or safety check applies."""
    return await RolloutRepository(manager, *key).abort(actor, body.run_id)
