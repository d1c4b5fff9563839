# SPDX-License-Identifier: Apache-2.0
"""Submits and follows a recovery run through the API. The run continues if this client stops."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Protocol
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from gtm.model.errors import ConfigError, GtmError, GuardRefused, StaleWrite
from gtm.model.recovery_run import RecoveryRun, RecoveryState, RecoveryStep
from gtm.recovery.plans.run.messages import (
    HookLog,
    RecoveryPreview,
    RecoveryProgress,
    RecoveryRequest,
    describe_step,
)
from gtm.runtime.retry import Backoff

_REQUEST_TIMEOUT_S = 15.0
_POLL_S = 0.15


class _Api(Protocol):
    async def get(self, path: str, within_s: float = ..., /) -> object: ...

    async def post(self, path: str, body: object, *, within_s: float = ...) -> object: ...


@dataclass(frozen=True, slots=True)
class RecoveryClient:
    """The runs of the plan `namespace/name`. `timeout_s` limits the time without a working manager."""

    client: _Api
    plan: str
    on_progress: Callable[[str], None] = lambda _message: None
    timeout_s: float = 120.0

    async def preview(self, request: RecoveryRequest) -> RecoveryPreview:
        body = msgspec.to_builtins(replace(request, dry_run=True))
        return msgspec.convert(await self.client.post(self._path, body), RecoveryPreview)

    async def execute(self, request: RecoveryRequest) -> RecoveryProgress:
        """Return once the run has succeeded, stopped or been aborted. GuardRefused means no change."""
        return await self.follow(await self.submit(request))

    async def submit(self, request: RecoveryRequest) -> RecoveryRun:
        """Return once the managers have the request."""
        response = await self._retry(
            lambda: self.client.post(self._path, request, within_s=_REQUEST_TIMEOUT_S)
        )
        return msgspec.convert(response, RecoveryPreview).run

    async def follow(self, run: RecoveryRun) -> RecoveryProgress:
        """Report each change after `run`, until the run has succeeded, stopped or been aborted."""
        if run.state is RecoveryState.SUCCEEDED:
            return RecoveryProgress(run=run)
        waiting, waiting_since = "", time.monotonic()
        while True:
            progress = msgspec.convert(await self._retry(partial(self._read, run)), RecoveryProgress)
            for old, new in zip(run.steps, progress.run.steps, strict=True):
                if (line := _describe_progress(new)) and line != _describe_progress(old):
                    self.on_progress(line)
            run = progress.run
            if run.state is not RecoveryState.RUNNING and not progress.waiting:
                return progress
            if progress.waiting != waiting:
                waiting, waiting_since = progress.waiting, time.monotonic()
                if waiting:
                    self.on_progress(f"waiting: {waiting}")
            elif waiting and time.monotonic() - waiting_since > self.timeout_s:
                raise GtmError(f"the run has the state {run.state}, but {waiting}")
            await asyncio.sleep(_POLL_S)

    async def log_tail(self) -> str:
        """Return the end of the log of the hook at which the run has stopped."""
        return msgspec.convert(await self.client.post(f"{self._path}/log", {}), HookLog).text

    @property
    def _path(self) -> str:
        return f"recovery-runs/{quote(self.plan)}"

    async def _read(self, known: RecoveryRun) -> object:
        """A slow manager can still show the state before the request."""
        try:
            response = await self.client.get(self._path, _REQUEST_TIMEOUT_S)
        except ConfigError as error:
            raise StaleWrite(str(error)) from error
        run = msgspec.convert(response, RecoveryProgress).run
        if run.request_number < known.request_number:
            raise StaleWrite("the manager has not loaded the request yet")
        if run.id != known.id:
            raise _Replaced(f"the run has ended, and {run.owner} has started another; see `gtm events`")
        return response

    async def _retry(self, call: Callable[[], Awaitable[object]]) -> object:
        """The request's ID makes it safe to repeat, also at another manager."""
        backoff, deadline = Backoff(0.02, 1.0), math.inf
        while True:
            try:
                return await call()
            except GtmError as error:
                if isinstance(error, ConfigError | GuardRefused | _Replaced) or time.monotonic() > deadline:
                    raise
                if not backoff.failures:
                    deadline = time.monotonic() + self.timeout_s
                    self.on_progress(f"retrying: {error}")
            await backoff.wait()


class _Replaced(GtmError):
    """A newer run of the plan has replaced the record."""


def _describe_progress(step: RecoveryStep) -> str:
    if step.state == "running":
        return f"waiting: {step.message}" if step.message else f"{describe_step(step)} ..."
    if step.state == "succeeded":
        detail = f"; {step.message}" if step.message else ""
        return f"{describe_step(step)}: done in {step.duration_s or 0.0:.1f} s{detail}"
    return ""
