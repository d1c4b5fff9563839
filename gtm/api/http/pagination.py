# SPDX-License-Identifier: Apache-2.0
"""Cursor pagination with `limit`, `after` and the `Link` header.

The cursor is the last row's key, so pages do not shift when rows are added or removed.
"""

from collections.abc import Callable, Sequence

from aiohttp import web

from gtm.control.errors import NotFound
from gtm.model.errors import ConfigError

MAX_PAGE_ROWS = 10_000


def paginate[PageRowT](
    request: web.Request, rows: Sequence[PageRowT], cursor_of: Callable[[PageRowT], str]
) -> tuple[Sequence[PageRowT], int, dict[str, str]]:
    """Return the rows that `limit` and `after` select, with the status and headers.

    Without `limit`, return all rows after `after`. Raises NotFound if no row has the key `after`, and
    ConfigError if `limit` is not from 1 to 10000.
    """
    total = len(rows)
    after = request.query.get("after", "")
    if after:
        start = next(
            (position for position, row in enumerate(rows, start=1) if cursor_of(row) == after), None
        )
        if start is None:
            raise unknown_cursor_error(after)
        rows = rows[start:]
    page_rows = rows[: page_limit(request)]
    return (
        page_rows,
        200,
        page_headers(request, total, cursor_of(page_rows[-1]) if len(page_rows) < len(rows) else ""),
    )


def page_limit(request: web.Request) -> int | None:
    """The request's `limit`, if it has one. Raises ConfigError if it is out of range."""
    limit = request.query.get("limit")
    if limit is None:
        return None
    if not (limit.isascii() and limit.isdigit() and len(limit) < 6 and 1 <= int(limit) <= MAX_PAGE_ROWS):
        raise ConfigError([f"limit: {limit[:20]!r} is not a number from 1 to {MAX_PAGE_ROWS}"])
    return int(limit)


def page_headers(request: web.Request, total_rows: int, next_cursor: str) -> dict[str, str]:
    """The headers of one page. `next_cursor` is the last row's key, or empty on the last page."""
    headers = {"X-Total-Count": str(total_rows)}
    if next_cursor:
        headers["Link"] = f'<{request.rel_url.update_query({"after": next_cursor})}>; rel="next"'
    return headers


def unknown_cursor_error(cursor: str) -> NotFound:
    """The error for a `cursor` that names no row."""
    return NotFound([f"after: {cursor[:100]!r} matches no row; start again from the first page"])
