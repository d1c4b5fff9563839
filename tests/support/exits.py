# SPDX-License-Identifier: Apache-2.0
"""A pytest plugin that reports the exit status, log and core file of each process that ended unexpectedly.

A report goes with the failure of the test that was running, and into the summary even if every test passes.
It fails no test, because some tests make a process exit.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from gtm.lab.core_files import allow_core, keep_core
from gtm.lab.process import ProcessExit, log_tail

_watched: dict[asyncio.subprocess.Process, Callable[[], ProcessExit]] = {}
_unreported: list[ProcessExit] = []
_summary: list[str] = []


def watch(process: asyncio.subprocess.Process, name: str, log: Path) -> None:
    """Report the process if it ends before `expect_exit`. Its working directory must be that of its log."""
    allow_core(process.pid)

    def describe() -> ProcessExit:
        core = keep_core(process.returncode, log.parent)
        return ProcessExit(
            name=name, returncode=process.returncode, log=log, last_lines=log_tail(log), core_file_note=core
        )

    _watched[process] = describe


def expect_exit(process: asyncio.subprocess.Process) -> None:
    """Call this before ending a process. If it has ended already, it is still reported."""
    describe = _watched.pop(process, None)
    if describe and process.returncode is not None:
        record(describe())


def record(ended: ProcessExit) -> None:
    """Report an exit that the caller has noticed itself."""
    _unreported.append(ended)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    for process in list(_watched):
        if process.returncode is not None:
            expect_exit(process)
    while _unreported:
        ended = _unreported.pop(0)
        report.sections.append((f"{ended.name} ended unexpectedly", str(ended)))
        _summary.append(f"during {item.nodeid}: {ended}")
    return report


def pytest_terminal_summary(terminalreporter):
    if _summary:
        terminalreporter.section("processes that ended unexpectedly")
        terminalreporter.line("\n\n".join(_summary))
