# SPDX-License-Identifier: Apache-2.0
"""The input and output of a run's state machine."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from gtm.model.hook import HookResult, HookState
from gtm.model.override import Override
from gtm.model.plan import RoutingPlan
from gtm.model.recovery_run import RecoveryRun, RecoveryStep
from gtm.model.single_active import ActiveRecord
from gtm.model.world import World


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """What a manager has observed about a run's current step."""

    world: World
    routing: RoutingPlan
    now: float
    """Plan time, which may be finer than `world.clock`."""
    nonce: str
    hook: HookResult | None = None
    """None if the step's hook has not been ordered."""
    silence_s: float = 0.0
    """A lower bound on the time since gtm last heard from the source."""
    pending_gateways: Sequence[str] = ()
    """The gateways that have not applied the current routing yet."""
    stuck_gateways: Sequence[str] = ()
    """Those that have rejected it, or whose agent has no manager."""
    published_ttl_s: float | None = None
    """The largest minimum TTL of the DnsPublications, once all of them have the current routing."""
    heartbeat_age_s: float = 0.0
    """The time since the source's last heartbeat. The source may have been lost right after it."""


@dataclass(frozen=True, slots=True)
class Transition:
    """The next record, and the changes that must be written in the same transaction."""

    run: RecoveryRun
    active: Mapping[str, ActiveRecord] = field(default_factory=dict)
    """By service."""
    drains: Mapping[str, Override] = field(default_factory=dict)
    ended_drains: Sequence[str] = ()
    needs_publication: bool = False
    """Whether the step waits for `Evidence.published_ttl_s`."""

    @property
    def has_effects(self) -> bool:
        return bool(self.active or self.drains or self.ended_drains)


class StepFailed(Exception):
    """The current step cannot continue. The message is the reason."""


def require_success(result: HookResult) -> None:
    """Raises StepFailed."""
    if result.state is HookState.UNKNOWN:
        raise StepFailed(f"its outcome is unknown: {result.reason}")
    if result.state is not HookState.SUCCEEDED:
        raise StepFailed(result.reason)


def with_step(run: RecoveryRun, step: RecoveryStep, index: int | None = None) -> RecoveryRun:
    """Replace a step, by default the current one."""
    index = run.position if index is None else index
    return replace(run, steps=(*run.steps[:index], step, *run.steps[index + 1 :]))


def reset(step: RecoveryStep) -> RecoveryStep:
    return replace(
        step,
        state="pending",
        started_at=None,
        applied_at=None,
        ended_at=None,
        dns_expires_at=None,
        message="",
    )


def succeed(run: RecoveryRun, now: float, message: str = "") -> RecoveryRun:
    return with_step(run, replace(run.steps[run.position], state="succeeded", ended_at=now, message=message))


def wait(run: RecoveryRun, now: float, reason: str) -> RecoveryRun:
    """Record what the current step waits for. Raises StepFailed after the run's timeout."""
    step = run.steps[run.position]
    since = max(step.started_at or 0.0, step.applied_at or 0.0, step.dns_expires_at or 0.0)
    if reason and now - since > run.timeout_s:
        raise StepFailed(f"timed out after {run.timeout_s:g} s: {reason}")
    return with_step(run, replace(step, message=reason))


def wait_for_dns(run: RecoveryRun, evidence: Evidence, ttl_s: float) -> Transition:
    """Set the current step's `dns_expires_at`, once every DnsPublication has the new records."""
    step = run.steps[run.position]
    if step.dns_expires_at is not None:
        return Transition(run)
    if evidence.published_ttl_s is None:
        reason = "a DnsPublication still has the old records; see `gtm dns publish`"
        return Transition(wait(run, evidence.now, reason), needs_publication=True)
    ttl_s = max(ttl_s, evidence.published_ttl_s)
    message = f"cached DNS answers for {run.source} expire within {ttl_s:g} s"
    return Transition(with_step(run, replace(step, dns_expires_at=evidence.now + ttl_s, message=message)))


def has_dns_expired(step: RecoveryStep, now: float) -> bool:
    return step.dns_expires_at is not None and now >= step.dns_expires_at
