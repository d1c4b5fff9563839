# SPDX-License-Identifier: Apache-2.0
"""Runs pytest processes in parallel, shows their progress and sums up their results. No test runs twice.

pytest-xdist is not used for two reasons. Each of its workers collects every test, which takes 10 s of CPU,
or 30 s in a fresh clone. It also ignores how a worker exits, and a socket that is still open at the end of a
run shows only in that exit code.
"""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

PROGRESS_INTERVAL_S = 15.0
COVERAGE_FILE = ".coverage"
SLOWEST_FILES = 25


@dataclass(frozen=True)
class Job:
    """One pytest process. A job that runs `alone` starts when the other jobs of its suite have ended."""

    name: str
    arguments: Sequence[str]
    environment: Mapping[str, str] = field(default_factory=dict)
    coverage: bool = False
    niceness: int = 0
    alone: bool = False


@dataclass(frozen=True)
class Suite:
    """Jobs that start in the given order, at most `parallel` at a time."""

    jobs: Sequence[Job]
    parallel: int = 1


class FileTime(NamedTuple):
    name: str
    wall_s: float
    cpu_s: float


class JobRun:
    """A job's process, output and results."""

    def __init__(self, job: Job, directory: Path) -> None:
        directory.mkdir()
        self.job = job
        self.running = False
        self.exit_code: int | None = None
        self.coverage_file = directory / "coverage"
        self._log = directory / "log"
        self._outcomes = directory / "outcomes"
        self._outcomes.touch()
        self._times = directory / "times"

    async def run(self, slots: asyncio.Semaphore, after: Sequence[asyncio.Task[None]]) -> None:
        """Run the job once `after` has ended and a slot is free.

        Cancelling interrupts pytest and waits for its teardown.
        """
        if after:
            await asyncio.wait(after)
        async with slots:
            started = time.monotonic()
            _say(f"{self.job.name}: started")
            with self._log.open("wb") as log:
                process = await asyncio.create_subprocess_exec(
                    *self._command(),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env={**os.environ, **self.job.environment},
                )
            self.running = True
            try:
                await process.wait()
            finally:
                if process.returncode is None:
                    with contextlib.suppress(ProcessLookupError):
                        process.send_signal(signal.SIGINT)
                self.exit_code = await process.wait()
                self.running = False
                self._report(time.monotonic() - started)

    def results(self) -> dict[str, str]:
        """The outcome of each test so far. A non-zero exit without a failed test counts as one failure."""
        results = {test: outcome for test, outcome, _ in self._read_outcomes()}
        if self.exit_code and "failed" not in results.values():
            results[f"{self.job.name}: pytest exited with code {self.exit_code}"] = "failed"
        return results

    def causes(self) -> dict[str, str]:
        """The exception of each failed test, if pytest reported one."""
        return {test: cause for test, _, cause in self._read_outcomes() if cause}

    def _read_outcomes(self) -> list[list[str]]:
        complete_lines = self._outcomes.read_text().split("\n")[:-1]
        return [json.loads(line) for line in complete_lines]

    def file_times(self) -> list[FileTime]:
        """The time that each file took. A pytest process that was killed reports none."""
        if not self._times.exists():
            return []
        return [FileTime(*row) for row in json.loads(self._times.read_text())]

    def _command(self) -> list[str]:
        command = ["nice", "-n", str(self.job.niceness), sys.executable, "-m"]
        if self.job.coverage:
            command += ["coverage", "run", f"--data-file={self.coverage_file}", "-m"]
        command += ["pytest", "-q", "-p", "no:cacheprovider"]
        command += ["-p", "tests.runner.outcomes", f"--outcomes={self._outcomes}"]
        command += ["-p", "tests.runner.times", f"--times={self._times}"]
        return [*command, *self.job.arguments]

    def _report(self, took_s: float) -> None:
        lines = self._log.read_text(errors="replace").splitlines()
        for line in lines:
            if self.exit_code or line.startswith("SKIPPED"):
                _say(line)
        cpu_s = sum(file.cpu_s for file in self.file_times())
        _say(f"{self.job.name}: finished in {_minutes(took_s)}, CPU {_minutes(cpu_s)} ({_summary([self])})")


