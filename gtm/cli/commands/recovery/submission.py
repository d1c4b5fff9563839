# SPDX-License-Identifier: Apache-2.0
"""Carries out a `gtm recovery` request: shows the steps, asks, follows the runs and reports their results."""

import asyncio
import sys
import time
import uuid
from contextlib import redirect_stdout, suppress
from functools import partial

from msgspec.structs import replace
from rich.console import Console

from gtm.api.client import ApiClient, ApiUnreachable, ResponseLost
from gtm.api.recovery_client import RecoveryClient
from gtm.cli.commands.recovery.selection import Selection, list_plans
from gtm.cli.output import (
    EXIT_FAILED,
    EXIT_REFUSED,
    ApiAccess,
    Output,
    emit,
    exit_code,
    fail,
    print_stderr,
    show,
)
from gtm.cli.prompt import ask_yes_or_no
from gtm.model.errors import ConfigError, GtmError, GuardRefused, StoreUnavailable
from gtm.model.recovery_run import RecoveryRun, RecoveryState
from gtm.recovery.plans.run.messages import RecoveryPreview, RecoveryProgress, RecoveryRequest, describe_loss
from gtm.runtime.retry import Backoff
lazy from gtm.cli.commands.recovery.takeover import regain_quorum

_UNREACHABLE = (ApiUnreachable, ResponseLost, StoreUnavailable)
_RECONNECT_S = 60.0
"""How long managers and agents get to reconnect after a takeover."""


class Submission:
    """One command, for one or more plans."""

    def __init__(
        self,
        access: ApiAccess,
        selection: Selection,
        request: RecoveryRequest,
        output: Output,
        *,
        assume_yes: bool,
    ) -> None:
        self._access, self._selection, self._request = access, selection, request
        self._output, self._assume_yes = output, assume_yes
        self._can_ask = output is Output.TABLE and sys.stdin.isatty()
        self._started_at = time.monotonic()
        self._runs: list[RecoveryRun] = []
        self._failures: dict[str, str] = {}
        self._prompt = asyncio.Lock()

    async def run(self) -> None:
        _validate(self._request)
        async with self._access.connect() as client:
            try:
                plans = await self._select(client)
                previews = [await plan.preview(self._request) for plan in plans]
            except _UNREACHABLE:
                if not self._request.fenced:
                    raise
            else:
                if self._review(previews):
                    await self._execute_all(list(zip(plans, previews, strict=True)))
                return
        await self._run_after_takeover()

    async def _run_after_takeover(self) -> None:
        with redirect_stdout(sys.stdout if self._output is Output.TABLE else sys.stderr):
            await regain_quorum(self._access, self._selection, self._request, self._confirm)
        if not self._request.dry_run:
            async with self._access.connect() as client:
                select = partial(self._select, client)
                plans = await Backoff(0.5, 2.0).call(select, retry_on=_UNREACHABLE, timeout_s=_RECONNECT_S)
                await self._execute_all([(plan, None) for plan in plans])

    async def _select(self, client: ApiClient) -> list[RecoveryClient]:
        names = map(str, self._selection.among(await list_plans(client), self._request))
        timeout_s = self._request.timeout_s or 120.0
        return [
            RecoveryClient(client, name, partial(self._print_progress, name), timeout_s) for name in names
        ]

    def _review(self, previews: list[RecoveryPreview]) -> bool:
        """Return whether to proceed. After the loss of a site, one rejected plan delays no other."""
        request = self._request
        if request.dry_run or self._output is Output.TABLE:
            show(previews, self._output, partial(_print_previews, previews, request))
        refused = [f"{preview.run.plan}: {reason}" for preview in previews for reason in preview.refused]
        if refused and (
            request.dry_run or not request.fenced or all(preview.refused for preview in previews)
        ):
            raise GuardRefused("\n".join([*refused, "Nothing was changed."]))
        for line in refused:
            print_stderr(f"skipping {line}")
        if not request.dry_run and any(preview.run.steps for preview in previews):
            self._confirm()
        return not request.dry_run

    def _confirm(self) -> None:
        if not (self._assume_yes or self._can_ask):
            raise ConfigError(["pass --yes to confirm. Nothing was changed."])
        if not (self._assume_yes or ask_yes_or_no("Continue?")):
            raise GtmError("Nothing was changed.")
        self._started_at = time.monotonic()

    async def _execute_all(self, plans: list[tuple[RecoveryClient, RecoveryPreview | None]]) -> None:
        try:
            codes = await asyncio.gather(*(self._execute(plan, preview) for plan, preview in plans))
        except asyncio.CancelledError:
            print_stderr("the managers continue every run that has started; see `gtm recovery status`")
            raise
        runs = sorted(self._runs, key=lambda run: run.plan)
        show(runs, self._output, partial(_print_results, runs, self._failures if len(plans) > 1 else {}))
        if any(codes):
            fail(min(filter(None, codes)))

    async def _execute(self, plan: RecoveryClient, preview: RecoveryPreview | None) -> int:
        """Return the plan's exit code."""
        try:
            preview = preview or await self._preview_after_takeover(plan)
            if preview.refused:
                raise GuardRefused("\n".join(preview.refused))
            progress = await plan.execute(replace(self._request, version=preview.version))
            if _awaits_acceptance(progress.run) and self._can_ask:
                progress = await self._offer_acceptance(plan, progress)
        except GtmError as error:
            for line in str(error).splitlines():
                print_stderr(f"{plan.plan}: {line}")
            if isinstance(error, _UNREACHABLE):
                print_stderr(f"{plan.plan}: the run may continue; see `gtm recovery status`")
            self._failures[plan.plan] = str(error).partition("\n")[0]
            return exit_code(error) or EXIT_FAILED
        self._runs.append(progress.run)
        if progress.run.state is RecoveryState.STOPPED:
            self._failures[plan.plan] = progress.run.message
            return await _report_stop(plan, progress)
        return (
            0
            if progress.run.state is RecoveryState.SUCCEEDED or self._request.action == "abort"
            else EXIT_FAILED
        )

    async def _preview_after_takeover(self, plan: RecoveryClient) -> RecoveryPreview:
        backoff, deadline = Backoff(0.2, 1.0), time.monotonic() + _RECONNECT_S
        reasons: tuple[str, ...] = ()
        while time.monotonic() < deadline:
            with suppress(*_UNREACHABLE):
                preview = await plan.preview(self._request)
                if not preview.refused:
                    return preview
                if preview.refused != reasons:
                    reasons = preview.refused
                    plan.on_progress(f"waiting: {reasons[0]}")
            await backoff.wait()
        return await plan.preview(self._request)

    async def _offer_acceptance(self, plan: RecoveryClient, progress: RecoveryProgress) -> RecoveryProgress:
        request = replace(
            self._request,
            request_id=uuid.uuid4().hex,
            action="resume",
            to="",
            accept_data_loss=True,
            skip_step=False,
        )
        version = (await plan.preview(request)).version
        # A prompt blocks the event loop, so each answer is submitted before the next plan asks.
        async with self._prompt:
            await _print_log(plan)
            emit(f"{progress.run.message}\n")
            if not ask_yes_or_no(f"Accept this data loss for {plan.plan}?"):
                return progress
            run = await plan.submit(replace(request, version=version))
        return await plan.follow(run)

    def _print_progress(self, plan: str, message: str) -> None:
        if self._output is Output.TABLE:
            emit(f"{time.monotonic() - self._started_at:5.1f} s  {plan}: {message}\n")


