# SPDX-License-Identifier: Apache-2.0
"""`gtm drill status|history|report|compare|schedule`: show running, past and scheduled drills."""

import datetime as dt
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated
from urllib.parse import quote

import msgspec
import typer
from rich.console import Console
from rich.text import Text

from gtm.api.client import ApiClient
from gtm.cli.output import EXIT_FAILED, ApiAccess, Output, OutputOption, api_command, emit, make_table, show
from gtm.cli.watch import Row
from gtm.drill.report import compare as report_compare
from gtm.drill.report.html import page
from gtm.drill.report.markdown_junit import junit, markdown
from gtm.drill.report.result import Report
from gtm.model.errors import ConfigError

if TYPE_CHECKING:
    from gtm.model.document.drill_plan import DrillPlan, SchedulePart

DrillArgument = Annotated[str, typer.Argument(metavar="DRILL", help="A drill ID, or `latest`.")]
WRITERS = {
    ".json": lambda report: msgspec.json.format(msgspec.json.encode(report), indent=2).decode() + "\n",
    ".md": markdown,
    ".xml": junit,
    ".html": page,
}


def write_report(report: Report, path: Path) -> None:
    """Write a report in the format that the file's extension selects."""
    path.write_text(WRITERS[path.suffix](report), encoding="utf-8")


@api_command
async def status(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """Show the running drill, if there is one.

    Example: gtm drill status
    """
    async with access.connect() as client:
        overview = await client.get("drills")
        running = await client.get(f"drills/{overview['running']}") if overview["running"] else None

    def table(console: Console) -> None:
        if overview["stopped"]:
            console.print(overview["stopped"])
        if running is None:
            console.print("no drill is running")
            return
        state = running["state"]
        console.print(f"{state['id']} by {state['owner']}: {state['title']} (phase {state['phase']})")
        for event in state["events"]:
            console.print(f"{event['at_s']:6.1f} s  {event['what']}")

    show({"stopped": overview["stopped"], "running": running and running["state"]}, output, table)


@api_command
async def history(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """List drills, newest first, with the time that traffic took to fail over and to return.

    Exits with 1 if a report was altered or is missing.

    Example: gtm drill history
    """
    async with access.connect() as client:
        value = await client.get("drills")

    def table(console: Console) -> None:
        rows = make_table("drill", "title", "owner", "outcome", "moved", "restored")
        for row in value["drills"]:
            times = ("-" if row[key] is None else f"{row[key]:.1f} s" for key in ("moved_s", "restored_s"))
            rows.add_row(row["id"], row["title"], row["owner"], row["outcome"], *times)
        console.print(rows if value["drills"] else "no drill has run yet")
        for fault in value["faults"]:
            console.print(f"! {fault}")

    show(value, output, table)
    if value["faults"]:
        raise typer.Exit(EXIT_FAILED)


@api_command
async def schedule(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """List the scheduled DrillPlans with their next run and last outcome.

    Set a schedule in the DrillPlan resource with `gtm apply`.

    Example: gtm drill schedule
    """
    from gtm.model.document import DrillPlan

    async with access.connect() as client:
        drills = (await client.get("drills"))["drills"]
        plans = map(DrillPlan.model_validate, await client.get("documents", kind="DrillPlan"))
    rows = [_scheduled(plan, plan.spec.schedule, drills) for plan in plans if plan.spec.schedule]

    def table(console: Console) -> None:
        found = make_table("plan", "title", "next", "last")
        for row in rows:
            last = f"{row['last']}, {row['last_day']}" if row["last"] else "-"
            found.add_row(row["plan"], row["title"], row["next"] or "never", last)
        console.print(found if rows else "no DrillPlan has a schedule")

    show(rows, output, table)


def _scheduled(plan: "DrillPlan", schedule: "SchedulePart", drills: Sequence[Row]) -> Row:
    """Return a plan's next run and last outcome. `drills` must be sorted newest first."""
    from gtm.drill.schedule import next_run

    last = next((row for row in drills if row["plan"] == plan.metadata.name), None)
    tried = dt.datetime.fromtimestamp(last["wall_time_s"], dt.UTC).date() if last else None
    # A rejected drill is retried on the same day.
    due = next_run(schedule, dt.datetime.now(dt.UTC), tried if last and last["phase"] else None)
    return {
        "plan": plan.metadata.name,
        "title": plan.spec.title,
        "next": due.strftime("%Y-%m-%d %H:%M UTC") if due else "",
        "last": last["outcome"] if last else "",
        "last_day": tried.isoformat() if tried else "",
    }


@api_command
async def report(
    access: ApiAccess,
    drill: DrillArgument = "latest",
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
        found = await _fetch(client, drill)
    if file is not None:
        write_report(found, file)
    elif output is Output.TABLE:
        emit(markdown(found))
    else:
        show(found, output, lambda _console: None)


@api_command
async def compare(
    access: ApiAccess, before: DrillArgument, after: DrillArgument, output: OutputOption = Output.TABLE
) -> None:
    """Compare two drills. Exits with 1 if the second has a regression.

    A regression is a duration that grew by both 25 % and one second, more failed requests, a check that
    stopped passing, or a measurement that is missing from the second drill.

    Example: gtm drill compare drill-20261201-100000-1a2b latest
    """
    async with access.connect() as client:
        found = report_compare.compare(await _fetch(client, before), await _fetch(client, after))
    worse = [f"{each.what}: {each.after}, was {each.before}" for each in found if each.worse]

    def table(console: Console) -> None:
        rows = make_table("", "before", "after", "")
        for each in found:
            rows.add_row(each.what, each.before, each.after, Text("worse" if each.worse else "", style="red"))
        console.print(rows)
        console.print(f"{len(worse)} worse" if worse else "no regressions")

    show({"regressions": worse, "compared": found}, output, table)
    if worse:
        raise typer.Exit(EXIT_FAILED)


async def _fetch(client: ApiClient, drill: str) -> Report:
    """Fetch a drill's report. Raises ConfigError if it has none."""
    if drill == "latest":
        rows: list[Row] = (await client.get("drills"))["drills"]
        over = [row["id"] for row in rows if row["phase"] == "over"]
        if not over:
            raise ConfigError(["latest: no drill has finished yet; see `gtm drill history`"])
        drill = over[0]
    found = await client.get(f"drills/{quote(drill, safe='')}")
    value, state = found["report"], found["state"]
    if value is None and not state["phase"]:
        raise ConfigError([f"{drill}: never began: {state['events'][0]['what']}"])
    if value is None:
        raise ConfigError([f"{drill}: has no report; see `gtm drill history`"])
    return msgspec.convert(value, type=Report)