def run_suites(suites: Sequence[Suite]) -> int:
    """Run the suites side by side. Return 0 only if every pytest process exited with 0."""
    with tempfile.TemporaryDirectory(prefix="gtm-tests-") as directory:
        runs: list[JobRun] = []
        slots: list[asyncio.Semaphore] = []
        for suite in suites:
            slots += [asyncio.Semaphore(suite.parallel)] * len(suite.jobs)
            for job in sorted(suite.jobs, key=lambda job: job.alone):
                runs.append(JobRun(job, Path(directory, str(len(runs)))))
        asyncio.run(_run_all(runs, slots))
        _report_slowest_files(runs)
        passed = all(run.exit_code == 0 and "failed" not in run.results().values() for run in runs)
        if passed:
            _report_coverage([run for run in runs if run.job.coverage])
        for run in runs:
            if run.exit_code is None:
                _say(f"NOT RUN {run.job.name}")
            causes = run.causes()
            for test, outcome in run.results().items():
                if outcome == "failed":
                    _say(f"FAILED {test} - {causes[test]}" if test in causes else f"FAILED {test}")
        _say(_summary(runs))
    return 0 if passed else 1


async def _run_all(runs: Sequence[JobRun], slots: Sequence[asyncio.Semaphore]) -> None:
    tasks: list[asyncio.Task[None]] = []
    for run, suite_slots in zip(runs, slots, strict=True):
        earlier = [task for task, other in zip(tasks, slots, strict=False) if other is suite_slots]
        tasks.append(asyncio.create_task(run.run(suite_slots, after=earlier if run.job.alone else [])))

    def interrupt() -> None:
        for task in tasks:
            if not task.cancelling():
                task.cancel()

    # A handler also resets an inherited "ignore SIGINT" for the child processes, which some tests interrupt.
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, interrupt)
    started = time.monotonic()
    while (await asyncio.wait(tasks, timeout=PROGRESS_INTERVAL_S))[1]:
        counts = _count(runs)
        running = ", ".join(run.job.name for run in runs if run.running)
        elapsed = _minutes(time.monotonic() - started)
        _say(f"[{elapsed}] tests done: {counts.total()}, failures: {counts['failed']}, running: {running}")
    for task in tasks:
        if not task.cancelled():
            task.result()


def _report_slowest_files(runs: Sequence[JobRun]) -> None:
    files = [(file, run.job.name) for run in runs for file in run.file_times()]
    files.sort(key=lambda row: row[0].wall_s, reverse=True)
    _say("  wall s   CPU s  slowest files")
    for file, job in files[:SLOWEST_FILES]:
        _say(f"{file.wall_s:8.1f}{file.cpu_s:8.1f}  {file.name} in {job}")


def _report_coverage(runs: Sequence[JobRun]) -> None:
    if not runs:
        return
    coverage = [sys.executable, "-m", "coverage"]
    data = f"--data-file={COVERAGE_FILE}"
    subprocess.run([*coverage, "combine", "-q", data, *(run.coverage_file for run in runs)], check=True)
    total = subprocess.check_output([*coverage, "report", data, "--format=total"], text=True).strip()
    names = ", ".join(run.job.name for run in runs)
    _say(f"Line coverage: {total}% (measured in {names}). `.venv/bin/coverage report` lists each file.")


def _count(runs: Sequence[JobRun]) -> Counter[str]:
    return Counter(outcome for run in runs for outcome in run.results().values())


def _summary(runs: Sequence[JobRun]) -> str:
    counts = _count(runs)
    return f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped"


def _minutes(seconds: float) -> str:
    return f"{int(seconds) // 60}:{int(seconds) % 60:02}"


def _say(line: str) -> None:
    print(line, flush=True)
