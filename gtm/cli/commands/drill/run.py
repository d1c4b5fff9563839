# SPDX-License-Identifier: Apache-2.0
"""`gtm drill run`: runs a drill with gtm.drill.runner, shows its progress and sets the exit code.

A terminal also gets a live status line at the bottom.
"""

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

import typer
from rich.live import Live
from rich.text import Text

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
from gtm.api.drill_client import ApiDrillControl
from gtm.api.schemas.drills import DrillForecast
from gtm.cli.commands.drill.history import WRITERS, print_conclusion, write_report
from gtm.cli.commands.drill.plan import ScenarioArgument, lab_of, scenario_fields, show_drill_forecast
from gtm.cli.commands.drill.source import (
    AllowUnprobedOption,
    BodiesOption,
    CaFileOption,
    ProbeFlags,
    RateOption,
    SecretHeadersOption,
    SecretsDirOption,
    ServicesOption,
    StatusesOption,
    UrlsOption,
    WithoutOption,
    build_scenario,
    require_one_source,
    require_secrets_dir,
)
from gtm.cli.commands.drill.switcher import CommandSwitcher
from gtm.cli.output import (
    EXIT_INTERRUPTED,
    EXIT_REFUSED,
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    emit,
    fail,
    is_writable_file,
    resolve_identity_dir,
    show,
)
from gtm.cli.prompt import ask
from gtm.cli.terminal import TextConsole
from gtm.drill.probes import NoLabFaultInjector, RunnerFaultInjector, TrafficGenerator
from gtm.drill.report.result import EXIT_CODES, Report
from gtm.drill.runner import Runner
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.drill.switchover import SwitchoverInjector
from gtm.drill.traffic import TrafficProgress
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import SwitchoverFault
from gtm.model.errors import ConfigError, GuardRefused
from gtm.model.plan import RoutingPlan
lazy from gtm.lab.faults.drill_traffic import LabTraffic
lazy from gtm.lab.faults.injector import LabFaults
lazy from gtm.lab.setup.config_files import LabPaths

_RunOption = Annotated[
    str,
    typer.Option(
        "--run", metavar="COMMAND", help="The command of a switchover fault, as in `gtm switchover --run`."
    ),
]
_ReasonOption = Annotated[
    str,
    typer.Option("--reason", help="The reason. It is audited and shown in status. Optional with --without."),
]
_ApprovalOption = Annotated[
    bool, typer.Option("--require-approval", help="Wait until another user approves the drill.")
]
_ForceOption = Annotated[
    bool, typer.Option("--force", help="Override the safety checks. Requires the admin role and is audited.")
]
_ReportOption = Annotated[
    list[Path] | None,
    typer.Option(
        "--report", metavar="FILE", help="Write the report to a .json, .md, .xml (JUnit) or .html file."
    ),
]


