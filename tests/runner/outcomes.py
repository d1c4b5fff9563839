# SPDX-License-Identifier: Apache-2.0
"""A pytest plugin that appends each result to a file, so that the runner can show progress."""

import json
from pathlib import Path

import pytest

_CAUSE_LENGTH = 500


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--outcomes", type=Path, required=True, help="append one JSON line per result")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Recorder(config.getoption("outcomes")))


class Recorder:
    """Writes `[test id, outcome, cause]` lines. A later line for the same test replaces an earlier one."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._failed: set[str] = set()

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self._write(report)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" or not report.passed:
            self._write(report)

    def _write(self, report: pytest.CollectReport | pytest.TestReport) -> None:
        if report.nodeid in self._failed:
            return
        if report.failed:
            self._failed.add(report.nodeid)
        with self._path.open("a") as file:
            file.write(json.dumps([report.nodeid, report.outcome, _cause(report)]) + "\n")


def _cause(report: pytest.CollectReport | pytest.TestReport) -> str:
    """The location and message of a failure's exception, on one line."""
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is None:
        return ""
    return f"{Path(crash.path).name}:{crash.lineno}: {' '.join(crash.message.split())}"[:_CAUSE_LENGTH]
