# SPDX-License-Identifier: Apache-2.0
"""`gtm forecast`: prints a service's expected demand, and the time until its clusters are overloaded."""

from typing import Annotated

import msgspec
import typer
from rich.console import Console

from gtm.cli.names import NamespaceOption, resolve_service
from gtm.cli.output import ApiAccess, Output, OutputOption, api_command, invalid_value, make_table, show
from gtm.forecast.results import DemandForecast, ForecastPoint
from gtm.forecast.steps import DAY, HOUR, STEP_S, utc
from gtm.model.syntax.quantity import parse_duration

ServiceArgument = Annotated[str, typer.Argument(metavar="[NAMESPACE/]NAME", help="The service.")]
_SHOWN = (0, HOUR // 2, HOUR, 2 * HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR, *range(DAY, 7 * DAY, DAY))


@api_command
async def forecast(
    access: ApiAccess,
    service: ServiceArgument,
    lasting: Annotated[
        str, typer.Option("--for", metavar="DURATION", help="How far to look ahead, up to 7d.")
    ] = "24h",
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Show a service's expected demand, and the time until its clusters are overloaded.

    The forecast assumes today's endpoints and traffic split. It is advice, and never changes the routing.

    Examples:

    gtm forecast shop/web

    gtm forecast shop/web --for 7d --output json
    """
    with invalid_value("--for"):
        for_s = parse_duration(lasting)
    async with access.connect() as client:
        key = await resolve_service(client, service, namespace)
        value = await client.get(f"services/{key}/forecast", for_s=str(for_s))
    show(value, output, lambda console: _show(msgspec.convert(value, DemandForecast), lasting, console))


def _show(found: DemandForecast, lasting: str, console: Console) -> None:
    points, now_s = found.points, found.points[0].at
    length = _span(found.history_until + STEP_S - found.history_from)
    console.print(f"{found.service}: {length} of history, until {utc(found.history_until)}")
    peak = max(range(len(points)), key=lambda number: points[number].expected)
    table = make_table(
        "ahead", "time (UTC)", "expected", f"{found.interval_percent} % interval", "main model"
    )
    for number in sorted({peak, len(points) - 1, *(each for each in _SHOWN if each < len(points))}):
        point = points[number]
        ahead = (_span(point.at - now_s) if number else "now") + (" (peak)" if number == peak else "")
        table.add_row(ahead, utc(point.at)[5:-4], f"{_rate(point.expected)}/s", _interval(point), point.model)
    console.print(table)
    if not found.overloads:
        console.print("No limit is known. That needs spec.capacity, and endpoints in rotation.")
        return

    def when(at: float | None) -> str:
        if at is None:
            return f"not within {lasting}"
        return "now" if at < now_s + STEP_S else f"in {_span(at - now_s)}"

    table = make_table("clusters", "limit", "overloaded", "at the earliest")
    for each in found.overloads:
        name = {"fleet": "all", "without-largest": f"all but {each.cluster}"}.get(each.scope, each.cluster)
        table.add_row(name, f"{_rate(each.limit)}/s", when(each.expected_at), when(each.earliest_at))
    console.print()
    console.print(table)


def _rate(rate: float) -> str:
    return f"{rate:.0f}" if rate >= 10 else f"{rate:.2g}"


def _interval(point: ForecastPoint) -> str:
    return (
        "unknown" if point.low is None or point.high is None else f"{_rate(point.low)} to {_rate(point.high)}"
    )


def _span(seconds: float) -> str:
    """Format a duration with its two largest units."""
    hours, minutes = divmod(round(seconds / 60), 60)
    parts = zip(divmod(hours, 24), "dh", strict=True) if hours >= 24 else ((hours, "h"), (minutes, "m"))
    return "".join(f"{count}{unit}" for count, unit in parts if count)