@api_command
async def run(
    access: ApiAccess,
    scenario: ScenarioArgument = "",
    reason: _ReasonOption = "",
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Skip the confirmation prompt.")] = False,
    require_approval: _ApprovalOption = False,
    force: _ForceOption = False,
    report: _ReportOption = None,
    output: OutputOption = Output.TABLE,
    command: _RunOption = "",
    *,
    without: WithoutOption = "",
    services: ServicesOption = None,
    urls: UrlsOption = None,
    allow_unprobed: AllowUnprobedOption = False,
    statuses: StatusesOption = None,
    bodies: BodiesOption = None,
    secret_headers: SecretHeadersOption = None,
    ca_file: CaFileOption = None,
    secrets_dir: SecretsDirOption = None,
    rate: RateOption = None,
) -> None:
    """Run a drill: forecast it, check safety and steady state, run its phases, undo it and report.

    The drill is aborted and undone if a probe fails, if another failure occurs in the fleet, or on Ctrl-C,
    `gtm drill abort` or `gtm drill panic-stop`. If this process dies, injected faults end at once and the
    drill's overrides expire within 30 s, but a switchover or recovery is not undone.

    Exit codes: 0 passed; 1 an expectation failed; 3 rejected; 4 aborted and restored; 5 not restored; 130
    interrupted and restored.

    Examples:

    gtm drill run --without eu --service shop/web --url https://www.example.com/cart

    gtm drill run multicluster-kind/scenarios/drain-a-cluster.yaml --reason "first drill"

    gtm drill run drain-us --reason nightly --yes --report drill.xml --report drill.html
    """
    require_one_source(scenario, without, services or (), urls or ())
    flags = ProbeFlags(statuses, bodies, secret_headers, ca_file, secrets_dir, rate, allow_unprobed)
    flags.check(without, urls or ())
    secrets_dir, _ = flags.secret_files(urls or ())
    reason = redact_urls(reason) or _default_reason(without, force=force)
    _check_report_paths(report or ())
    identity_dir = resolve_identity_dir(access.identity)
    body = {**(scenario_fields(scenario) if scenario else {}), "lab": lab_of(identity_dir) is not None}
    async with access.connect() as client:
        if without:
            body["text"] = await build_scenario(client, without, services or (), urls or (), flags)
        response = await client.post("drills/forecast", body)
        forecast = decode(DrillForecast, response)
        if output is Output.TABLE:
            show(response, output, lambda console: show_drill_forecast(forecast, console))
        _enforce_safety_checks(forecast, force=force)
        spec = _checked_scenario(forecast, command)
        require_secrets_dir(spec, secrets_dir)
        if not yes:
            _confirm_drill(forecast)
        faults, traffic = await _lab_faults_and_traffic(client, identity_dir)
        if command:
            faults = SwitchoverInjector(CommandSwitcher(client, command, reason), faults)
        control = ApiDrillControl(
            client, {**body, "reason": reason, "force": force, "approval": require_approval}, secrets_dir
        )
        with _progress_display(quiet=output is not Output.TABLE) as (on_event, on_progress):
            runner = Runner(control, faults, traffic, on_event, on_progress, needs_approval=require_approval)
            with _until_terminated():
                drill_report = await runner.run(spec)
    _conclude(drill_report, report or (), output)


def _conclude(report: Report, paths: Sequence[Path], output: Output) -> None:
    _write_reports(report, paths)
    show(report, output, lambda console: print_conclusion(console, report))
    raise typer.Exit(EXIT_CODES[report.outcome])


def _default_reason(site: str, *, force: bool) -> str:
    if force or not site:
        raise ConfigError([f"--reason: is required with {'--force' if site else 'a scenario'}"])
    return f"drill without {site}"


def _write_reports(report: Report, paths: Sequence[Path]) -> None:
    for path in paths:
        try:
            write_report(report, path)
        except OSError as error:  # keep the drill's exit code; the report is also in etcd
            typer.echo(
                f"gtm: --report {path}: {error.strerror}; see `gtm drill report {report.id}`", err=True
            )


def _checked_scenario(forecast: DrillForecast, command: str) -> DrillPlanSpec:
    spec = DrillPlanSpec.model_validate(forecast.scenario)
    has_switchover = any(isinstance(action.provider, SwitchoverFault) for action in spec.method)
    if has_switchover and not command.strip():
        raise ConfigError(["--run: a switchover needs the command that promotes GTM_TO, or `true` for none"])
    if command and not has_switchover:
        raise ConfigError(["--run: the scenario has no switchover"])
    return spec


def _check_report_paths(paths: Sequence[Path]) -> None:
    errors = []
    for path in paths:
        if path.suffix not in WRITERS:
            errors.append(f"--report {path}: the extension must be .json, .md, .xml or .html")
        elif not is_writable_file(path):
            errors.append(f"--report {path}: is not writable")
    if errors:
        raise ConfigError(errors)


def _enforce_safety_checks(forecast: DrillForecast, *, force: bool) -> None:
    """Raise GuardRefused with every failed safety check, unless `force` overrides them."""
    if forecast.final:
        raise GuardRefused("\n".join(forecast.refusals))
    if forecast.refusals and not force:
        raise GuardRefused(
            "\n".join([*forecast.refusals, "Use --force with a reason to override the safety checks"])
        )


