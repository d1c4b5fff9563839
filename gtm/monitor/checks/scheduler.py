# SPDX-License-Identifier: Apache-2.0
"""Keeps the health of each address of each target, from its own results and from shared failures."""

import asyncio
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache, partial
from types import TracebackType
from typing import Generic, Literal, Self, TypeVar

import structlog

from gtm.health.hysteresis import RiseFallThresholds
from gtm.health.ingress_rule import classify_response
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.vote import LateChecks, Reply
from gtm.monitor.checks.address_state import (
    AddressState,
    apply_group_result,
    apply_min_validity_result,
    apply_result,
    apply_shared_failure,
)
from gtm.monitor.checks.checker import USER_AGENT, HttpResult, SharedCheckResources, timeout_reason
from gtm.monitor.checks.resolver import BlockingHostLookup, HostResolution, Resolver
from gtm.monitor.checks.runner import CheckRun, CheckRunner, SharedCheck
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.shared_failure import ConnectFailure, ConnectHistory
from gtm.monitor.checks.target import UNRESOLVED, AddressHealth, CheckTarget

_log = structlog.get_logger()

_FIRST_CHECKS_PER_S = 500
_LOG_EVERY_S = 60.0
_DOUBT_S = 600.0
"""A doubtful pass counts for this long, so that a page that is cached only sometimes proves nothing."""

Key = TypeVar("Key", bound=Hashable)
CheckOutcomeLabel = Literal["passed", "failed", "local_error"]


@dataclass(slots=True, eq=False)
class _ScheduledAddress(AddressState, Generic[Key]):
    shared_check: "SharedCheck[tuple[Key, _ScheduledAddress[Key]]] | None" = None
    is_proven: bool = False
    doubted_until: float = float("-inf")


@dataclass(slots=True)
class _Target(Generic[Key]):
    spec: CheckTarget
    state_by_address: dict[str, _ScheduledAddress[Key]]
    first_delay_s: float = 0.0


@dataclass(slots=True)
class _WatchedHost(Generic[Key]):
    resolve_task: "asyncio.Task[None]"
    target_keys: set[Key] = field(default_factory=set)
    resolution: HostResolution | None = None


@cache
def _thresholds(rise: int, fall: int) -> RiseFallThresholds:
    return RiseFallThresholds(rise=rise, fall=fall)


