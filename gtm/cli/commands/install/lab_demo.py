# SPDX-License-Identifier: Apache-2.0
"""Runs `gtm lab demo` and prints its results. The other lab commands start without these imports."""

import asyncio
import importlib.metadata
import os
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
from rich.console import Console
from rich.padding import Padding
from rich.text import Text

from gtm import __version__
from gtm.api.decoding import decode
from gtm.cli.output import EXIT_FAILED, EXIT_USAGE, Output, fail, is_writable_file, make_table, show
from gtm.cli.render.explanation import print_explanation
from gtm.drill.report.recovery import RECOVERY_HEADERS, recovery_rows
from gtm.lab.binaries import envoy_path
from gtm.lab.demo import report
from gtm.lab.demo.observer import Observer
from gtm.lab.demo.playback import run_step_to_result
from gtm.lab.demo.results import DemoResult, StepResult
from gtm.lab.demo.runner import DemoRunner
from gtm.lab.demo.steps import CHAPTERS, TOUR, TOUR_SLACK, DemoStep
from gtm.lab.lab import Lab, LabStartError
from gtm.lab.long_link import check_round_trip
from gtm.lab.setup.manifests import WEB
from gtm.lab.topology import HEARTBEAT_S, LEASE_S, PROBE_INTERVAL_S, RAMP_EVERY_S, RAMP_STEP, timeout_factor
from gtm.model.explanation_line import ExplanationLine
from gtm.runtime.telemetry.log import configure_logging
from gtm.runtime.waiting import cancel_and_wait

_INDENT = 10
_CHART_WIDTHS = (40, 100)


async def run_demo(
    json_file: Path | None,
    chapter_names: list[str] | None,
    *,
    is_short_tour: bool = False,
    html_file: Path | None = None,
    round_trip_s: float = 0.0,
) -> None:
    """Play the chosen chapters in a new lab. Exits with 1 if a step fails."""
    chapters = _select_chapters(TOUR if is_short_tour else CHAPTERS, chapter_names)
    for flag, path in (("--json", json_file), ("--html", html_file)):
        if path and not is_writable_file(path):
            fail(EXIT_USAGE, f"{flag} {path}: is not writable")
    configure_logging("error")
    check_round_trip(round_trip_s)
    _print(partial(_print_introduction, round_trip_s))
    on_progress = partial(_print_progress, time.monotonic())
    lab = Lab(Path(tempfile.gettempdir()) / f"gtm-demo-{os.getpid()}", on_progress)
    lab.round_trip_s = round_trip_s
    try:
        async with lab:
            steps, timeline = await _play_all(
                lab, chapters, on_progress, TOUR_SLACK if is_short_tour else 1.0
            )
            passed = all(step.ok for step in steps)
            logs = None if passed else await lab.keep_logs()
            on_progress("stopping the lab")
    except LabStartError:
        if lab.explanation:
            _print(partial(_print_last_explanation, lab))
        raise
    result = DemoResult(ok=passed, steps=steps, versions=await _versions())
    print_summary(result, timeline)
    if json_file:
        _write_file("Results", json_file, msgspec.json.format(msgspec.json.encode(result), indent=2) + b"\n")
    if html_file:
        _write_file("Report", html_file, report.html_report(result, timeline).encode())
    if not passed:
        failed = ", ".join(step.name for step in steps if not step.ok)
        fail(EXIT_FAILED, f"the demo failed at {failed}; the lab's logs are kept in {logs}")


def _print(draw: Callable[[Console], None]) -> None:
    """Print as every command does: wrapped on a terminal, and in whole, unpadded lines in a pipe."""
    show(None, Output.TABLE, draw)


def _print_progress(started_at: float, text: str) -> None:
    clock = f"{time.monotonic() - started_at:6.1f} s  "
    _print(lambda console: console.print(Text.assemble((clock, "dim"), text)))


def _write_file(printed_label: str, path: Path, content: bytes) -> None:
    path.write_bytes(content)
    _print(lambda console: console.print(f"{printed_label}: {path.absolute()}", soft_wrap=True))


def _select_chapters(chapters: tuple[DemoStep, ...], chapter_names: list[str] | None) -> tuple[DemoStep, ...]:
    known = [chapter.name for chapter in chapters]
    unknown = [name for name in chapter_names or () if name not in known]
    if unknown:
        fail(EXIT_USAGE, f"--only: there is no chapter {', '.join(unknown)} (known: {', '.join(known)})")
    return tuple(chapter for chapter in chapters if not chapter_names or chapter.name in chapter_names)


def _print_introduction(round_trip_s: float, console: Console) -> None:
    console.print(
        Text.assemble(
            ("gtm lab demo", "bold"), ": failover between the clusters eu, us and ap, with real processes."
        )
    )
    console.print(
        f"Timings are shorter than the defaults: lease {LEASE_S} s, heartbeat {HEARTBEAT_S} s, "
        f"probe {PROBE_INTERVAL_S * timeout_factor(round_trip_s):.2g} s, "
        f"ramp {RAMP_STEP:.0%} every {RAMP_EVERY_S:g} s."
    )
    if round_trip_s:
        console.print(f"The round trip between the clusters is {round_trip_s * 1000:g} ms.")
    console.print("Load: 100 requests/s through the gateways, 50 DNS queries/s.")
    console.print()


