# SPDX-License-Identifier: Apache-2.0
"""Runs `gtm lab demo` and prints its results. The other lab commands start without these imports."""

import asyncio
import importlib.metadata
import os
import tempfile
import time
from pathlib import Path

import msgspec
import typer
from rich.console import Console
from rich.padding import Padding
from rich.text import Text

from gtm.cli.output import (
    EXIT_FAILED,
    fail,
    make_table,
    may_write,
)
from gtm.lab.binaries import envoy_path
from gtm.lab.demo.observer import Observer
from gtm.lab.demo.results import DemoResult, StepResult
from gtm.lab.demo.runner import Stage, StepFailed
from gtm.lab.demo.steps import CHAPTERS, DemoStep, play
from gtm.lab.lab import Lab
from gtm.lab.topology import HEARTBEAT_S, LEASE_S, PROBE_INTERVAL_S, RAMP_EVERY_S, RAMP_STEP
from gtm.telemetry.log import configure_logging
from gtm.waiting import cancel_and_wait


async def run_demo(json_file: Path | None, only: list[str] | None) -> None:
    """Play the chosen chapters in a new lab. Exits with 1 if a step fails."""
    console = Console(highlight=False)
    chapters = _chosen(only)
    if json_file and not may_write(json_file):
        fail(2, f"--json {json_file}: is not writable")
    configure_logging("error")
    _introduce(console)
    folder = Path(tempfile.gettempdir()) / f"gtm-demo-{os.getpid()}"
    result = await _play_all(console, folder, chapters)
    _conclude(console, result)
    if json_file:
        await asyncio.to_thread(
            json_file.write_bytes, msgspec.json.format(msgspec.json.encode(result), indent=2) + b"\n"
        )
        console.print(f"written: {json_file}")
    if not result.ok:
        raise typer.Exit(EXIT_FAILED)


def _chosen(only: list[str] | None) -> tuple[DemoStep, ...]:
    known = {chapter.name: chapter for chapter in CHAPTERS}
    unknown = [name for name in only or () if name not in known]
    if unknown:
        fail(2, f"--only: there is no chapter {', '.join(unknown)} (known: {', '.join(known)})")
    return tuple(chapter for chapter in CHAPTERS if not only or chapter.name in only)


def _introduce(console: Console) -> None:
    console.print("[bold]gtm lab demo[/bold]: failover between three clusters, with real processes.")
    console.print(
        f"Timings are shorter than the defaults: lease {LEASE_S} s, heartbeat {HEARTBEAT_S} s, "
        f"probe {PROBE_INTERVAL_S:g} s, ramp {RAMP_STEP:.0%} every {RAMP_EVERY_S:g} s."
    )
    console.print("Load: 100 requests/s through the gateways, 50 DNS queries/s.\n")


async def _play_all(console: Console, folder: Path, chapters: tuple[DemoStep, ...]) -> DemoResult:
    began = time.monotonic()

    def say(text: str) -> None:
        console.print(f"[dim]{time.monotonic() - began:6.1f} s[/dim]  {text}")

    steps: list[StepResult] = []
    async with Lab(folder, say) as lab:
        observer = Observer(lab.folder, lab.topology)
        watching = asyncio.create_task(observer.run())
        stage = Stage(lab, observer.seen, say)
        try:
            for chapter in chapters:
                step = await _play_one(stage, chapter, watching)
                steps.append(step)
                _tell(console, step)
                if step.stuck:
                    break  # the lab is not in the state that the next chapter needs
            versions = await _versions()
        finally:
            await cancel_and_wait(watching)
            say("stopping all processes and removing their files")
    complete = len(steps) == len(chapters)
    return DemoResult(ok=complete and all(step.ok for step in steps), steps=steps, versions=versions)


async def _play_one(stage: Stage, chapter: DemoStep, watching: asyncio.Task[None]) -> StepResult:
    playing = asyncio.create_task(play(stage, chapter))
    try:
        await asyncio.wait({playing, watching}, return_when=asyncio.FIRST_COMPLETED)
        if watching.done():
            watching.result()
        return await playing
    except StepFailed as error:
        return StepResult(name=chapter.name, ok=False, stuck=True, faults=[str(error)])
    finally:
        # After Ctrl-C, the step must clean up while the lab still runs.
        await cancel_and_wait(playing)


def _tell(console: Console, step: StepResult) -> None:
    def line(text: str, style: str = "") -> None:
        console.print(Padding(Text(text, style=style), (0, 0, 0, 10)))

    line("ok" if step.ok else "FAILED", "green" if step.ok else "bold red")
    line(f"{step.requests} requests, {step.failed} failed")
    line(f"{step.dns_queries} DNS queries, {step.dns_failed} failed")
    times = [
        f"{name} {value:.0f} ms"
        for name, value in (
            ("detected", step.detect_ms),
            ("decided", step.decide_ms),
            ("DNS changed", step.dns_ms),
            ("first request elsewhere", step.xds_ms),
        )
        if value is not None
    ]
    if times:
        line("after the fault: " + ", ".join(times))
    for note in step.notes:
        line(note, "dim")
    for fault in step.faults:
        line(fault, "red")


def _conclude(console: Console, result: DemoResult) -> None:
    table = make_table("step", "detect", "decide", "DNS", "xDS", "requests", "failed", "hop", "ok")
    for step in result.steps:
        times_ms = (step.detect_ms, step.decide_ms, step.dns_ms, step.xds_ms)
        table.add_row(
            step.name,
            *("-" if value is None else f"{value:.0f}" for value in times_ms),
            str(step.requests),
            str(step.failed),
            str(step.first_hop_failed),
            "yes" if step.ok else "NO",
        )
    console.print()
    console.print(table)
    console.print("Times in ms after the fault; xDS: first request served elsewhere.")
    console.print("hop: requests whose own first hop was the process being killed.")


async def _versions() -> dict[str, str]:
    packages = ("gtm-manager", "grpcio", "xds-protos", "cslab-etcd3", "dnslib")
    versions = {name: importlib.metadata.version(name) for name in packages}
    for name, line in (("etcd", ["etcd", "--version"]), ("envoy", [envoy_path(), "--version"])):
        process = await asyncio.create_subprocess_exec(*line, stdout=asyncio.subprocess.PIPE)
        out, _ = await process.communicate()
        said = next((text for text in out.decode().splitlines() if text.strip()), "").strip()
        # Envoy's output starts with its own path, which the results should not reveal.
        versions[name] = said.partition("version:")[2].strip() or said
    return versions
