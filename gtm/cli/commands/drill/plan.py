# SPDX-License-Identifier: Apache-2.0
"""`gtm drill validate|plan|import|export`: read, check and convert scenarios without running them."""

import datetime as dt
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.console import Console
from rich.text import Text

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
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
from gtm.cli.commands.drill.survivors import show_survivors
from gtm.cli.output import (
    EXIT_REFUSED,
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    emit,
    make_grid,
    print_stderr,
    resolve_identity_dir,
    show,
    sync_command,
)
from gtm.cli.render.areas import name_sources
from gtm.cli.render.forecasts import show_impact, show_loads, show_problems, show_shares, traffic_problems_of
from gtm.drill.report.redaction import with_redacted_scenario
from gtm.lab.context import LabContext, read_context
from gtm.model.errors import ConfigError
from gtm.runtime.files.encoding import decode_text
from gtm.settings.yaml_writer import dump_yaml
lazy from gtm.api.schemas.drills import DrillForecast
lazy from gtm.drill.clients.survivors import SurvivorResult, try_survivors
lazy from gtm.drill.manager_api import DrillFleetStatus
lazy from gtm.drill.scenarios.chaos_toolkit import write_experiment
lazy from gtm.drill.scenarios.parser import check_schedule_dates, read_drill_scenario
lazy from gtm.model.document import DrillPlan, DrillPlanSpec
lazy from gtm.model.document.drill_recovery import RecoveryFault

if TYPE_CHECKING:
    from gtm.drill.scenarios.parser import ParsedScenario

ScenarioArgument = Annotated[
    str,
    typer.Argument(
        metavar="[SCENARIO]",
        help="A scenario file, '-' for standard input, or a DrillPlan name.",
        show_default=False,
    ),
]
ScenarioFileArgument = Annotated[
    Path, typer.Argument(metavar="FILE", help="A scenario, or '-' for standard input.")
]


def load_scenario_file(path: Path) -> tuple[str, ParsedScenario]:
    """Return a scenario file's text and parsed content. Raises ConfigError with every error."""
    try:
        text = decode_text(sys.stdin.buffer.read() if str(path) == "-" else path.read_bytes())
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError([f"{path}: can't be read: {error}"]) from error
    parsed = read_drill_scenario(text, str(path))
    date_errors = check_schedule_dates(parsed.spec, dt.datetime.now(dt.UTC).date())
    if date_errors:
        raise ConfigError([f"{path}: {message}" for message in date_errors])
    return text, parsed


def scenario_fields(file_or_plan_name: str) -> dict[str, str]:
    """Return the request fields for a scenario: a file's text or a DrillPlan's name."""
    path = Path(file_or_plan_name)
    if (
        file_or_plan_name == "-"
        or path.exists()
        or "/" in file_or_plan_name
        or path.suffix in {".yaml", ".yml", ".json"}
    ):
        return {"text": load_scenario_file(path)[0]}
    return {"plan": file_or_plan_name}


def lab_of(identity_dir: Path | None) -> LabContext | None:
    """Return the running lab that an identity directory belongs to, or None."""
    context = read_context(identity_dir.parent.parent) if identity_dir is not None else None
    return context if context is not None and context.faults else None


@sync_command
def validate(
    files: Annotated[
        list[Path], typer.Argument(metavar="FILE…", help="Scenario files, or '-' for standard input.")
    ],
    output: OutputOption = Output.TABLE,
) -> None:
    """Validate scenario files offline. Each error is reported with its line.

    Exits with 2 if there are errors.

    Example: gtm drill validate multicluster-kind/scenarios/*.yaml
    """
    errors: list[str] = []
    rows = []
    for path in files:
        try:
            _, parsed = load_scenario_file(path)
        except ConfigError as error:
            errors += error.faults
            continue
        rows.append({"file": str(path), "title": parsed.spec.title, "left_out": list(parsed.ignored_parts)})
    if errors:
        raise ConfigError(errors)

    def print_table(console: Console) -> None:
        for row in rows:
            console.print(f"{row['file']}: {row['title']}: ok")
            for ignored in row["left_out"]:
                console.print(f"  ignored: {ignored}")

    show(rows, output, print_table)


