# SPDX-License-Identifier: Apache-2.0
"""Prints a manager's forecast in 80 columns: traffic shifts, load, problems and failed safety checks."""

from collections.abc import Sequence
from operator import attrgetter

import msgspec
import typer
from rich.console import Console
from rich.text import Text

from gtm.cli.output import EXIT_REFUSED, Output, make_grid, make_table, show
from gtm.cli.render.areas import group_areas, merge_area_rows, name_sources
from gtm.cli.watch import Row
from gtm.model.forecast_verdict import ForecastResult, ForecastVerdict
from gtm.model.impact import Impact, describe_impact
from gtm.model.route_outcome import RouteOutcome, stored_outcomes

MAX_ROWS = 40
"""The row limit of a table. JSON output has no limit."""
_STYLES = {
    ForecastResult.OK: "green",
    ForecastResult.CAPACITY_UNKNOWN: "",
    ForecastResult.CAVEAT: "yellow",
    ForecastResult.FAILING: "red",
    ForecastResult.UNKNOWN: "yellow",
    ForecastResult.REJECTED: "red",
}
_NO_VERDICT = ForecastVerdict(
    result=ForecastResult.UNKNOWN, summary="unknown: this manager is too old to give a verdict"
)


def _verdict_of(forecast: Row) -> ForecastVerdict:
    return msgspec.convert(forecast.get("verdict", _NO_VERDICT), type=ForecastVerdict)


def verdict_text(forecast: Row) -> Text:
    verdict = _verdict_of(forecast)
    return Text(verdict.summary, style=_STYLES[verdict.result])


def is_survivable(loss: Row) -> bool:
    return _verdict_of(loss).result not in (ForecastResult.FAILING, ForecastResult.UNKNOWN)


def show_impact(impact: Row, console: Console) -> None:
    """Print how much traffic moves, how far, at what cost, and which clients react late."""
    console.print(make_grid(*describe_impact(msgspec.convert(impact, type=Impact))))


def show_loads(forecast: Row, console: Console, lost_clusters: Sequence[str] = ()) -> None:
    """Print the remaining clusters' requests per second, if demand and capacity are known."""
    totals = [total for total in forecast["totals"] if total["cluster"] not in lost_clusters]
    if totals:
        table = make_table("cluster", "load before", "after", "limit")
        for total in totals:
            table.add_row(
                total["cluster"], *(f"{total[column]:.0f}/s" for column in ("before", "after", "limit"))
            )
        console.print(table)


def show_shares(forecast: Row, console: Console) -> None:
    """Print the shares that change. If there are too many, print the largest changes."""
    all_shares = shares = merge_area_rows(forecast["shares"], "service", "cluster", "before", "after")
    if not shares:
        scope = " between clusters" if forecast.get("addresses") else ""
        console.print(f"the traffic split{scope} does not change")
        return
    if len(shares) > MAX_ROWS:
        shares = sorted(shares, key=lambda share: -abs(share["after"] - share["before"]))[:MAX_ROWS]
    table = make_table("service", "source", "cluster", "before", "after")
    for share in shares:
        percents = (f"{share['before']} %", f"{share['after']} %")
        table.add_row(share["service"], share["source"], share["cluster"], *percents)
    console.print(table)
    _print_truncation_note(all_shares, "shares change", console)


def show_addresses(forecast: Row, console: Console) -> None:
    """Print the targets that leave or enter DNS answers."""
    rows = forecast.get("addresses")
    if rows:
        table = make_table("service", "leaves DNS answers", "enters DNS answers")
        for row in rows[:MAX_ROWS]:
            table.add_row(row["service"], ", ".join(row["removed"]) or "-", ", ".join(row["added"]) or "-")
        console.print(table)
        _print_truncation_note(rows, "services change", console)


def problems_of(forecast: Row, impact: Row) -> list[tuple[str, str]]:
    """Return (kind, description) for each problem that a change causes, most severe first."""
    problems = [("not detected", description) for description in forecast.get("undetected", ())]
    problems += [("needs recovery", plan["summary"]) for plan in forecast.get("recoveries", ())]
    problems += [("no target", description) for description in _merge_outcomes(forecast)]
    problems += [("no capacity", f"{name}: {lost:.0f}/s") for name, lost in forecast["unserved"].items()]
    problems += [("over its limit", description) for description in impact["over_limit"]]
    return problems + [("bound", description) for description in forecast.get("bound", ())]


