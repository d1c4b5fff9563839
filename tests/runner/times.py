# SPDX-License-Identifier: Apache-2.0
"""A pytest plugin that measures each test file, so that the runner can list the slowest."""

import json
import os
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--times", type=Path, required=True, help="write each file's wall and CPU seconds")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Timer(config.getoption("times")))


class Timer:
    """Writes a JSON list of `[file, wall seconds, CPU seconds]` when the session ends.

    A shared fixture counts for the files that set it up and tear it down. The kernel adds a child process's
    CPU time only when its parent waits for it, so a shared server counts for the file that stops it.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._wall_s: Counter[str] = Counter()
        self._cpu_s: Counter[str] = Counter()

    @pytest.hookimpl(wrapper=True)
    def pytest_collection(self) -> Iterator[None]:
        with self._measure("(collection)"):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Iterator[None]:
        with self._measure(item.nodeid.partition("::")[0]):
            return (yield)

    def pytest_sessionfinish(self) -> None:
        rows = [[name, wall_s, self._cpu_s[name]] for name, wall_s in self._wall_s.items()]
        self._path.write_text(json.dumps(rows))

    @contextmanager
    def _measure(self, name: str) -> Iterator[None]:
        started, cpu_before_s = time.monotonic(), _cpu_seconds()
        try:
            yield
        finally:
            self._wall_s[name] += time.monotonic() - started
            self._cpu_s[name] += _cpu_seconds() - cpu_before_s


def _cpu_seconds() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system
