# SPDX-License-Identifier: Apache-2.0
"""`gtm drill status|history|report|compare|schedule`: show running, past and scheduled drills."""

import datetime as dt
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated
from urllib.parse import quote

import msgspec
import typer
from rich.console import Console
from rich.text import Text

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
from gtm.api.schemas.responses import DrillRow, Drills
from gtm.cli.output import EXIT_FAILED, ApiAccess, Output, OutputOption, api_command, emit, make_table, show
from gtm.drill.report import compare as report_compare
from gtm.drill.report.html import page
from gtm.drill.report.markdown_junit import junit, markdown
from gtm.drill.report.redaction import with_redacted_scenario
from gtm.drill.report.result import Outcome, Report
from gtm.drill.report.summary import UNKNOWN, caveats, opening_sentences, verdict_line, verdict_note
from gtm.model.errors import ConfigError
lazy from gtm.api.schemas.drills import DrillWhole
lazy from gtm.drill.schedule import next_run
lazy from gtm.model.document.drill_plan import DrillPlan, SchedulePart

DrillIdArgument = Annotated[str, typer.Argument(metavar="DRILL", help="A drill ID, or `latest`.")]
WRITERS = {
    ".json": lambda report: msgspec.json.format(msgspec.json.encode(report), indent=2).decode() + "\n",
    ".md": markdown,
    ".xml": junit,
    ".html": page,
}


def write_report(report: Report, path: Path) -> None:
    """Write a report in the format that the file's extension selects."""
    path.write_text(WRITERS[path.suffix](report), encoding="utf-8")


def print_conclusion(console: Console, report: Report) -> None:
    """Print the result of a drill that has just ended."""
    pass_style = "yellow" if verdict_note(report) else "green"
    console.print()
    console.print(Text(verdict_line(report), pass_style if report.outcome is Outcome.PASSED else "bold red"))
    for sentence in opening_sentences(report):
        console.print(sentence)
    for expectation in report.expectations:
        mark = Text("ok  " if expectation.holds else "NOT ", style="green" if expectation.holds else "red")
        console.print(mark, f"{expectation.what}: {expectation.measured} (expected {expectation.wanted})")
    for heading, items in caveats(report).items():
        console.print(f"{heading}:")
        for item in items:
            console.print(f"  - {item}")
    console.print(f"gtm drill report {report.id}")


