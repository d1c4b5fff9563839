# SPDX-License-Identifier: Apache-2.0
"""Drives one switchover through the API, and runs the operator's command when the managers allow it."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from typing import Protocol
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from gtm.api.publication_wait import PublicationApi, wait_until_published
from gtm.model.errors import ConfigError, GtmError, GuardRefused
from gtm.recovery.switchover.messages import (
    ClientEvent,
    SwitchoverPlan,
    SwitchoverProgress,
    SwitchoverRequest,
    SwitchoverStep,
)
from gtm.runtime.retry import Backoff

SwitchoverCommand = Callable[[SwitchoverPlan], Awaitable[None]]
"""Promotes the plan's target. It raises GtmError if it fails; any other exception stops the run too."""
_REQUEST_TIMEOUT_S = 10.0
_STOP_TIMEOUT_S = 3.0
_MIN_POLL_S = 0.02


class _Api(PublicationApi, Protocol):
    async def post(self, path: str, body: object, *, within_s: float = ...) -> object: ...


class _ServiceRow(msgspec.Struct):
    service: str
    hosts: list[str]


class SwitchoverUnfinished(GtmError):
    """A switchover has begun, but its target is not known to be open."""


@dataclass(frozen=True, slots=True)
class SwitchoverRun:
    """One client's attempt. `timeout_s` limits each wait, but not the command or the DNS TTL."""

    client: _Api
    service: str
    request: SwitchoverRequest
    command: SwitchoverCommand | None = None
    on_progress: Callable[[str], None] = lambda _message: None
    timeout_s: float = 120.0
    on_warning: Callable[[str], None] = lambda _message: None
    """Gets the warnings that the preview lacked, such as that a check hook reported no role."""

    async def preview(self) -> SwitchoverPlan:
        body = msgspec.to_builtins(replace(self.request, dry_run=True))
        return msgspec.convert(await self.client.post(self._path, body), SwitchoverPlan)

    async def execute(self, plan: SwitchoverPlan) -> float:
        """Carry out the plan, and return the seconds until the target confirmed that it is open.

        Raises GuardRefused if nothing was changed, and SwitchoverUnfinished for a later failure.
        """
        started_at = time.monotonic()
        async with AsyncExitStack() as on_failure:
            on_failure.push_async_callback(self._report_stop)
            response = await self._post(self._path, replace(self.request, revision=plan.revision))
            for warning in msgspec.convert(response, SwitchoverPlan).warnings:
                if warning not in plan.warnings:
                    self.on_warning(warning)
            try:
                await self._drive(plan)
            except (GtmError, OSError) as error:
                raise SwitchoverUnfinished(str(error)) from error
            on_failure.pop_all()
        return time.monotonic() - started_at

    @property
    def _path(self) -> str:
        return f"services/{quote(self.service)}/switchover"

    async def _drive(self, plan: SwitchoverPlan) -> None:
        progress = await self._wait("", self.timeout_s + (self.request.grace_s or 0.0))
        if progress.next == "wait-for-dns":
            await self._wait_for_dns(plan, progress.ttl_s)
            progress = await self._wait("dns-expired", self.timeout_s)
        if progress.next == "run-command" and self.command is not None:
            self.on_progress("running the command")
            try:
                await self.command(plan)
            except GtmError, OSError:
                with suppress(GtmError):
                    await self._wait("command-failed", self.timeout_s)
                raise
            self.on_progress("the command succeeded")
            progress = await self._wait("command-succeeded", self.timeout_s)
        if progress.next != "stop":
            raise GtmError(f"the manager asked for a step out of order: {progress.next}")

    async def _wait(self, event: ClientEvent, timeout_s: float) -> SwitchoverProgress:
        """Advance until it is this client's turn."""
        step = SwitchoverStep(run_id=self.request.run_id, event=event, fenced=self.request.fenced)
        deadline, last_message = time.monotonic() + timeout_s, ""
        while True:
            sent_at = time.monotonic()
            progress = msgspec.convert(await self._post(f"{self._path}/advance", step), SwitchoverProgress)
            if progress.next != "advance":
                return progress
            if not progress.message:
                deadline = time.monotonic() + timeout_s
            elif sent_at > deadline:
                raise GtmError(f"timed out after {timeout_s:g} s: {progress.message}")
            elif progress.message != last_message:
                last_message = progress.message
                self.on_progress(f"waiting: {last_message}")
            await asyncio.sleep(sent_at + _MIN_POLL_S - time.monotonic())

    async def _wait_for_dns(self, plan: SwitchoverPlan, ttl_s: float) -> None:
        rows = msgspec.convert(await self.client.get("services"), list[_ServiceRow])
        hosts = {row.service: row.hosts for row in rows if row.service in plan.services}
        try:
            async with asyncio.timeout(self.timeout_s):
                ttl_s = max([ttl_s, *await wait_until_published(self.client, self.on_progress, hosts)])
        except TimeoutError:
            raise GtmError(f"a DnsPublication still has old records after {self.timeout_s:g} s") from None
        self.on_progress(f"waiting {ttl_s:g} s until cached DNS answers for {plan.previous} expire")
        await asyncio.sleep(ttl_s)

    async def _post(self, path: str, body: object) -> object:
        """The run's ID makes every request safe to repeat, also at another manager."""
        backoff, deadline = Backoff(0.02, 1.0), time.monotonic() + self.timeout_s
        while True:
            try:
                return await self.client.post(path, body, within_s=_REQUEST_TIMEOUT_S)
            except GtmError as error:
                if isinstance(error, ConfigError | GuardRefused) or time.monotonic() > deadline:
                    raise
                if not backoff.failures:
                    self.on_progress(f"retrying: {error}")
            await backoff.wait()

    async def _report_stop(self) -> None:
        """Let the managers reopen the previous cluster or raise the incident now, instead of later."""
        step = SwitchoverStep(run_id=self.request.run_id, event="stopped")
        with suppress(GtmError):
            await self.client.post(f"{self._path}/advance", step, within_s=_STOP_TIMEOUT_S)
