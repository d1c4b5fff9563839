# SPDX-License-Identifier: Apache-2.0
"""`gtm whatif`: prints a manager's forecast of outages, drains and extra demand, in 80 columns."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

from gtm.api.client import ApiClient
from gtm.cli.names import resolve_service
from gtm.cli.output import (
    EXIT_FAILED,
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    duration_s,
    fail,
    make_table,
    show,
)
from gtm.cli.render.forecasts import faults_of, show_changes, show_faults
from gtm.cli.watch import Row
from gtm.model.errors import ConfigError
from gtm.model.syntax.quantity import parse_duration
from gtm.settings.yaml_parser import read_text

SLACK_S = 120.0
"""Extra time for the baseline plan and the last simulation."""
WithoutOption = Annotated[
    list[str] | None, typer.Option("--without", metavar="CLUSTER", help="Simulate the loss of this cluster.")
]
DrainOption = Annotated[
    list[str] | None, typer.Option("--drain", metavar="CLUSTER", help="Simulate draining this cluster.")
]
CutOption = Annotated[
    list[str] | None,
    typer.Option("--cut", metavar="CLUSTER/CLUSTER", help="Simulate a partition between two clusters."),
]
AtOption = Annotated[
    str, typer.Option("--at", metavar="TIME", help="Simulate the demand that is forecast for this time.")
]
DemandOption = Annotated[
    Path | None,
    typer.Option("--demand", metavar="FILE", help="Simulate this demand. '-' reads standard input."),
]


@api_command
async def whatif(
    access: ApiAccess,
    without: WithoutOption = None,
    drain: DrainOption = None,
    cut: CutOption = None,
    demand: DemandOption = None,
    each: Annotated[bool, typer.Option("--each", help="Simulate the loss of each cluster.")] = False,
    pairs: Annotated[bool, typer.Option("--pairs", help="Simulate the loss of each cluster pair.")] = False,
    within: Annotated[
        str, typer.Option("--within", metavar="DURATION", help="The time limit for simulations, up to 1h.")
    ] = "5m",
    output: OutputOption = Output.TABLE,
    at: AtOption = "",
) -> None:
    """Forecast the effect of losing clusters or a link, or of more demand. Changes nothing.

    A demand file is YAML or JSON that maps service to source to requests per second, such as `shop/web: {eu:
    500, clients:us: 120}`. Demand that the file omits keeps its reported value.

    --at takes a delay (6h), the next time of day (18:00), or a date (2027-03-05T18:00+01:00), up to 7 days
    ahead. Times without an offset are UTC. Health, endpoints and overrides stay as they are now.

    With --each or --pairs, the busiest clusters are simulated first. The command exits with 1 if a loss would
    leave a service without a target or without enough capacity, or if time runs out.

    Examples:

    gtm whatif --without eu

    gtm whatif --drain us --drain ap

    gtm whatif --cut eu/us

    gtm whatif --at 18:00 --without eu

    gtm whatif --demand friday.yaml --each --pairs --within 30m
    """
    body = _build_request(without or [], drain or [], cut or [], each=each, pairs=pairs, demand=demand, at=at)
    body["within_s"] = longest_s = duration_s("--within", within)
    async with access.connect() as client:
        if "demand" in body:
            body["demand"] = await _with_full_names(client, body["demand"])
        count = len(await client.get("clusters")) if each or pairs else 0
        total = count * each + count * (count - 1) // 2 * pairs
        with _progress(total) as heard:
            value = await client.post("whatif", body, within_s=longest_s + SLACK_S, heard=heard)
    is_many = each or pairs

    def table(console: Console) -> None:
        if at:
            console.print(f"demand as forecast for {datetime.fromtimestamp(body['at'], UTC):%F %R} UTC")
        if is_many:
            _losses(value, console)
        else:
            show_changes(value, console, without or ())

    show(value, output, table)
    if not is_many:
        return
    if len(value) < total:
        left = f"{total - len(value)} of {total} losses were not simulated within {within}"
        fail(
            EXIT_FAILED, (f"{left}; the busiest clusters were simulated first. Allow more time with --within")
        )
    if any(changes["outcomes"] or changes["unserved"] for changes in value.values()):
        raise typer.Exit(EXIT_FAILED)


def _build_request(
    without: list[str],
    drain: list[str],
    cut: list[str],
    *,
    each: bool,
    pairs: bool,
    demand: Path | None,
    at: str = "",
) -> Row:
    """Build the request body. Raises ConfigError for missing, invalid or conflicting options."""
    if not (without or drain or cut or demand or at or each or pairs):
        ways = "--without CLUSTER, --drain CLUSTER, --cut CLUSTER/CLUSTER, --demand FILE, --at TIME"
        raise ConfigError([f"pass one of {ways}, --each or --pairs"])
    if (each or pairs) and (without or drain or cut):
        alone = "--each" if each else "--pairs"
        raise ConfigError([f"{alone}: cannot be combined with --without, --drain or --cut"])
    links = [link.split("/") for link in cut]
    wrong = [
        f"--cut {'/'.join(link)}: expected two clusters, such as eu/us" for link in links if len(link) != 2
    ]
    if wrong:
        raise ConfigError(wrong)
    body: Row = {"without": without, "drain": drain, "cut": links, "each": each, "pairs": pairs}
    if at:
        body["at"] = _parse_time(at, time.time())
    return body if demand is None else {**body, "demand": _read_demand(demand)}


def _parse_time(text: str, now_s: float) -> float:
    """Return the Unix time of a delay, of the next such time of day, or of a date."""
    now, cleaned = datetime.fromtimestamp(now_s, UTC), text.strip().removesuffix("UTC").strip()
    with suppress(ValueError):
        return now_s + (0.0 if cleaned == "now" else float(parse_duration(cleaned.removeprefix("+"))))
    is_daily = re.match(r"\d\d?:", cleaned)
    try:
        found = datetime.fromisoformat(
            f"{now:%F}T{'0' * (cleaned[1] == ':')}{cleaned}" if is_daily else cleaned
        )
    except ValueError:
        raise ConfigError([f"--at: {text!r} is not a time such as 6h, 18:00 or 2027-03-05T18:00Z"]) from None
    found = found.replace(tzinfo=found.tzinfo or UTC)
    return (now + (found - now) % timedelta(days=1) if is_daily else found).timestamp()


async def _with_full_names(client: ApiClient, demand: dict[str, Row]) -> dict[str, Row]:
    """Add the namespace to each service that a demand file names without one."""
    resolved = {str(await resolve_service(client, name)): rates for name, rates in demand.items()}
    if len(resolved) < len(demand):
        raise ConfigError(["--demand: a service is listed both with and without its namespace"])
    return resolved


@contextmanager
def _progress(total: int) -> Iterator[Callable[[int], None]]:
    """Show a progress bar on a terminal. Yields a function that advances it."""
    console = Console(stderr=True)
    columns = (TextColumn("simulating losses"), BarColumn(bar_width=None), MofNCompleteColumn())
    with Progress(
        *columns, console=console, transient=True, disable=not (total and console.is_terminal)
    ) as bar:
        task = bar.add_task("", total=total)
        yield lambda more: bar.advance(task, more)


def _read_demand(path: Path) -> dict[str, dict[str, float]]:
    """Read requests per second by service and source. Raises ConfigError with every error in the file."""
    try:
        text = typer.get_text_stream("stdin").read() if str(path) == "-" else path.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError([f"--demand {path}: can't be read: {error}"]) from error
    documents, faults = read_text(text)
    if faults:
        raise ConfigError([f"--demand {path}: {fault.reason} ({fault.remedy})" for fault in faults])
    value = documents[0].value if len(documents) == 1 else None
    if not isinstance(value, dict):
        raise ConfigError([f"--demand {path}: isn't one mapping of services to sources to requests/s"])
    wrong, found = [], {}
    for service, rates in value.items():
        if not isinstance(rates, dict):
            wrong.append(f"--demand {path}: {service}: isn't a mapping of sources to requests/s")
            continue
        for source, rate in rates.items():
            if isinstance(rate, bool) or not isinstance(rate, int | float):
                wrong.append(f"--demand {path}: {service}: {source}: {rate!r} isn't a number")
        found[service] = {
            source: float(rate) for source, rate in rates.items() if isinstance(rate, int | float)
        }
    if wrong:
        raise ConfigError(wrong)
    return found


def _losses(results: dict[str, Row], console: Console) -> None:
    """Print one row per loss with the busiest remaining cluster, then the problems that each loss causes."""
    known = any(total["limit"] for changes in results.values() for total in changes["totals"])
    summary = make_table("loss of", "moves", *(_FULLEST if known else ()))
    told = []
    for name, changes in results.items():
        label = name.replace("+", " and ")
        moves = f"{changes['impact']['moved']['percent']:g} %"
        summary.add_row(label, moves, *(_fullest(name, changes) if known else ()))
        told += [
            (f"without {label}", f"{what}: {each}") for what, each in faults_of(changes, changes["impact"])
        ]
    console.print(summary)
    show_faults(told, console)
    if not known:
        console.print(
            "It is unknown whether the other clusters can carry the load. That needs "
            "spec.capacity on the GlobalServices and load reports from the agents."
        )
    console.print("For the details of one loss, run: gtm whatif --without CLUSTER")


_FULLEST = ("busiest after", "load", "limit", "unserved")


def _fullest(lost: str, changes: Row) -> tuple[str, ...]:
    """Return the cells for the busiest remaining cluster and for the unserved requests."""
    remaining = [total for total in changes["totals"] if total["cluster"] not in lost.split("+")]
    fullest = max(remaining, key=_fill, default=None)
    unserved = sum(changes["unserved"].values())
    room = ("-", "-", "-")
    if fullest is not None:
        room = (fullest["cluster"], f"{fullest['after']:.0f}/s", f"{fullest['limit']:.0f}/s")
    return (*room, f"{unserved:.0f}/s" if unserved else "-")


def _fill(total: Row) -> float:
    """Return a cluster's load as a fraction of its limit."""
    limit: float = total["limit"]
    load: float = total["after"]
    return load / limit if limit else load * float("inf") if load else 0.0