@api_command
async def status(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """Show the running drill, if there is one.

    Example: gtm drill status
    """
    async with access.connect() as client:
        overview = decode(Drills, await client.get("drills"))
        response = await client.get(f"drills/{overview.running}") if overview.running else None

    def print_table(console: Console) -> None:
        if overview.stopped:
            console.print(overview.stopped)
        if response is None:
            console.print("no drill is running")
            return
        state = decode(DrillWhole, response).state
        console.print(f"{state.id} by {state.owner}: {state.title} (phase {state.phase})")
        for event in state.events:
            console.print(f"{event.at_s:6.1f} s  {event.what}")

    running = response and with_redacted_scenario(response["state"])
    show({"stopped": overview.stopped, "running": running}, output, print_table)


@api_command
async def history(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """List drills, newest first, with the time that traffic took to fail over and to return.

    Exits with 1 if a report was altered or is missing.

    Example: gtm drill history
    """
    async with access.connect() as client:
        response = await client.get("drills")
    overview = decode(Drills, response)

    def print_table(console: Console) -> None:
        table = make_table("drill", "title", "owner", "outcome", "moved", "restored")
        for row in overview.drills:
            missing = "-" if row.outcome in {"running", Outcome.REFUSED} else UNKNOWN
            times = (
                missing if time_s is None else f"{time_s:.1f} s" for time_s in (row.moved_s, row.restored_s)
            )
            table.add_row(row.id, row.title, row.owner, row.outcome, *times)
        console.print(table if overview.drills else "no drill has run yet")
        for error in overview.faults:
            console.print(f"! {error}")

    show(response, output, print_table)
    if overview.faults:
        raise typer.Exit(EXIT_FAILED)


@api_command
async def schedule(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """List the scheduled DrillPlans with their next run and last outcome.

    Set a schedule in the DrillPlan resource with `gtm apply`.

    Example: gtm drill schedule
    """
    async with access.connect() as client:
        drills = decode(Drills, await client.get("drills")).drills
        plans = map(DrillPlan.model_validate, await client.get("documents", kind="DrillPlan"))
    rows = [_schedule_row(plan, plan.spec.schedule, drills) for plan in plans if plan.spec.schedule]

    def print_table(console: Console) -> None:
        table = make_table("plan", "title", "next", "last")
        for row in rows:
            last = f"{row['last']}, {row['last_day']}" if row["last"] else "-"
            table.add_row(row["plan"], row["title"], row["next"] or "never", last)
        console.print(table if rows else "no DrillPlan has a schedule")

    show(rows, output, print_table)


def _schedule_row(plan: DrillPlan, schedule: SchedulePart, drills: Sequence[DrillRow]) -> dict[str, str]:
    """Return a plan's next run and last outcome. `drills` must be sorted newest first."""
    last_drill = next((row for row in drills if row.plan == plan.metadata.name), None)
    last_day = dt.datetime.fromtimestamp(last_drill.wall_time_s, dt.UTC).date() if last_drill else None
    # A rejected drill is retried on the same day.
    due = next_run(schedule, dt.datetime.now(dt.UTC), last_day if last_drill and last_drill.phase else None)
    return {
        "plan": plan.metadata.name,
        "title": plan.spec.title,
        "next": due.strftime("%Y-%m-%d %H:%M UTC") if due else "",
        "last": last_drill.outcome if last_drill else "",
        "last_day": last_day.isoformat() if last_day else "",
    }


@api_command
async def report(
    access: ApiAccess,
    drill: DrillIdArgument = "latest",
    file: Annotated[
        Path | None,
        typer.Option(
            "--file",
            "-f",
            metavar="FILE",
            help="Write the report to a .json, .md, .xml (JUnit) or .html file.",
        ),
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Show a drill's report. The default format is Markdown.

    Examples: gtm drill report; gtm drill report latest --file drill.html
    """
    if file is not None and file.suffix not in WRITERS:
        raise ConfigError([f"--file {file}: the extension must be one of {', '.join(WRITERS)}"])
    async with access.connect() as client:
        drill_report = await _fetch_report(client, drill)
    if file is not None:
        write_report(drill_report, file)
    elif output is Output.TABLE:
        emit(markdown(drill_report))
    else:
        show(drill_report, output, lambda _console: None)


@api_command
async def compare(
    access: ApiAccess, before: DrillIdArgument, after: DrillIdArgument, output: OutputOption = Output.TABLE
) -> None:
    """Compare two drills. Exits with 1 if the second has a regression.

    A regression is a duration that grew by both 25 % and one second, more failed requests, a check that
    stopped passing, or a measurement that is missing from the second drill.

    Example: gtm drill compare drill-20261201-100000-1a2b latest
    """
    async with access.connect() as client:
        comparisons = report_compare.compare(
            await _fetch_report(client, before), await _fetch_report(client, after)
        )
    regressions = [
        f"{comparison.what}: {comparison.after}, was {comparison.before}"
        for comparison in comparisons
        if comparison.worse
    ]

    def print_table(console: Console) -> None:
        table = make_table("", "before", "after", "")
        for comparison in comparisons:
            table.add_row(
                comparison.what,
                comparison.before,
                comparison.after,
                Text("worse" if comparison.worse else "", style="red"),
            )
        console.print(table)
        console.print(f"{len(regressions)} worse" if regressions else "no regressions")

    show({"regressions": regressions, "compared": comparisons}, output, print_table)
    if regressions:
        raise typer.Exit(EXIT_FAILED)


async def _fetch_report(client: ApiClient, drill_id: str) -> Report:
    """Fetch a drill's report. Raises ConfigError if it has none."""
    if drill_id == "latest":
        rows = decode(Drills, await client.get("drills")).drills
        finished = [row.id for row in rows if row.phase == "over"]
        if not finished:
            raise ConfigError(["latest: no drill has finished yet; see `gtm drill history`"])
        drill_id = finished[0]
    drill = decode(DrillWhole, await client.get(f"drills/{quote(drill_id, safe='')}"))
    report_json, state = drill.report, drill.state
    if report_json is None and not state.phase:
        raise ConfigError([f"{drill_id}: never began: {state.events[0].what}"])
    if report_json is None and state.phase == "over" and state.events:
        # Only a peer ends a drill without a report. Its one event names the node that ran the drill.
        raise ConfigError([f"{drill_id}: has no report here: {state.events[0].what}"])
    if report_json is None:
        raise ConfigError([f"{drill_id}: has no report; see `gtm drill history`"])
    # A report that an earlier release stored may still have secrets.
    return msgspec.convert(with_redacted_scenario(report_json), type=Report)
