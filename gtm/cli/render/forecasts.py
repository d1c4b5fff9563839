# SPDX-License-Identifier: Apache-2.0
"""Prints a manager's forecast in 80 columns: traffic shifts, load, problems and failed safety checks."""

from collections.abc import Sequence

from msgspec.structs import replace
from rich.console import Console
from rich.text import Text

from gtm.api.schemas.forecasts import Foreseen
from gtm.api.schemas.responses import OverrideSet
from gtm.cli.output import make_grid, make_table
from gtm.cli.render.areas import group_areas, name_sources
from gtm.forecast.results import DrainAdvice
from gtm.model.forecast_verdict import ForecastResult, ForecastVerdict
from gtm.model.impact import Impact, describe_impact
from gtm.model.outlook import Comparison, Loss, Outlook
from gtm.model.route_outcome import stored_outcomes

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


def _verdict_of(forecast: Outlook | Loss) -> ForecastVerdict:
    return forecast.verdict or _NO_VERDICT


def verdict_text(forecast: Outlook | Loss) -> Text:
    verdict = _verdict_of(forecast)
    return Text(verdict.summary, style=_STYLES[verdict.result])


def is_survivable(loss: Outlook | Loss) -> bool:
    return _verdict_of(loss).result not in (ForecastResult.FAILING, ForecastResult.UNKNOWN)


def show_impact(impact: Impact, console: Console) -> None:
    """Print how much traffic moves, how far, at what cost, and which clients react late."""
    console.print(make_grid(*describe_impact(impact)))


def show_loads(forecast: Comparison, console: Console, lost_clusters: Sequence[str] = ()) -> None:
    """Print the remaining clusters' requests per second, if demand and capacity are known."""
    totals = [total for total in forecast.totals if total.cluster not in lost_clusters]
    if totals:
        table = make_table("cluster", "load before", "after", "limit")
        for total in totals:
            table.add_row(
                total.cluster, *(f"{rate:.0f}/s" for rate in (total.before, total.after, total.limit))
            )
        console.print(table)


def show_shares(forecast: Comparison, console: Console) -> None:
    """Print the shares that change. If there are too many, print the largest changes."""
    groups = group_areas(
        forecast.shares,
        lambda share: share.source,
        lambda share: (share.service, share.cluster, share.before, share.after),
    )
    all_shares = shares = [
        replace(group[0], source=name_sources([each.source for each in group])) for group in groups
    ]
    if not shares:
        scope = " between clusters" if isinstance(forecast, Outlook) and forecast.addresses else ""
        console.print(f"the traffic split{scope} does not change")
        return
    if len(shares) > MAX_ROWS:
        shares = sorted(shares, key=lambda share: -abs(share.after - share.before))[:MAX_ROWS]
    table = make_table("service", "source", "cluster", "before", "after")
    for share in shares:
        percents = (f"{share.before} %", f"{share.after} %")
        table.add_row(share.service, share.source, share.cluster, *percents)
    console.print(table)
    _print_truncation_note(all_shares, "shares change", console)


def show_addresses(forecast: Outlook, console: Console) -> None:
    """Print the targets that leave or enter DNS answers."""
    rows = forecast.addresses
    if rows:
        table = make_table("service", "leaves DNS answers", "enters DNS answers")
        for row in rows[:MAX_ROWS]:
            table.add_row(row.service, ", ".join(row.removed) or "-", ", ".join(row.added) or "-")
        console.print(table)
        _print_truncation_note(rows, "services change", console)


def problems_of(forecast: Outlook | Loss) -> list[tuple[str, str]]:
    """Return (kind, description) for each problem that a change causes, most severe first."""
    problems = [("not detected", description) for description in forecast.undetected or ()]
    problems += [("needs recovery", plan.summary) for plan in forecast.recoveries or ()]
    problems += traffic_problems_of(forecast, forecast.impact)
    problems += [("no certificate", description) for description in forecast.missing_certificates or ()]
    problems += [("late certificate", description) for description in forecast.late_certificates or ()]
    return problems + [("bound", description) for description in forecast.bound or ()]


