# SPDX-License-Identifier: Apache-2.0
"""`gtm rollout`: starts, shows and controls rollouts. The managers run them."""

import uuid
from collections.abc import Mapping
from functools import partial
from typing import Annotated
from urllib.parse import quote

import typer
from rich.console import Console
from rich.table import Table

from gtm.api.client import ApiClient, ResponseLost
from gtm.cli.commands.traffic.rollout_wait import EXIT_CODES, RolloutJson, RolloutWaiter, decode_rollout
from gtm.cli.completion import complete_rollout
from gtm.cli.names import NamespaceOption, split_name, unique_namespace
from gtm.cli.output import (
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    break_glass_command,
    duration_s,
    emit,
    fail,
    make_grid,
    make_table,
    print_stderr,
    show,
    show_line,
)
from gtm.model.errors import ConfigError
from gtm.model.rollout_rows import RolloutRow
from gtm.model.syntax.humanize import humanize_duration
from gtm.runtime.retry import Backoff

app = typer.Typer(no_args_is_help=True)
_NAME = typer.Argument(
    metavar="[NAMESPACE/]NAME", autocompletion=complete_rollout, help="The name of a Rollout."
)
RolloutNameArgument = Annotated[str, _NAME]
ReasonOption = Annotated[str, typer.Option("--reason", help="The reason. It is audited and shown in status.")]
ForceOption = Annotated[
    bool, typer.Option("--force", help="Override the safety checks. Requires the admin role and --reason.")
]
TimeoutOption = Annotated[
    str | None,
    typer.Option("--timeout", metavar="DURATION", help="Stop waiting after this long and exit with 8."),
]
MaxPauseWaitOption = Annotated[
    str | None,
    typer.Option(
        "--max-pause",
        metavar="DURATION",
        help="Exit with 7 once a pause or a wait for approval has lasted this long. The default is 2m for "
        "automatic pauses, and 0s otherwise.",
    ),
]
_POLL_TIMEOUT_S = 10.0
"""How long a poll waits for one manager before it asks the next."""
_STALE_WARNING = "etcd is unreachable, so this is the last known state"


