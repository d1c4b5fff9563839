# SPDX-License-Identifier: Apache-2.0
"""One manager's history of demand, in a SQLite file with one row for each series and day.

The methods block, and any thread may call them. The file is created by the first write.
"""

import sqlite3
import threading
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path

import structlog
lazy import numpy as np

from gtm.forecast.series import DemandSeries, merge
from gtm.forecast.steps import DAY, HISTORY_DAYS

ServiceAndSource = tuple[str, str]
"""A service and a source."""
TOTAL = ""
"""The source under which a service's recorded total is kept."""
SEEDED = "seed"
"""The source under which the copy of a service's seed is kept."""
_SCHEMA = """
CREATE TABLE IF NOT EXISTS days (service TEXT, source TEXT, day INTEGER, rates BLOB,
                                 PRIMARY KEY (service, source, day));
CREATE TABLE IF NOT EXISTS seeds (service TEXT PRIMARY KEY, revision INTEGER);
"""
_RATE = "<f4"
_PUT = "INSERT OR REPLACE INTO days VALUES (?, ?, ?, ?)"

_log = structlog.get_logger()


class HistoryFile:
    """Every method raises sqlite3.Error or OSError if the disk fails. A corrupt file is set aside."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()

    def record(self, time_step_index: int, request_rates: Mapping[ServiceAndSource, float]) -> None:
        """Store the rates of one step, and drop the oldest days beyond the limit."""
        day, offset = divmod(time_step_index, DAY)
        with self._transaction(is_write=True) as db:
            for name, rate in request_rates.items():
                query = "SELECT rates FROM days WHERE service = ? AND source = ? AND day = ?"
                row = db.execute(query, (*name, day)).fetchone()
                values = np.frombuffer(row[0], _RATE).copy() if row else np.full(DAY, np.nan, _RATE)
                values[offset] = rate
                db.execute(_PUT, (*name, day, values.tobytes()))
            # Count the days instead of comparing them with the clock, so that a wrong clock erases nothing.
            newest = "SELECT DISTINCT day FROM days ORDER BY day DESC LIMIT ?"
            oldest = db.execute(newest, (HISTORY_DAYS + 1,)).fetchall()[-1:]
            db.executemany("DELETE FROM days WHERE day < ?", oldest)

    def read(
        self, service: str, current_step: int, unsaved_by_source: Mapping[str, DemandSeries]
    ) -> dict[str, DemandSeries]:
        """Return a service's history by source. In its `TOTAL`, recorded values replace seeded ones."""
        with self._transaction() as db:
            query = "SELECT source, day, rates FROM days WHERE service = ? ORDER BY source != ?"
            rows = db.execute(query, (service, SEEDED)).fetchall()
        days_by_source: dict[str, list[DemandSeries]] = {}
        for source, day, rates in rows:
            series = DemandSeries(day * DAY, np.frombuffer(rates, _RATE).astype(np.float64))
            days_by_source.setdefault(TOTAL if source == SEEDED else source, []).append(series)
        for source, series in unsaved_by_source.items():
            days_by_source.setdefault(source, []).append(series)
        return {
            source: merged for source, days in days_by_source.items() if (merged := merge(days, current_step))
        }

    def series(self) -> set[ServiceAndSource]:
        with self._transaction() as db:
            return set(db.execute("SELECT DISTINCT service, source FROM days"))

    def seed_revisions(self) -> dict[str, int]:
        with self._transaction() as db:
            return dict(db.execute("SELECT service, revision FROM seeds"))

    def seeds_ending_before(self, time_step_index: int) -> list[str]:
        """Return the services whose seed has no day after that of this step."""
        with self._transaction() as db:
            query = "SELECT service FROM seeds EXCEPT SELECT service FROM days WHERE source = ? AND day > ?"
            return [service for (service,) in db.execute(query, (SEEDED, time_step_index // DAY))]

    def replace_seed(self, service: str, revision: int, seed: DemandSeries | None) -> None:
        """Replace the copy of a service's seed. Revision 0 means that the store has none."""
        with self._transaction(is_write=True) as db:
            db.execute("DELETE FROM days WHERE service = ? AND source = ?", (service, SEEDED))
            db.execute("INSERT OR REPLACE INTO seeds VALUES (?, ?)", (service, revision))
            db.execute("DELETE FROM seeds WHERE revision = 0")
            if seed is not None:
                for day in range(seed.first_step // DAY, seed.last_step // DAY + 1):
                    values = seed.window(day * DAY, (day + 1) * DAY - 1).astype(_RATE)
                    db.execute(_PUT, (service, SEEDED, day, values.tobytes()))

    @contextmanager
    def _transaction(self, *, is_write: bool = False) -> Iterator[sqlite3.Connection]:
        with self._lock:
            if is_write and not self._path.exists():
                self._path.parent.mkdir(0o700, parents=True, exist_ok=True)
                self._path.touch(0o600)  # SQLite gives its side files the same mode.
            try:
                target = self._path if is_write or self._path.exists() else ":memory:"
                with closing(sqlite3.connect(target)) as db, db:
                    db.executescript(_SCHEMA)
                    yield db
            except sqlite3.DatabaseError as error:
                if error.sqlite_errorcode & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
                    moved = self._path.replace(self._path.with_suffix(".corrupt"))
                    _log.error("demand_history_corrupt", moved_to=str(moved))
                raise
