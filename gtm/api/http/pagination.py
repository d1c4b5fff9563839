# SPDX-License-Identifier: Apache-2.0
"""Cursor pagination with `limit`, `after` and the `Link` header.

The cursor is the last row's key, so pages do not shift when rows are added or removed.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from aiohttp import web

from gtm.control.errors import NotFound
from gtm.model.errors import ConfigError

MAX_PAGE_ROWS = 10_000
PAGE_PARAMETERS = ("limit", "after")


@dataclass(frozen=True, slots=True)
class Page[Body]:
    """The body of one page, and the headers that lead to the next."""

    body: Body
    headers: Mapping[str, str]


class Pager:
    """Selects the page that a request asks for."""

    def __init__(self, request: web.Request) -> None:
        self._request = request
        self.after = request.query.get("after", "")

    def page[Row](self, rows: Sequence[Row], cursor_of: Callable[[Row], str]) -> Page[list[Row]]:
        """Return the rows that `limit` and `after` select. Without `limit`, return all rows after `after`.

        Raises NotFound if no row has the key `after`, and ConfigError if `limit` is out of range.
        """
        start = 0
        if self.after:
            start = next((number for number, row in enumerate(rows, 1) if cursor_of(row) == self.after), 0)
            if not start:
                raise unknown_cursor_error(self.after)
        selected = list(rows[start:][: self.limit()])
        has_more = start + len(selected) < len(rows)
        return Page(selected, self.headers(len(rows), cursor_of(selected[-1]) if has_more else ""))

    def limit(self) -> int | None:
        """Return the request's `limit`, if it has one. Raises ConfigError if it is out of range."""
        limit = self._request.query.get("limit")
        if limit is None:
            return None
        if not (limit.isascii() and limit.isdigit() and len(limit) < 6 and 1 <= int(limit) <= MAX_PAGE_ROWS):
            raise ConfigError([f"limit: {limit[:20]!r} is not a number from 1 to {MAX_PAGE_ROWS}"])
        return int(limit)

    def headers(self, total_rows: int, next_cursor: str) -> dict[str, str]:
        """Return the headers of one page. `next_cursor` is the last row's key, or empty on the last page."""
        headers = {"X-Total-Count": str(total_rows)}
        if next_cursor:
            headers["Link"] = f'<{self._request.rel_url.update_query({"after": next_cursor})}>; rel="next"'
        return headers


def unknown_cursor_error(cursor: str) -> NotFound:
    """The error for a `cursor` that names no row."""
    return NotFound([f"after: {cursor[:100]!r} matches no row; start again from the first page"])