@app.command()
@api_command
async def start(
    access: ApiAccess,
    name: RolloutNameArgument,
    reason: ReasonOption = "",
    trigger: Annotated[
        str,
        typer.Option(
            "--trigger",
            metavar="TOKEN",
            help="A token such as a pipeline's run number. Repeating the latest run's token starts nothing.",
        ),
    ] = "",
    wait: Annotated[bool, typer.Option("--wait", help="Continue as `gtm rollout wait` does.")] = False,
    timeout: TimeoutOption = None,
    max_pause: MaxPauseWaitOption = None,
    force: ForceOption = False,
    namespace: NamespaceOption = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """Start a Rollout that has been applied. The managers run it, so it outlives this command.

    The start is rejected (exit code 3) during a drill or another rollout of the service, while overrides are
    locked, or if a safety check fails.

    Examples:

    gtm rollout start shop/web-v2 --reason "release 2.0"

    gtm rollout start shop/web-v2 --trigger build-481 --wait --timeout 1h
    """
    if (timeout or max_pause) and not wait:
        raise ConfigError([f"{'--timeout' if timeout else '--max-pause'}: requires --wait"])
    limits = _wait_limits(timeout, max_pause)
    body = {"reason": reason, "force": force, "trigger": trigger or f"cli-{uuid.uuid4().hex[:12]}"}
    async with access.connect() as client:
        path = await _rollout_path(client, name, namespace)
        row = await _post_idempotent(client, f"{path}/start", body)
        if wait:
            await _wait(client, name, namespace, output, limits, row)
        else:
            _show_result(row, output)


@app.command()
@break_glass_command
async def status(
    access: ApiAccess,
    name: Annotated[str | None, _NAME] = None,
    namespace: NamespaceOption = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """List the rollouts, or show one with its waves, checks and events.

    With a name, it exits with 4 if the rollout was rolled back or aborted, and with 7 if it is paused or
    waiting for approval.

    Examples:

    gtm rollout status

    gtm rollout status shop/web-v2 -o json
    """
    async with access.connect() as client:
        if name is None:
            responses = [
                each
                for each in await client.get("rollouts")
                if namespace in ("", decode_rollout(each).name.partition("/")[0])
            ]
            rows = [decode_rollout(each) for each in responses]
            show(responses, output, partial(_print_rollouts, rows))
        else:
            response = await client.get(await _rollout_path(client, name, namespace))
            rows = [decode_rollout(response)]
            show(response, output, partial(_print_details, rows[0]))
    if any(row.stale for row in rows):
        print_stderr(_STALE_WARNING)
    raise typer.Exit(0 if name is None else EXIT_CODES.get(rows[0].phase, 0))


@app.command()
@break_glass_command
async def pause(
    access: ApiAccess,
    name: RolloutNameArgument,
    reason: ReasonOption = "",
    namespace: NamespaceOption = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """Keep a rollout's current traffic split until it is resumed. A failed check still rolls it back.

    Example: gtm rollout pause shop/web-v2 --reason "checking a customer report"
    """
    async with access.connect() as client:
        path = await _rollout_path(client, name, namespace)
        _show_result(await _post_idempotent(client, f"{path}/pause", {"reason": reason}), output)


@app.command()
@api_command
async def resume(
    access: ApiAccess,
    name: RolloutNameArgument,
    reason: ReasonOption = "",
    force: ForceOption = False,
    namespace: NamespaceOption = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """Continue a rollout that an operator paused. Automatic pauses end by themselves.

    Example: gtm rollout resume shop/web-v2
    """
    async with access.connect() as client:
        path = await _rollout_path(client, name, namespace)
        body = {"reason": reason, "force": force}
        _show_result(await _post_idempotent(client, f"{path}/resume", body), output)


@app.command()
@api_command
async def promote(
    access: ApiAccess,
    name: RolloutNameArgument,
    reason: ReasonOption = "",
    force: ForceOption = False,
    full: Annotated[bool, typer.Option("--full", help="Skip all remaining steps. Requires --force.")] = False,
    namespace: NamespaceOption = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """Approve the step of a rollout that another person started.

    With --force, an admin can approve their own rollout, or skip the rest of a step and its checks.

    Examples:

    gtm rollout promote shop/web-v2

    gtm rollout promote shop/web-v2 --full --force --reason "v1 corrupts orders"
    """
    async with access.connect() as client:
        path = await _rollout_path(client, name, namespace)
        body = {"reason": reason, "force": force, "full": full}
        try:
            _show_result(await client.post(f"{path}/promote", body), output)
        except ResponseLost as error:
            raise ResponseLost(f"{error}. It may have been promoted; see `gtm rollout status`") from error


@app.command()
@break_glass_command
async def abort(
    access: ApiAccess,
    name: RolloutNameArgument,
    reason: ReasonOption = "",
    namespace: NamespaceOption = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """Return all traffic to the old version at once. No lock or safety check can block this.

    It also undoes a rollout that has succeeded.

    Example: gtm rollout abort shop/web-v2 --reason "wrong prices"
    """
    async with access.connect() as client:
        path = await _rollout_path(client, name, namespace)
        _show_result(await _post_idempotent(client, f"{path}/abort", {"reason": reason}), output)


@app.command("wait")
@api_command
async def wait_for(
    access: ApiAccess,
    name: RolloutNameArgument,
    timeout: TimeoutOption = None,
    max_pause: MaxPauseWaitOption = None,
    namespace: NamespaceOption = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """Wait for a rollout's result, and print its events.

    It exits with 0 if the rollout succeeded, 4 if it was rolled back or aborted, 7 if it is paused or waiting
    for approval, and 8 after --timeout. While no manager is reachable it keeps trying until --timeout, or
    else for five minutes. Neither a timeout nor Ctrl-C stops the rollout.

    Example: gtm rollout wait shop/web-v2 --timeout 1h -o json
    """
    limits = _wait_limits(timeout, max_pause)
    async with access.connect() as client:
        await _wait(client, name, namespace, output, limits, None)


def _wait_limits(timeout: str | None, max_pause: str | None) -> dict[str, float | None]:
    timeout_s = None if timeout is None else duration_s("--timeout", timeout)
    if timeout_s == 0:
        raise ConfigError(["--timeout: must be longer than 0s; `gtm rollout status` does not wait"])
    max_pause_s = None if max_pause is None else duration_s("--max-pause", max_pause)
    return {"timeout_s": timeout_s, "max_pause_s": max_pause_s}


async def _rollout_path(client: ApiClient, rollout_name: str, namespace: str) -> str:
    """Return a rollout's API path. The list of rollouts includes runs whose resource is gone."""
    namespace, name = split_name(rollout_name, namespace)
    if not name or "/" in namespace or rollout_name.startswith("/"):
        raise ConfigError([f"{rollout_name!r} is not of the form name or namespace/name"])
    if not namespace:
        names = [decode_rollout(each).name.split("/") for each in await client.get("rollouts")]
        namespace = unique_namespace(
            name, (row_namespace for row_namespace, row_name in names if row_name == name)
        )
    if not namespace:
        raise ConfigError([f"{name}: there is no such Rollout; see `gtm rollout status`"])
    return f"rollouts/{quote(namespace, safe='')}/{quote(name, safe='')}"


async def _post_idempotent(client: ApiClient, path: str, body: Mapping[str, object]) -> RolloutJson:
    """Send a command that is safe to repeat, and repeat it if the manager dies before it responds."""
    row: RolloutJson = await Backoff(0.2, 1.0).call(
        partial(client.post, path, body), retry_on=ResponseLost, max_attempts=3
    )
    return row


async def _wait(
    client: ApiClient,
    rollout_name: str,
    namespace: str,
    output: Output,
    waiter_timeout_kwargs: Mapping[str, float | None],
    started_run: RolloutJson | None,
) -> None:
    path = ""

    async def fetch() -> RolloutJson:
        nonlocal path
        path = path or await _rollout_path(client, rollout_name, namespace)
        row: RolloutJson = await client.get(path, _POLL_TIMEOUT_S)
        return row

    on_event = (lambda line: emit(f"{line}\n")) if output is Output.TABLE else print_stderr
    result = await RolloutWaiter(fetch, on_event, **waiter_timeout_kwargs).wait(started_run)
    if result.last_seen_run is not None and output is not Output.TABLE:
        _show_result(result.last_seen_run, output)
    if result.exit_code:
        fail(result.exit_code, result.message)


def _show_result(response: RolloutJson, output: Output) -> None:
    rollout = decode_rollout(response)
    show_line(response, output, f"{rollout.name}: {rollout.phase}: {rollout.message}")


def _describe_position(rollout: RolloutRow) -> str:
    if not rollout.run_id:
        return "-"
    wave = f"wave {rollout.wave}/{len(rollout.waves)}, " if len(rollout.waves) > 1 else ""
    return f"{wave}step {rollout.step}/{len(rollout.steps)}"


def _print_rollouts(rows: list[RolloutRow], console: Console) -> None:
    table = make_table("rollout", "service", "from", "to", "phase", "position", "weight")
    for row in rows:
        versions = (row.old.name, row.new.name)
        table.add_row(
            row.name,
            row.service,
            *versions,
            row.phase,
            _describe_position(row),
            f"{row.weight} %",
        )
    console.print(table if rows else "there are no rollouts")


def _print_details(rollout: RolloutRow, console: Console) -> None:
    facts = [
        ("rollout", rollout.name),
        ("service", f"{rollout.service}, from {rollout.old.name} to {rollout.new.name}"),
        ("phase", ": ".join(filter(None, (rollout.phase, rollout.message)))),
    ]
    if not rollout.run_id:
        console.print(make_grid(*facts))
        return
    bake_s = rollout.steps[rollout.step - 1].bake_s
    facts += [
        ("position", _describe_position(rollout)),
        ("bake time", f"{rollout.baked_s:.0f} s of {bake_s:.0f} s"),
        ("requests", f"{rollout.step_requests} in this step, {rollout.checks.min_requests} needed"),
        (
            "duration",
            f"{humanize_duration(rollout.elapsed_s)} ({humanize_duration(rollout.planned_s)} planned)",
        ),
        ("started by", ": ".join(filter(None, (rollout.owner, rollout.reason)))),
    ]
    if actual := ", ".join(f"{name} {weight} %" for name, weight in rollout.actual_weights.items()):
        facts.append(("actual weight", f"{actual}, because a subset lacks healthy endpoints"))
    waves = make_table("wave", "clusters", f"assigned to {rollout.new.name}")
    for number, wave in enumerate(rollout.waves, start=1):
        waves.add_row(str(number), ", ".join(wave.clusters), f"{wave.weight} %")
    events = make_table("after", "event")
    for event in rollout.events:
        events.add_row(f"{event.after_s:.0f} s", event.message)
    console.print(make_grid(*facts))
    for table in (waves, _version_table(rollout), events):
        console.print()
        console.print(table)


def _version_table(rollout: RolloutRow) -> Table:
    """Add a column for each kind of failure that occurred and that the success rate omits."""
    versions = rollout.old, rollout.new
    ratios_by_title = {
        "4xx": [each.client_error_ratio for each in versions],
        "unanswered": [each.unanswered_ratio for each in versions],
        "abandoned": [each.abandoned_ratio for each in versions],
    }
    columns = {title: ratios for title, ratios in ratios_by_title.items() if any(ratios)}
    latency_title = f"p{rollout.checks.latency_percentile} latency"
    table = make_table("version", "compared requests", "success rate", latency_title, *columns)
    for index, version in enumerate(versions):
        latency_ms = version.latency_ms
        table.add_row(
            version.name,
            str(version.requests),
            _percent(version.success_rate),
            "-" if latency_ms is None else f"{latency_ms:.0f} ms",
            *(_percent(ratios[index]) for ratios in columns.values()),
        )
    return table


def _percent(ratio: float | None) -> str:
    return "-" if ratio is None else f"{100 * ratio:.2f} %"
