# SPDX-License-Identifier: Apache-2.0
"""`gtm forecast`: prints a service's expected demand, and the time until its clusters are overloaded."""

from functools import partial
from typing import Annotated

import typer
from rich.console import Console

from gtm.api.decoding import decode
from gtm.cli.completion import complete_service
from gtm.cli.names import NamespaceOption, resolve_service
from gtm.cli.output import ApiAccess, Output, OutputOption, api_command, invalid_value, make_table, show
from gtm.forecast.results import DemandForecast, ForecastPoint
from gtm.forecast.steps import DAY, HOUR, STEP_S, format_utc_minute
from gtm.model.syntax.humanize import humanize_duration
from gtm.model.syntax.quantity import parse_duration

ServiceArgument = Annotated[
    str, typer.Argument(metavar="[NAMESPACE/]NAME", autocompletion=complete_service, help="The service.")
]
_SHOWN_STEPS = (0, HOUR // 2, HOUR, 2 * HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR, *range(DAY, 7 * DAY, DAY))
_format_duration = partial(humanize_duration, decimals=1)


@api_command
async def forecast(
    access: ApiAccess,
    service: ServiceArgument,
    horizon: Annotated[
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
        for_s = parse_duration(horizon)
    async with access.connect() as client:
        key = await resolve_service(client, service, namespace)
        response = await client.get(f"services/{key}/forecast", for_s=str(for_s))
    show(
        response, output, lambda console: _print_forecast(decode(DemandForecast, response), horizon, console)
    )


def _print_forecast(demand_forecast: DemandForecast, horizon: str, console: Console) -> None:
    points = demand_forecast.points
    now_s = demand_forecast.points[0].at
    history_length = _format_duration(demand_forecast.history_until + STEP_S - demand_forecast.history_from)
    console.print(
        f"{demand_forecast.service}: {history_length} of history, "
        f"until {format_utc_minute(demand_forecast.history_until)}"
    )
    peak = max(range(len(points)), key=lambda index: points[index].expected)
    table = make_table(
        "ahead", "time (UTC)", "expected", f"{demand_forecast.interval_percent} % interval", "main model"
    )
    for index in sorted({peak, len(points) - 1, *(step for step in _SHOWN_STEPS if step < len(points))}):
        point = points[index]
        ahead = (_format_duration(point.at - now_s) if index else "now") + (
            " (peak)" if index == peak else ""
        )
        table.add_row(
            ahead,
            format_utc_minute(point.at)[5:-4],
            f"{_format_rate(point.expected)}/s",
            _format_prediction_interval(point),
            point.model,
        )
    console.print(table)
    if not demand_forecast.overloads:
        console.print("No limit is known. That needs spec.capacity, and endpoints in rotation.")
        return

    def describe_time(unix_s: float | None) -> str:
        if unix_s is None:
            return f"not within {horizon}"
        return "now" if unix_s < now_s + STEP_S else f"in {_format_duration(unix_s - now_s)}"

    table = make_table("clusters", "limit", "overloaded", "at the earliest")
    for overload in demand_forecast.overloads:
        name = {"fleet": "all", "without-largest": f"all but {overload.cluster}"}.get(
            overload.scope, overload.cluster
        )
        table.add_row(
            name,
            f"{_format_rate(overload.limit)}/s",
            describe_time(overload.expected_at),
            describe_time(overload.earliest_at),
        )
    console.print()
    console.print(table)


def _format_rate(requests_per_s: float) -> str:
    return f"{requests_per_s:.0f}" if requests_per_s >= 10 else f"{requests_per_s:.2g}"


def _format_prediction_interval(point: ForecastPoint) -> str:
    return (
        "unknown"
        if point.low is None or point.high is None
        else f"{_format_rate(point.low)} to {_format_rate(point.high)}"
    )