@api_command
async def plan(
    access: ApiAccess,
    scenario: ScenarioArgument = "",
    output: OutputOption = Output.TABLE,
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
    print_scenario: Annotated[
        bool, typer.Option("--print-scenario", help="Only print the scenario that --without builds, as YAML.")
    ] = False,
    probe: Annotated[
        bool, typer.Option("--probe", help="Also send each http probe to the surviving sites.")
    ] = False,
) -> None:
    """Forecast a drill's effect and run its safety checks. Changes nothing.

    Exits with 3 if a safety check or an incident would reject the drill now, or if a site fails --probe.

    Examples:

    gtm drill plan --without eu --url https://www.example.com/cart --probe

    gtm drill plan --without eu --print-scenario > without-eu.yaml

    gtm drill plan multicluster-kind/scenarios/drain-a-cluster.yaml
    """
    require_one_source(scenario, without, services or (), urls or ())
    flags = ProbeFlags(statuses, bodies, secret_headers, ca_file, secrets_dir, rate, allow_unprobed)
    flags.check(without, urls or ())
    secrets_dir, _ = flags.secret_files(urls or ())
    if print_scenario and (probe or not without):
        raise ConfigError(["--print-scenario: requires --without, and cannot be combined with --probe"])
    async with access.connect() as client:
        if without:
            fields = {"text": await build_scenario(client, without, services or (), urls or (), flags)}
        else:
            fields = scenario_fields(scenario)
        if print_scenario:
            emit(fields["text"])
            return
        is_lab = lab_of(resolve_identity_dir(access.identity)) is not None
        response = await client.post("drills/forecast", {**fields, "lab": is_lab})
        status = decode(DrillFleetStatus, await client.get("status"))
        response["refusals"] += _blocking_alerts(decode(DrillForecast, response), status, is_lab=is_lab)
        if probe and "plan" in fields:
            response["scenario"] |= await _stored_probes(client, fields["plan"])
    drill = decode(DrillForecast, response)
    survivors = None
    if probe:
        spec = DrillPlanSpec.model_validate(drill.scenario)
        require_secrets_dir(spec, secrets_dir)
        response["survivors"] = survivors = await try_survivors(spec, drill.clients, secrets_dir)
    show(
        with_redacted_scenario(response),
        output,
        lambda console: show_drill_forecast(drill, console, survivors),
    )
    if drill.refusals or _has_failed(survivors):
        raise typer.Exit(EXIT_REFUSED)


async def _stored_probes(client: ApiClient, name: str) -> dict[str, object]:
    """Return a DrillPlan's probes, because a viewer's forecast redacts their headers."""
    rows = await client.get("documents", kind="DrillPlan", name=name)
    if not rows:
        raise ConfigError([f"{name}: there is no such DrillPlan; see `gtm get drillplan`"])
    spec = DrillPlan.model_validate(rows[0]).spec
    return spec.model_dump(mode="json", by_alias=True, exclude_none=True, include={"steady_state_hypothesis"})


def _blocking_alerts(drill: DrillForecast, status: DrillFleetStatus, *, is_lab: bool) -> list[str]:
    """Return the alerts that would keep the drill from reaching its steady state."""
    status = status.without(status.unrelated_incidents(drill.scope))
    accepted = status.accepted_incidents(DrillPlanSpec.model_validate(drill.scenario), is_lab=is_lab)
    return [f"an incident: {alert}" for alert, _ in status.blocking_alerts(accepted)]


def show_drill_forecast(
    drill: DrillForecast, console: Console, survivors: Sequence[SurvivorResult] | None = None
) -> None:
    """Print a drill's forecast in 80 columns. `survivors` is None unless the surviving sites were probed."""
    forecast, spec = drill.forecast, DrillPlanSpec.model_validate(drill.scenario)
    console.print(Text(spec.title, style="bold"))
    fault = spec.method[0].provider
    if isinstance(fault, RecoveryFault) and fault.to:
        console.print(f"Runs {fault.plan} to {fault.to} and back. Each switchover interrupts writes.")
    show_impact(forecast, console)
    show_loads(forecast.changes, console)
    show_shares(forecast.changes, console)
    console.print(make_grid(*_test_rows(drill, spec)))
    if survivors is not None:
        show_survivors(survivors, console)
    warnings = traffic_problems_of(forecast.changes, forecast)
    warnings += [("ignored", ignored) for ignored in drill.left_out]
    warnings += [("rejected", rejection) for rejection in drill.refusals]
    show_problems(warnings, console)
    if not warnings and not _has_failed(survivors):
        console.print(Text("All safety checks passed.", style="green"))


def _has_failed(survivors: Sequence[SurvivorResult] | None) -> bool:
    return any(survivor.result == "failed" for survivor in survivors or ())


def _test_rows(drill: DrillForecast, spec: DrillPlanSpec) -> list[tuple[str, str]]:
    """Describe the drill's length, its requests and its limits."""
    phases = (phase.model_dump(mode="json") for phase in spec.phases)  # with units, as in a scenario file
    rows = [("phases", ", then ".join(f"{phase['share']} for {phase['hold']}" for phase in phases))]
    clients = drill.clients
    if clients.probes:
        sources = sorted({f"clients:{each.name}" for probe in clients.probes for each in probe.localities})
        senders = f"{name_sources(sources)} and " if sources else ""
        rate = f"up to {clients.requests_per_second:g}/s"
        rows.append(("requests", f"{rate} from this machine, as {senders}the system resolver's client"))
    limits = (*drill.not_tested, *clients.not_tested)
    return rows + [("not tested", text) for text in limits]


@sync_command
def import_file(file: ScenarioFileArgument) -> None:
    """Convert a Chaos Toolkit experiment to a scenario. Unsupported parts are listed on standard error.

    Example: gtm drill import experiment.json > scenario.yaml
    """
    _, parsed = load_scenario_file(file)
    scenario = parsed.spec.model_dump(mode="json", by_alias=True, exclude_none=True, exclude_defaults=True)
    for ignored in parsed.ignored_parts:
        print_stderr(f"ignored: {ignored}")
    emit(dump_yaml(scenario))


@sync_command
def export_file(file: ScenarioFileArgument) -> None:
    """Convert a scenario to a Chaos Toolkit experiment that runs it with gtm.

    Example: gtm drill export scenario.yaml > experiment.json && chaos run experiment.json
    """
    _, parsed = load_scenario_file(file)
    show(write_experiment(parsed.spec), Output.JSON, lambda _console: None)