def traffic_problems_of(changes: Comparison | Loss, impact: Impact) -> list[tuple[str, str]]:
    """Return (kind, description) for each route without a target, unserved demand and exceeded limit."""
    problems = [("no target", description) for description in _merge_outcomes(changes)]
    problems += [("no capacity", f"{name}: {lost:.0f}/s") for name, lost in changes.unserved.items()]
    return problems + [("over its limit", description) for description in impact.over_limit]


def _merge_outcomes(forecast: Comparison | Loss) -> list[str]:
    """Return the sentences of a forecast's outcomes, with one for all areas that have the same outcome."""
    outcomes = stored_outcomes(forecast.route_outcomes or (), forecast.outcomes)
    return [
        str(replace(group[0], source=name_sources([each.source for each in group])))
        for group in group_areas(
            outcomes, lambda each: each.source, lambda each: (each.service, each.description)
        )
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


def show_whole_forecast(forecast: Outlook, console: Console, lost_clusters: Sequence[str] = ()) -> None:
    """Print a whole forecast. The load of the clusters in `lost_clusters` is omitted."""
    show_impact(forecast.impact, console)
    show_loads(forecast, console, lost_clusters)
    show_shares(forecast, console)
    show_addresses(forecast, console)
    show_problems(problems_of(forecast), console)
    show_assumption(" and ".join(lost_clusters), forecast, console)
    show_failed_checks(_verdict_of(forecast).rejections, console)
    console.print(Text.assemble("Verdict: ", verdict_text(forecast)))


def show_assumption(lost_clusters: str, forecast: Outlook | Loss, console: Console) -> None:
    """Print the hosts that gtm cannot check, and the condition on which services leave lost clusters."""
    if unchecked := forecast.unchecked_hosts:
        console.print(
            make_grid(*((Text("not checked", style="yellow"), each) for each in unchecked[:MAX_ROWS]))
        )
        _print_truncation_note(unchecked, "unchecked hosts", console)
    if (assumption := forecast.assumption) and _verdict_of(forecast).result != ForecastResult.UNKNOWN:
        has_gaps = any((forecast.undetected, forecast.outcomes, forecast.bound, forecast.recoveries))
        subject = "the other services" if has_gaps else "DNS"
        console.print(f"Would {subject} leave {lost_clusters}? yes, {assumption}")


def show_drain_advice(result: OverrideSet, advice: DrainAdvice | None, console: Console) -> None:
    """Print the services that a drain leaves, and whether other clusters can carry the forecast demand."""
    if bound := result.bound_services:
        show_problems([("warning", f"bound to the cluster, so they stay there: {', '.join(bound)}")], console)
    _show_demand_advice(advice, console)


def _show_demand_advice(advice: DrainAdvice | None, console: Console) -> None:
    """Print the demand forecast of `gtm drain --for`, if there is one."""
    if advice is None or not advice.services:
        return
    show_problems([("warning", warning) for warning in advice.warnings], console)
    if not advice.warnings:
        console.print("the demand that is forecast for this drain fits into the other clusters")
    if advice.skipped:
        console.print(f"{advice.skipped} of {advice.skipped + advice.services} services were not forecast")


def show_dry_run(
    dry_run: Foreseen, advice: DrainAdvice | None, notes: Sequence[str], console: Console
) -> None:
    """Print the dry run of an override change."""
    show_whole_forecast(dry_run.forecast, console)
    _show_demand_advice(advice, console)
    if not dry_run.forecast.verdict:
        show_failed_checks(dry_run.refused, console)
    for line in (*notes, "nothing was changed"):
        console.print(line)


def show_failed_checks(failed_checks: Sequence[str], console: Console) -> None:
    """Print the safety checks that a dry run failed."""
    if failed_checks:
        console.print(make_grid(*((Text("rejected", style="red"), reason) for reason in failed_checks)))