def _merge_outcomes(forecast: Row) -> list[str]:
    """Return the sentences of a forecast's outcomes, with one for all areas that have the same outcome."""
    typed = msgspec.convert(forecast.get("route_outcomes", ()), type=list[RouteOutcome])
    outcomes = stored_outcomes(typed, forecast["outcomes"])
    return [
        str(msgspec.structs.replace(group[0], source=name_sources([each.source for each in group])))
        for group in group_areas(outcomes, attrgetter("source"), attrgetter("service", "description"))
    ]


def show_problems(kinds_and_descriptions: Sequence[tuple[str, str]], console: Console) -> None:
    """Print up to MAX_ROWS problems in red."""
    if kinds_and_descriptions:
        console.print(
            make_grid(
                *(
                    (Text(kind, style="red"), description)
                    for kind, description in kinds_and_descriptions[:MAX_ROWS]
                )
            )
        )
        _print_truncation_note(kinds_and_descriptions, "problems", console)


def _print_truncation_note(all_rows: Sequence[object], noun_phrase: str, console: Console) -> None:
    if len(all_rows) > MAX_ROWS:
        console.print(f"{MAX_ROWS} of {len(all_rows)} {noun_phrase}; --output json has all")


def show_whole_forecast(forecast: Row, console: Console, lost_clusters: Sequence[str] = ()) -> None:
    """Print a whole forecast. The load of the clusters in `lost_clusters` is omitted."""
    show_impact(forecast["impact"], console)
    show_loads(forecast, console, lost_clusters)
    show_shares(forecast, console)
    show_addresses(forecast, console)
    show_problems(problems_of(forecast, forecast["impact"]), console)
    show_assumption(" and ".join(lost_clusters), forecast, console)
    show_failed_checks(_verdict_of(forecast).rejections, console)
    console.print(Text.assemble("Verdict: ", verdict_text(forecast)))


def show_assumption(lost_clusters: str, forecast: Row, console: Console) -> None:
    """Print the hosts that gtm cannot check, and the condition on which services leave lost clusters."""
    if unchecked := forecast.get("unchecked_hosts"):
        console.print(
            make_grid(*((Text("not checked", style="yellow"), each) for each in unchecked[:MAX_ROWS]))
        )
        _print_truncation_note(unchecked, "unchecked hosts", console)
    if (assumption := forecast.get("assumption")) and _verdict_of(forecast).result != ForecastResult.UNKNOWN:
        has_gaps = any(forecast.get(kind) for kind in ("undetected", "outcomes", "bound", "recoveries"))
        subject = "the other services" if has_gaps else "DNS"
        console.print(f"Would {subject} leave {lost_clusters}? yes, {assumption}")


def show_drain_advice(override_response: Row, console: Console) -> None:
    """Print the services that a drain leaves, and whether other clusters can carry the forecast demand."""
    if bound := override_response.get("bound_services"):
        show_problems([("warning", f"bound to the cluster, so they stay there: {', '.join(bound)}")], console)
    advice = override_response.get("demand")
    if not advice or not advice["services"]:
        return
    show_problems([("warning", warning) for warning in advice["warnings"]], console)
    if not advice["warnings"]:
        console.print("the demand that is forecast for this drain fits into the other clusters")
    if advice["skipped"]:
        console.print(
            f"{advice['skipped']} of {advice['skipped'] + advice['services']} services were not forecast"
        )


def show_dry_run(response: Row, output: Output, notes: Sequence[str] = ()) -> None:
    """Print the dry run of an override change. Exit with 3 if a safety check would reject it."""

    def print_table(console: Console) -> None:
        show_whole_forecast(response["forecast"], console)
        show_drain_advice(response, console)
        if "verdict" not in response["forecast"]:
            show_failed_checks(response["refused"], console)
        for line in (*notes, "nothing was changed"):
            console.print(line)

    show(response, output, print_table)
    if response["refused"]:
        raise typer.Exit(EXIT_REFUSED)


def show_failed_checks(failed_checks: Sequence[str], console: Console) -> None:
    """Print the safety checks that a dry run failed."""
    if failed_checks:
        console.print(make_grid(*((Text("rejected", style="red"), reason) for reason in failed_checks)))