class CheckScheduler(Generic[Key]):
    """Checks every address of every target. Use it as an async context manager, or run `run` as a task.

    It calls `on_change(key)` on the event loop as soon as `results(key)` changes, but never from `update`.
    `on_outcome` is called after every single check, and `on_late` before a late one, for metrics. The first
    checks of new targets start at 500 per second, or within `first_check_within_s` if that is sooner.

    With `failure_group_of`, the rules of `apply_group_result` apply to the targets that it maps to the same
    value.
    """

    def __init__(
        self,
        access_settings: CheckSettings,
        on_change: Callable[[Key], None],
        *,
        on_outcome: Callable[[CheckOutcomeLabel], None] = lambda _: None,
        lookup: BlockingHostLookup | None = None,
        first_check_within_s: float = float("inf"),
        user_agent: str = USER_AGENT,
        failure_group_of: Callable[[Key], Hashable] | None = None,
        on_late: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_late = on_late
        self._group_of = failure_group_of
        self._keys_by_group: dict[Hashable, list[Key]] = {}
        self._on_change = on_change
        self._on_outcome = on_outcome
        self._first_within_s = first_check_within_s
        self._checker = SharedCheckResources(access_settings, user_agent)
        self._resolver = Resolver(lookup)
        self._task_group = asyncio.TaskGroup()
        self._runner: CheckRunner[tuple[Key, _ScheduledAddress[Key]]] | None = None
        self._connect_histories: dict[
            tuple[str, int], ConnectHistory[tuple[Key, _ScheduledAddress[Key]]]
        ] = {}
        self._targets: dict[Key, _Target[Key]] = {}
        self._watched_hosts: dict[str, _WatchedHost[Key]] = {}
        self._next_log_at_by_error: dict[str, float] = {}

    async def __aenter__(self) -> Self:
        await self._task_group.__aenter__()
        self._runner = CheckRunner(self._checker, self._task_group, self._on_run, self._on_late)
        self._start(list(self._targets))
        return self

    async def __aexit__(
        self,
        error_type: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        for key in self._targets:
            self._stop(key)
        if self._runner:
            self._runner.close()
            self._runner = None
        self._drop_unused_names()
        try:
            await self._task_group.__aexit__(error_type, error, traceback)
        finally:
            self._task_group = asyncio.TaskGroup()

    @property
    def resources(self) -> SharedCheckResources:
        """The budget of connections, which the process's other checks must share."""
        return self._checker

    def late_checks(self) -> LateChecks | None:
        """Return the interval that would fit, while checks keep starting late."""
        return self._runner.late_checks() if self._runner else None

    async def run(self) -> None:
        """Check until cancelled. `update` may be called before."""
        async with self:
            await asyncio.Event().wait()

    def update(
        self,
        targets: Mapping[Key, CheckTarget],
        saved_health: Mapping[Key, Mapping[str, AddressHealth]] | None = None,
    ) -> None:
        """Start and stop checks to match `targets`. An address keeps its health if only its check changes.

        New keys start from their `saved_health` results, so that a failed address must pass `rise` checks
        even after a restart.
        """
        self.change(targets, self._targets.keys() - targets.keys(), saved_health)

    def change(
        self,
        targets: Mapping[Key, CheckTarget],
        removed_keys: Iterable[Key],
        saved_health: Mapping[Key, Mapping[str, AddressHealth]] | None = None,
        saved_min_validity_failures: Container[tuple[Key, str]] = (),
    ) -> None:
        """Like `update`, but it leaves the targets alone that neither of the first two arguments names."""
        for key in removed_keys:
            if key in self._targets:
                self._stop(key)
                del self._targets[key]
                if self._group_of is not None:
                    group = self._group_of(key)
                    self._keys_by_group[group].remove(key)
                    if not self._keys_by_group[group]:
                        del self._keys_by_group[group]
        changed = []
        for key, spec in targets.items():
            target = self._targets.get(key)
            if target is None:
                saved = saved_health.get(key, {}) if saved_health else {}
                state_by_address = {address: self._restore(health) for address, health in saved.items()}
                for address, state in state_by_address.items():
                    state.fails_only_min_validity = (key, address) in saved_min_validity_failures
                if self._group_of is not None:
                    self._keys_by_group.setdefault(self._group_of(key), []).append(key)
            elif target.spec is spec or target.spec == spec:
                continue
            else:
                old_addresses = target.state_by_address if target.spec.host == spec.host else {}
                state_by_address = {
                    address: _ScheduledAddress(
                        old.health,
                        old.confirmed_healthy,
                        fails_only_min_validity=old.fails_only_min_validity,
                        is_proven=old.is_proven,
                    )
                    for address, old in old_addresses.items()
                }
                self._stop(key)
            if is_address(spec.host):
                state_by_address = {
                    spec.host: state_by_address.get(spec.host) or _ScheduledAddress(AddressHealth())
                }
            self._targets[key] = _Target(
                spec, state_by_address or {UNRESOLVED: _ScheduledAddress(AddressHealth())}
            )
            changed.append(key)
        self._start(changed)
        self._drop_unused_names()

    def results(self, key: Key) -> dict[str, AddressHealth]:
        """Return the health of each address of a target. The result is empty only for an unknown key.

        A host name without addresses has one result, under `UNRESOLVED`: unhealthy if the name does not
        exist, and undecided while the resolver has not answered.
        """
        target = self._targets.get(key)
        return {address: state.health for address, state in target.state_by_address.items()} if target else {}

    def unconfirmed(self, key: Key) -> set[str]:
        """Return the addresses of a target that have neither passed a check nor failed `fall` of them."""
        addresses = self._targets[key].state_by_address if key in self._targets else {}
        return {address for address, state in addresses.items() if state.confirmed_healthy is None}

    def proven(self, key: Key) -> set[str]:
        """Return the addresses of a load balancer whose recent passes all were a 2xx without `Age`."""
        addresses = self._targets[key].state_by_address if key in self._targets else {}
        return {address for address, state in addresses.items() if state.is_proven}

    def fails_only_min_validity(self, key: Key, address: str) -> bool:
        """Return whether an address is unhealthy only because its certificate expires soon."""
        state = self._targets[key].state_by_address[address]
        return state.fails_only_min_validity and state.health.healthy is False

    def _restore(self, health: AddressHealth) -> _ScheduledAddress[Key]:
        """In a group, a saved pass holds only until the first check, because it may be very old."""
        is_unconfirmed = health.healthy and self._group_of is not None
        return _ScheduledAddress(health, None if is_unconfirmed else health.healthy)

    def _start(self, target_keys: list[Key]) -> None:
        window_s = min(len(target_keys) / _FIRST_CHECKS_PER_S, self._first_within_s)
        for index, key in enumerate(target_keys):
            target = self._targets[key]
            target.first_delay_s = min(window_s, target.spec.check.interval) * index / len(target_keys)
            self._start_addresses(key, target)
            host = target.spec.host
            if is_address(host) or self._runner is None:
                continue
            if host not in self._watched_hosts:
                watch = self._resolver.watch(host, partial(self._on_resolution, host), self.results(key))
                self._watched_hosts[host] = _WatchedHost(
                    self._task_group.create_task(watch, name=f"resolve {host}")
                )
            self._watched_hosts[host].target_keys.add(key)
            if self._watched_hosts[host].resolution is not None:
                asyncio.get_running_loop().call_soon(self._follow_name, key)

    def _start_addresses(self, key: Key, target: _Target[Key]) -> None:
        spec = target.spec
        for address, state in target.state_by_address.items():
            if state.shared_check or address == UNRESOLVED:
                continue
            history = self._connect_histories.setdefault((address, spec.port), ConnectHistory())
            state.connect_streak = history.join((key, state), spec.check.interval, spec.check.timeout)
            if self._runner:
                state.shared_check = self._runner.subscribe(
                    (key, state), spec, address, target.first_delay_s, history.record_connection
                )
                if last_run := state.shared_check.last_run:
                    self._task_group.create_task(self._catch_up(key, state, last_run))

    async def _catch_up(self, key: Key, state: _ScheduledAddress[Key], last_run: CheckRun) -> None:
        """A target that joins a running check starts from its latest result, and causes no request."""
        if state.shared_check and state.shared_check.last_run is last_run:
            self._apply_run(key, state, last_run, asyncio.get_running_loop().time())

    def _stop_address(self, key: Key, address: str, state: _ScheduledAddress[Key]) -> None:
        if state.shared_check and self._runner:
            self._runner.unsubscribe((key, state), state.shared_check)
        if state.connect_streak:
            spec = self._targets[key].spec
            server = address, spec.port
            self._connect_histories[server].leave((key, state), spec.check.interval, spec.check.timeout)
            if not self._connect_histories[server].streaks:
                del self._connect_histories[server]
        state.shared_check = state.connect_streak = None

    def _stop(self, key: Key) -> None:
        target = self._targets[key]
        for address, state in target.state_by_address.items():
            self._stop_address(key, address, state)
        if watched_host := self._watched_hosts.get(target.spec.host):
            watched_host.target_keys.discard(key)

    def _drop_unused_names(self) -> None:
        for host in [host for host, name in self._watched_hosts.items() if not name.target_keys]:
            self._watched_hosts.pop(host).resolve_task.cancel()

    def _on_resolution(self, host: str, resolution: HostResolution) -> None:
        watched_host = self._watched_hosts[host]
        if resolution.error:
            self._log_local_error(resolution.error, host)
        if resolution != watched_host.resolution:
            watched_host.resolution = resolution
            for key in list(watched_host.target_keys):
                self._follow_name(key)

    def _follow_name(self, key: Key) -> None:
        """Make a target's addresses match its name's. While the resolver fails, the addresses stay."""
        target = self._targets.get(key)
        watched_host = self._watched_hosts.get(target.spec.host) if target else None
        if target is None or watched_host is None or watched_host.resolution is None:
            return
        before = self.results(key)
        old = target.state_by_address
        addresses, error = watched_host.resolution
        if addresses:
            # A name that moves between addresses while it is down must not look healthy after each move.
            down = [health for health in before.values() if health.healthy is False]
            initial_health = (
                AddressHealth(False, down[0].last_failure_reason)
                if len(down) == len(before)
                else AddressHealth()
            )
            target.state_by_address = {
                address: old.get(address) or self._restore(initial_health) for address in addresses
            }
        elif not error:
            target.state_by_address = {UNRESOLVED: self._restore(AddressHealth(False, "host name not found"))}
        elif state := old.get(UNRESOLVED):
            state.health = state.health._replace(local_error=error)
        for address, state in old.items():
            if address not in target.state_by_address:
                self._stop_address(key, address, state)
        self._start_addresses(key, target)
        if self.results(key) != before:
            self._on_change(key)

    def _on_run(self, check: SharedCheck[tuple[Key, _ScheduledAddress[Key]]], run: CheckRun) -> None:
        now = asyncio.get_running_loop().time()
        if run.local_error:
            self._log_local_error(run.local_error, check.address)
        self._on_outcome("local_error" if run.local_error else "failed" if run.failure_reason else "passed")
        for key, state in list(check.subscribers):
            if state.shared_check:  # `on_change` may remove targets
                self._apply_run(key, state, run, now)
        if run.connect_failure:
            self._share_failure(check.address, check.target.port, run.connect_failure, now)

    def _apply_run(self, key: Key, state: _ScheduledAddress[Key], run: CheckRun, now: float) -> None:
        if run.local_error:
            before, state.health = state.health, state.health._replace(local_error=run.local_error)
            state.is_proven = False
            if state.health != before:
                self._on_change(key)
        # Stalls extend the timeout. That must not bring back an address that is too slow.
        elif run.failure_reason or not run.exceeded_timeout or state.health.healthy is not False:
            self._record_result(
                key,
                state,
                run.failure_reason,
                now,
                run.response,
                fails_only_min_validity=run.fails_only_min_validity,
            )

    def _share_failure(self, address: str, port: int, failure: ConnectFailure, now: float) -> None:
        history = self._connect_histories.get((address, port))
        changed: dict[Key, None] = {}
        for streak in history.record_failure(failure, now) if history else ():
            for key, state in streak.members:
                check, before = (
                    self._targets[key].spec.check,
                    (state.health, state.fails_only_min_validity, state.confirmed_healthy),
                )
                reason = failure.reason if failure.timeout_s is None else timeout_reason(check)
                keys = self._keys_by_group[self._group_of(key)] if self._group_of else []
                if apply_shared_failure(state, reason, check.fall, self._checkable_addresses(keys)):
                    changed |= dict.fromkeys(keys)
                elif (state.health, state.fails_only_min_validity, state.confirmed_healthy) != before:
                    changed[key] = None
        for key in changed:
            self._on_change(key)

    def _record_result(
        self,
        key: Key,
        state: _ScheduledAddress[Key],
        failure_reason: str | None,
        now: float,
        response: HttpResult | None = None,
        *,
        fails_only_min_validity: bool = False,
    ) -> None:
        check = self._targets[key].spec.check
        thresholds = _thresholds(check.rise, check.fall)
        before = (state.health, state.fails_only_min_validity, state.confirmed_healthy, state.is_proven)
        if (
            self._targets[key].spec.is_load_balancer
            and failure_reason is None
            and response
            and response.status
        ):
            reply = classify_response(response.status, has_age_header=b"age" in response.header_names)
            if reply is not Reply.SUCCESS:
                state.doubted_until = now + _DOUBT_S
            state.is_proven = now >= state.doubted_until
        if fails_only_min_validity or state.fails_only_min_validity or state.min_validity_streak:
            apply_min_validity_result(
                state,
                thresholds,
                has_passed=failure_reason is None,
                fails_only_min_validity=fails_only_min_validity,
            )
        changed = []
        if self._group_of is None:
            apply_result(state, failure_reason, thresholds)
        else:
            keys = self._keys_by_group[self._group_of(key)]
            if apply_group_result(state, failure_reason, thresholds, self._checkable_addresses(keys), now):
                changed = keys
        if (
            not changed
            and (state.health, state.fails_only_min_validity, state.confirmed_healthy, state.is_proven)
            != before
        ):
            changed = [key]
        for changed_key in changed:
            self._on_change(changed_key)

    def _checkable_addresses(self, target_keys: list[Key]) -> Iterator[_ScheduledAddress[Key]]:
        for key in target_keys:
            for address, state in self._targets[key].state_by_address.items():
                if address != UNRESOLVED and not state.health.local_error:
                    yield state

    def _log_local_error(self, error: str, host: str) -> None:
        """Log each kind of error once a minute, because it may affect thousands of addresses."""
        now = asyncio.get_running_loop().time()
        if now >= self._next_log_at_by_error.get(error, now):
            self._next_log_at_by_error = {
                text: until for text, until in self._next_log_at_by_error.items() if until > now
            }
            self._next_log_at_by_error[error] = now + _LOG_EVERY_S
            _log.warning("health_check_not_run", error=error, target=host)