def _validate(request: RecoveryRequest) -> None:
    """The managers check these too, but only after a takeover."""
    if request.to.startswith("-") or any(name[:1] in ("", "-") for name in request.fenced):
        raise ConfigError(["--to and --fenced each need a cluster name"])
    if request.to in request.fenced:
        raise ConfigError([f"{request.to} cannot be both the target and fenced"])
    if request.force and not request.reason.strip():
        raise ConfigError(["--force needs --reason"])


def _awaits_acceptance(run: RecoveryRun) -> bool:
    return run.state is RecoveryState.STOPPED and run.needs_acceptance


async def _print_log(plan: RecoveryClient) -> None:
    with suppress(GtmError):
        for line in (await plan.log_tail()).splitlines():
            print_stderr(f"  | {line}")


async def _report_stop(plan: RecoveryClient, progress: RecoveryProgress) -> int:
    run, step = progress.run, progress.run.current_step
    print_stderr(f"{run.plan} stopped: {run.message}")
    await _print_log(plan)
    print_stderr(progress.next_step)
    is_rejected = step is not None and step.action == "check" and step.purpose != "verify"
    return EXIT_REFUSED if run.needs_acceptance or is_rejected else EXIT_FAILED


def _print_previews(previews: list[RecoveryPreview], request: RecoveryRequest, console: Console) -> None:
    for preview in previews:
        run = preview.run
        if preview.steps:
            fenced = " (fenced)" if run.is_fenced else ""
            console.print(
                f"{request.action.title()} the run of {run.plan} from {run.source}{fenced} to {run.target}:"
            )
        elif request.dry_run and run.is_finished:
            console.print(run.message)
        for number, step in enumerate(preview.steps, start=1):
            console.print(f"  {number}. {step}")
        for warning in preview.warnings:
            console.print(f"Warning: {warning}.", style="yellow")


def _print_results(runs: list[RecoveryRun], failures: dict[str, str], console: Console) -> None:
    for run in runs:
        if run.state is RecoveryState.ABORTED:
            console.print(f"{run.owner} aborted the run of {run.plan}.")
        elif run.outage_s is not None and not run.has_only_verified:
            objective = f" (objective: {run.outage_objective_s:g} s)" if run.outage_objective_s else ""
            outage = f" The outage took {run.outage_s:.1f} s{objective}." if run.outage_s else ""
            console.print(f"{run.plan} is in {run.target}.{outage}")
            for loss in run.losses:
                console.print(f"Data loss: {describe_loss(run, loss)}.")
        if run.is_finished and run.message:
            console.print(run.message)
    for plan, reason in sorted(failures.items()):
        console.print(f"{plan} did not finish: {reason}", style="red")
