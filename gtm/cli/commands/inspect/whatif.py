# SPDX-License-Identifier: Apache-2.0
"""`gtm whatif`: prints a manager's forecast of outages, drains and extra demand, in 80 columns."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated, NotRequired, TypedDict

import typer
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
from gtm.cli.completion import complete_cluster
from gtm.cli.names import resolve_service
from gtm.cli.output import (
    EXIT_FAILED,
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    duration_s,
    fail,
    make_grid,
    make_table,
    show,
)
from gtm.cli.render.forecasts import (
    is_survivable,
    problems_of,
    show_assumption,
    show_problems,
    show_whole_forecast,
    verdict_text,
)
from gtm.model.errors import ConfigError
from gtm.model.outlook import ClusterTotal, Loss, Outlook
from gtm.model.syntax.quantity import parse_duration
from gtm.runtime.files.encoding import decode_text
from gtm.settings.yaml_parser import parse_yaml_or_json

EXTRA_TIMEOUT_S = 120.0
"""Extra time for the baseline plan and the last simulation."""
WithoutOption = Annotated[
    list[str] | None,
    typer.Option(
        "--without",
        metavar="CLUSTER",
        autocompletion=complete_cluster,
        help="Simulate the loss of this cluster.",
    ),
]
DrainOption = Annotated[
    list[str] | None,
    typer.Option(
        "--drain", metavar="CLUSTER", autocompletion=complete_cluster, help="Simulate draining this cluster."
    ),
]
CutOption = Annotated[
    list[str] | None,
    typer.Option("--cut", metavar="CLUSTER/CLUSTER", help="Simulate a partition between two clusters."),
]
ForecastTimeOption = Annotated[
    str, typer.Option("--at", metavar="TIME", help="Simulate the demand that is forecast for this time.")
]
DemandFileOption = Annotated[
    Path | None,
    typer.Option("--demand", metavar="FILE", help="Simulate this demand. '-' reads standard input."),
]
_Demand = dict[str, dict[str, float]]
"""Requests per second by service and source."""


class _Request(TypedDict):
    """The body of `POST whatif`."""

    without: list[str]
    drain: list[str]
    cut: list[list[str]]
    each: bool
    pairs: bool
    at: NotRequired[float]
    demand: NotRequired[_Demand]
    within_s: NotRequired[float]


@api_command
async def whatif(
    access: ApiAccess,
    without: WithoutOption = None,
    drain: DrainOption = None,
    cut: CutOption = None,
    demand: DemandFileOption = None,
    each_cluster: Annotated[bool, typer.Option("--each", help="Simulate the loss of each cluster.")] = False,
    pairs: Annotated[bool, typer.Option("--pairs", help="Simulate the loss of each cluster pair.")] = False,
    within: Annotated[
        str, typer.Option("--within", metavar="DURATION", help="The time limit for simulations, up to 1h.")
    ] = "5m",
    output: OutputOption = Output.TABLE,
    at: ForecastTimeOption = "",
) -> None:
    """Forecast the effect of losing clusters or a link, or of more demand. Changes nothing.

    A demand file is YAML or JSON that maps service to source to requests per second, such as `shop/web: {eu:
    500, clients:us: 120}`. Demand that the file omits keeps its reported value.

    --at takes a delay (6h), the next time of day (18:00), or a date (2027-03-05T18:00+01:00), up to 7 days
    ahead. Times without an offset are UTC. Health, endpoints and overrides stay as they are now.

    With --each or --pairs, the busiest clusters are simulated first. The command then exits with 1 if the
    verdict on a loss is failing or unknown, or if time runs out.

    Examples:

    gtm whatif --without eu

    gtm whatif --drain us --drain ap

    gtm whatif --cut eu/us

    gtm whatif --at 18:00 --without eu

    gtm whatif --demand friday.yaml --each --pairs --within 30m
    """
    body = _build_request(
        without or [],
        drain or [],
        cut or [],
        each_cluster=each_cluster,
        each_pair=pairs,
        demand_file=demand,
        forecast_time=at,
    )
    is_sweep = each_cluster or pairs
    body["within_s"] = time_limit_s = duration_s("--within", within)
    async with access.connect() as client:
        if "demand" in body:
            body["demand"] = await _with_full_names(client, body["demand"])
        cluster_count = len(await client.get("clusters")) if is_sweep else 0
        total = _count_losses(cluster_count, each_cluster=each_cluster, each_pair=pairs)
        with _progress(total) as on_progress:
            response = await client.post(
                "whatif", body, within_s=time_limit_s + EXTRA_TIMEOUT_S, heard=on_progress
            )
    losses = decode(dict[str, Loss], response) if is_sweep else {}

    def print_table(console: Console) -> None:
        if at:
            console.print(f"demand as forecast for {datetime.fromtimestamp(body['at'], UTC):%F %R} UTC")
        if is_sweep:
            _print_losses(losses, console)
        else:
            show_whole_forecast(decode(Outlook, response), console, without or ())

    show(response, output, print_table)
    if is_sweep:
        _check_sweep(list(losses.values()), total, within)


def _check_sweep(forecasts: list[Loss], scenario_count: int, time_limit: str) -> None:
    """Exit with 1 if time ran out, or if the fleet may not survive a loss."""
    if len(forecasts) < scenario_count:
        message = (
            f"{scenario_count - len(forecasts)} of {scenario_count} losses "
            f"were not simulated within {time_limit}"
        )
        fail(
            EXIT_FAILED,
            (f"{message}; the busiest clusters were simulated first. Allow more time with --within"),
        )
    if not all(map(is_survivable, forecasts)):
        raise typer.Exit(EXIT_FAILED)


def _count_losses(cluster_count: int, *, each_cluster: bool, each_pair: bool) -> int:
    """Return the number of losses that --each and --pairs simulate."""
    total = cluster_count if each_cluster else 0
    if each_pair:
        total += cluster_count * (cluster_count - 1) // 2
    return total


def _build_request(
    lost_clusters: list[str],
    drained_clusters: list[str],
    cut_links: list[str],
    *,
    each_cluster: bool,
    each_pair: bool,
    demand_file: Path | None,
    forecast_time: str = "",
) -> _Request:
    """Build the request body. Raises ConfigError for missing, invalid or conflicting options."""
    if not (
        lost_clusters
        or drained_clusters
        or cut_links
        or demand_file
        or forecast_time
        or each_cluster
        or each_pair
    ):
        options = "--without CLUSTER, --drain CLUSTER, --cut CLUSTER/CLUSTER, --demand FILE, --at TIME"
        raise ConfigError([f"pass one of {options}, --each or --pairs"])
    if (each_cluster or each_pair) and (lost_clusters or drained_clusters or cut_links):
        sweep_option = "--each" if each_cluster else "--pairs"
        raise ConfigError([f"{sweep_option}: cannot be combined with --without, --drain or --cut"])
    links = [link.split("/") for link in cut_links]
    errors = [
        f"--cut {'/'.join(link)}: expected two clusters, such as eu/us" for link in links if len(link) != 2
    ]
    if errors:
        raise ConfigError(errors)
    body: _Request = {
        "without": lost_clusters,
        "drain": drained_clusters,
        "cut": links,
        "each": each_cluster,
        "pairs": each_pair,
    }
    if forecast_time:
        body["at"] = _parse_time(forecast_time, time.time())
    if demand_file is not None:
        body["demand"] = _read_demand(demand_file)
    return body


def _parse_time(text: str, now_s: float) -> float:
    """Return the Unix time of a delay, of the next such time of day, or of a date."""
    now = datetime.fromtimestamp(now_s, UTC)
    cleaned = text.strip().removesuffix("UTC").strip()
    with suppress(ValueError):
        return now_s + (0.0 if cleaned == "now" else float(parse_duration(cleaned.removeprefix("+"))))
    is_daily = re.match(r"\d\d?:", cleaned)
    if is_daily and cleaned[1] == ":":
        cleaned = f"0{cleaned}"
    try:
        parsed = datetime.fromisoformat(f"{now:%F}T{cleaned}" if is_daily else cleaned)
    except ValueError:
        raise ConfigError([f"--at: {text!r} is not a time such as 6h, 18:00 or 2027-03-05T18:00Z"]) from None
    parsed = parsed.replace(tzinfo=parsed.tzinfo or UTC)
    return (now + (parsed - now) % timedelta(days=1) if is_daily else parsed).timestamp()


async def _with_full_names(client: ApiClient, rates_by_service: _Demand) -> _Demand:
    """Add the namespace to each service that a demand file names without one."""
    resolved = {str(await resolve_service(client, name)): rates for name, rates in rates_by_service.items()}
    if len(resolved) < len(rates_by_service):
        raise ConfigError(["--demand: a service is listed both with and without its namespace"])
    return resolved


@contextmanager
def _progress(scenario_count: int) -> Iterator[Callable[[int], None]]:
    """Show a progress bar on a terminal. Yields a function that advances it."""
    console = Console(stderr=True)
    columns = (TextColumn("simulating losses"), BarColumn(bar_width=None), MofNCompleteColumn())
    with Progress(
        *columns, console=console, transient=True, disable=not (scenario_count and console.is_terminal)
    ) as bar:
        task = bar.add_task("", total=scenario_count)
        yield lambda completed: bar.advance(task, completed)


def _read_demand(path: Path) -> _Demand:
    """Read requests per second by service and source. Raises ConfigError with every error in the file."""
    try:
        text = decode_text(typer.get_binary_stream("stdin").read() if str(path) == "-" else path.read_bytes())
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError([f"--demand {path}: can't be read: {error}"]) from error
    documents, syntax_errors = parse_yaml_or_json(text)
    if syntax_errors:
        raise ConfigError(
            [
                f"--demand {path}: {syntax_error.reason} ({syntax_error.fix_hint})"
                for syntax_error in syntax_errors
            ]
        )
    value = documents[0].value if len(documents) == 1 else None
    if not isinstance(value, dict):
        raise ConfigError([f"--demand {path}: isn't one mapping of services to sources to requests/s"])
    errors = []
    demand = {}
    for service, rates in value.items():
        if not isinstance(rates, dict):
            errors.append(f"--demand {path}: {service}: isn't a mapping of sources to requests/s")
            continue
        for source, rate in rates.items():
            if isinstance(rate, bool) or not isinstance(rate, int | float):
                errors.append(f"--demand {path}: {service}: {source}: {rate!r} isn't a number")
        demand[service] = {
            source: float(rate) for source, rate in rates.items() if isinstance(rate, int | float)
        }
    if errors:
        raise ConfigError(errors)
    return demand


def _print_losses(forecast_by_loss: dict[str, Loss], console: Console) -> None:
    """Print one row per loss with the busiest remaining cluster, then the problems that each loss causes."""
    has_limits = any(total.limit for changes in forecast_by_loss.values() for total in changes.totals)
    summary = make_table("loss of", "moves", *(_BUSIEST_COLUMNS if has_limits else ()))
    problems = []
    for name, changes in forecast_by_loss.items():
        label = name.replace("+", " and ")
        moves = f"{changes.impact.moved.percent:g} %"
        summary.add_row(label, moves, *(_busiest_cluster_cells(name, changes) if has_limits else ()))
        problems += [
            (f"without {label}", f"{kind}: {description}") for kind, description in problems_of(changes)
        ]
    console.print(summary)
    verdicts = (
        (f"without {name.replace('+', ' and ')}", verdict_text(changes))
        for name, changes in forecast_by_loss.items()
    )
    console.print(make_grid(*verdicts))
    show_problems(problems, console)
    for name, changes in forecast_by_loss.items():
        show_assumption(name.replace("+", " and "), changes, console)
    if not has_limits:
        console.print(
            "It is unknown whether the other clusters can carry the load. That needs "
            "spec.capacity on the GlobalServices and load reports from the agents."
        )
    console.print("For the details of one loss, run: gtm whatif --without CLUSTER")


_BUSIEST_COLUMNS = ("busiest after", "load", "limit", "unserved")


def _busiest_cluster_cells(lost_clusters_label: str, forecast: Loss) -> tuple[str, ...]:
    """Return the cells for the busiest remaining cluster and for the unserved requests."""
    lost = lost_clusters_label.split("+")
    remaining = [
        total for total in forecast.totals if total.cluster not in lost and (total.limit or total.after)
    ]
    busiest = max(remaining, key=_utilization, default=None)
    unserved = sum(forecast.unserved.values())
    cells = ("-", "-", "-")
    if busiest is not None:
        cells = (busiest.cluster, f"{busiest.after:.0f}/s", f"{busiest.limit:.0f}/s")
    return (*cells, f"{unserved:.0f}/s" if unserved else "-")


def _utilization(total: ClusterTotal) -> float:
    """Return a cluster's load as a fraction of its limit."""
    if total.limit:
        return total.after / total.limit
    return total.after * float("inf") if total.after else 0.0
