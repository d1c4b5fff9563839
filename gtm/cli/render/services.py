# SPDX-License-Identifier: Apache-2.0
"""Prints the rows of `gtm services`, with one row for all areas that have the same traffic split."""

from collections.abc import Sequence
from itertools import takewhile

from msgspec.structs import replace
from rich.console import Console

from gtm.cli.output import NARROW_COLUMNS, make_table
from gtm.cli.render.areas import group_areas, name_sources
from gtm.cli.watch import print_lines
from gtm.model.view_rows import ServiceRow


class NotedServiceRow(ServiceRow):
    """A row with the fields that `gtm services` adds to the response."""

    stale: bool = False
    """Whether etcd is unreachable."""
    source_liveness: str = ""
    """`STALE` or `LOST` if the source is a cluster with a silent agent."""

    @property
    def note(self) -> str:
        """Return why the source's traffic may not follow this row, or ''."""
        if self.stale:
            return "last known; etcd is unreachable"
        cluster = self.source.removeprefix("cluster:")
        notes = {"LOST": f"planned only; {cluster} is LOST", "STALE": "planned only; its agent is silent"}
        return notes.get(self.source_liveness, "")


def merge_area_rows[Row: ServiceRow](rows: Sequence[Row]) -> list[Row]:
    """Merge the rows of areas that have the same split."""
    groups = group_areas(rows, lambda row: row.source, lambda row: (row.service, *row.targets.items()))
    return [
        replace(
            group[0], source=name_sources([row.source for row in group]), fallbacks=_shared_fallbacks(group)
        )
        for group in groups
    ]


def _shared_fallbacks(rows: Sequence[ServiceRow]) -> list[str]:
    """Return the fallbacks as far as all rows agree."""
    if all(row.fallbacks == rows[0].fallbacks for row in rows):
        return rows[0].fallbacks
    places = zip(*(row.fallbacks for row in rows), strict=False)
    shared = takewhile(lambda names: len(set(names)) == 1, places)
    return [*(names[0] for names in shared), "(by area)"]


def _describe_shares(row: ServiceRow) -> str:
    return " ".join(f"{name}:{weight}" for name, weight in row.targets.items())


def service_lines(rows: Sequence[NotedServiceRow]) -> dict[str, str]:
    """Return one line per service and source."""
    return {
        f"{row.service} from {row.source}": (_describe_shares(row) or "nothing")
        + (f" then {' '.join(row.fallbacks)}" if row.fallbacks else "")
        + (f" ({row.note})" if row.note else "")
        for row in merge_area_rows(rows)
    }


def print_services(rows: Sequence[NotedServiceRow], console: Console) -> None:
    """Print a table, or lines if the terminal is too narrow for it."""
    if console.width < NARROW_COLUMNS:
        print_lines(console, service_lines(rows))
        return
    note_column = ["note"] if any(row.note for row in rows) else []
    table = make_table("service", "source", "shares", "fallbacks", "ttl", *note_column)
    for row in merge_area_rows(rows):
        fallbacks = " ".join(row.fallbacks) or "-"
        note = [row.note or "-"] if note_column else []
        table.add_row(
            row.service, row.source, _describe_shares(row) or "-", fallbacks, f"{row.ttl_s} s", *note
        )
    console.print(table)