def _confirm_drill(forecast: DrillForecast) -> None:
    """Ask the user to type the cluster names, since `y` is typed too easily. Requires a terminal."""
    if not sys.stdin.isatty():
        raise ConfigError(["--yes: is required when standard input is not a terminal"])
    expected_text = ", ".join(forecast.clusters) or "yes"
    answer = ""
    try:
        while not answer:
            answer = ask(f"Type {expected_text} to begin", err=True)
    except typer.Abort:
        fail(EXIT_INTERRUPTED, "the drill was not started")
    if answer != expected_text:
        fail(EXIT_REFUSED, "the drill was not started")


async def _lab_faults_and_traffic(
    client: ApiClient, identity_dir: Path | None
) -> tuple[RunnerFaultInjector, TrafficGenerator | None]:
    """Return the fault injector and load generator of the identity's lab, if it belongs to one."""
    context = lab_of(identity_dir)
    if identity_dir is None or context is None:
        return NoLabFaultInjector(), None
    root = identity_dir.parent.parent
    plan = decode(RoutingPlan, await client.get("plan"))
    cluster_by_address: dict[str, str] = {}
    for cluster, verdict in plan.clusters.items():
        for gateway in verdict.gateways:
            cluster_by_address |= dict.fromkeys(gateway.addresses, cluster)
    service_by_host = {
        host: key for key, service_plan in plan.services.items() for host in service_plan.hosts
    }
    for key in plan.services:
        namespace, _, name = key.partition("/")
        service_by_host[f"{name}.{namespace}.global"] = key
    config = LabPaths(root=root, data_dir=root).load_config
    traffic = LabTraffic(config, service_by_host, cluster_by_address)
    return LabFaults(Path(context.faults), traffic), traffic


@contextmanager
def _progress_display(
    *, quiet: bool
) -> Iterator[tuple[Callable[[str], None], Callable[[str, TrafficProgress], None]]]:
    """Yield two callbacks: one prints an event, and the other updates the status line."""
    started_at = time.monotonic()
    if quiet or not sys.stdout.isatty():

        def print_event(text: str) -> None:
            if not quiet:
                emit(f"{time.monotonic() - started_at:6.1f} s  {text}\n")

        yield print_event, lambda _phase, _progress: None
        return
    console = TextConsole()
    with Live(console=console, refresh_per_second=4, transient=True) as live:

        def print_above(text: str) -> None:
            console.print(f"{time.monotonic() - started_at:6.1f} s  {text}")

        def update_status_line(phase: str, progress: TrafficProgress) -> None:
            percents_by_cluster: dict[str, list[float]] = {}
            for shares in progress["shares"].values():
                for name, percent in shares.items():
                    percents_by_cluster.setdefault(name, []).append(percent)
            averages = {
                name: sum(percents) / len(progress["shares"])
                for name, percents in sorted(percents_by_cluster.items())
            }
            text = f"phase {phase}" if phase.isdigit() else phase
            text += f"   {progress['requests']} requests, {progress['failed']} failed   "
            live.update(
                Text(text + "  ".join(f"{name} {percent:.0f} %" for name, percent in averages.items()))
            )

        yield print_above, update_status_line


@contextmanager
def _until_terminated() -> Iterator[None]:
    """Cancel the drill on Ctrl-C, SIGTERM or SIGHUP, so that it is undone before the process exits.

    asyncio's own handler would exit on the second Ctrl-C, even with changes left to undo.
    """
    task = asyncio.current_task()
    loop = asyncio.get_running_loop()
    assert task is not None

    def hang_up() -> None:
        devnull_fd = os.open(os.devnull, os.O_WRONLY)
        for stream in (sys.stdout, sys.stderr):
            os.dup2(devnull_fd, stream.fileno())  # writing to a closed terminal would fail
        task.cancel()

    handlers: dict[signal.Signals, Callable[[], object]] = dict.fromkeys(
        (signal.SIGINT, signal.SIGTERM), task.cancel
    )
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # nohup ignores it
        handlers[signal.SIGHUP] = hang_up
    for signal_number, handler in handlers.items():
        loop.add_signal_handler(signal_number, handler)
    try:
        yield
    except asyncio.CancelledError:  # the drill had not started
        task.uncancel()
        fail(EXIT_INTERRUPTED, "interrupted")
    finally:
        for signal_number in handlers:
            loop.remove_signal_handler(signal_number)