async def _play_all(
    lab: Lab, chapters: tuple[DemoStep, ...], on_progress: Callable[[str], None], time_limit_factor: float
) -> tuple[list[StepResult], report.DemoRequestTimeline]:
    _print(lambda console: console.print())
    _print(lambda console: console.print(f"Dashboard: {lab.dashboard_link}", soft_wrap=True))
    observer = Observer(lab.paths, lab.topology)
    observer_task = asyncio.create_task(observer.run())
    runner = DemoRunner(lab, observer.observations, on_progress, failover_time_limit_factor=time_limit_factor)
    steps = []
    step_start_times = []
    try:
        for number, chapter in enumerate(chapters, start=1):
            _print(partial(_print_heading, f"Step {number} of {len(chapters)}: {chapter.name}"))
            step_start_times.append(time.monotonic())
            step = await run_step_to_result(runner, chapter, observer_task)
            steps.append(step)
            print_step(step)
            if not step.ok:
                _print(partial(_print_last_explanation, lab))
            if step.stuck:
                break  # the lab is not in the state that the next chapter needs
    finally:
        await cancel_and_wait(observer_task)
    clusters = [cluster.name for cluster in lab.topology.clusters]
    return steps, report.DemoRequestTimeline(
        clusters=clusters,
        requests=observer.observations.requests,
        step_start_times=step_start_times,
        ended_at=time.monotonic(),
    )


def _print_heading(text: str, console: Console) -> None:
    console.print()
    console.print(Text(text, style="bold"))


def _print_last_explanation(lab: Lab, console: Console) -> None:
    _print_heading(f"The last `gtm explain {WEB}`", console)
    if lab.explanation:
        print_explanation(decode(list[ExplanationLine], lab.explanation), console)
    else:
        console.print("No manager responded.")


def print_step(step: StepResult) -> None:
    """Print a step's verdict, counts, times, notes and failed checks."""
    _print(partial(_draw_step, step))


def _draw_step(step: StepResult, console: Console) -> None:
    def print_line(text: str, style: str = "") -> None:
        console.print(Padding(Text.assemble((text, style)), (0, 0, 0, _INDENT), expand=False))

    print_line("ok" if step.ok else "FAILED", "green" if step.ok else "bold red")
    queries = f"{step.dns_queries} DNS queries, {step.dns_failed} failed"
    print_line(f"{step.requests} requests, {step.failed} failed; {queries}")
    times = [
        f"{name} {elapsed_ms:.0f} ms"
        for name, elapsed_ms in (
            ("detected", step.detect_ms),
            ("decided", step.decide_ms),
            ("DNS changed", step.dns_ms),
            ("first request elsewhere", step.xds_ms),
        )
        if elapsed_ms is not None
    ]
    if times:
        print_line("after the fault: " + ", ".join(times))
    for note in step.notes:
        print_line(note, "dim")
    for failure in step.faults:
        print_line(failure, "red")


def print_summary(result: DemoResult, request_timeline: report.DemoRequestTimeline) -> None:
    """Print the table of steps, the chart of traffic by cluster and the recovery's report."""

    def draw(console: Console) -> None:
        table = make_table(*report.TABLE_HEADERS)
        for row in report.table_rows(result):
            table.add_row(*row)
        console.print()
        console.print(table)
        for line in (*report.TABLE_LEGEND, ""):
            console.print(line)
        narrowest, widest = _CHART_WIDTHS
        blocks = report.ASCII_BLOCKS if console.options.ascii_only else report.BLOCKS
        for line in report.text_chart(request_timeline, max(narrowest, min(widest, console.width)), blocks):
            console.print(line, soft_wrap=True)
        console.print()
        if rows := recovery_rows(step.recovery for step in result.steps if step.recovery):
            table = make_table(*RECOVERY_HEADERS)
            for cells in rows:
                table.add_row(*cells)
            console.print(table)
            console.print()

    _print(draw)


async def _versions() -> dict[str, str]:
    packages = ("grpcio", "xds-protos", "cslab-etcd3", "dnslib")
    versions = {"gtm-manager": __version__} | {name: importlib.metadata.version(name) for name in packages}
    for name, argv in (("etcd", ["etcd", "--version"]), ("envoy", [envoy_path(), "--version"])):
        process = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.PIPE)
        stdout, _ = await process.communicate()
        first_line = next((text for text in stdout.decode().splitlines() if text.strip()), "").strip()
        # Envoy's output starts with its own path, which the results should not reveal.
        versions[name] = first_line.partition("version:")[2].strip() or first_line
    return versions
