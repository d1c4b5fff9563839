# SPDX-License-Identifier: Apache-2.0
"""`--undo-if-broken` and `--intended`: the options, and the wait for the managers' verdict."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated

import typer
from rich.console import Console

from gtm.api.client import ApiClient, ApiThrottled, ApiUnreachable
from gtm.api.decoding import decode
from gtm.api.schemas.responses import ChangeRow, Deleted, Written
from gtm.cli.output import ApiAccess, Output, emit, fail, print_stderr, show, show_line
from gtm.model.errors import StoreUnavailable
from gtm.model.recent_changes import RECOVERY_WINDOW_S, STALE_AFTER_S, WATCH_WINDOW_S, UndoState

UndoOption = Annotated[
    bool,
    typer.Option(
        "--undo-if-broken",
        help="Have the managers undo the change if it breaks a service within two minutes, and wait for "
        "their verdict. Exits with 4 or 5 if it broke one, and with 8 or 9 if that is unknown.",
    ),
]
IntendedOption = Annotated[
    bool, typer.Option("--intended", help="Mark a deliberate shutdown, so that its failed calls page nobody.")
]

_EXIT_NO_VERDICT = 8
_OUTCOMES = {
    UndoState.PASSED: (0, "passed"),
    UndoState.RECOVERED: (4, "undone, and clients have recovered"),
    UndoState.NOT_RECOVERED: (5, "undone, but clients have not recovered"),
    UndoState.RECOVERY_UNKNOWN: (5, "undone, but it is unknown whether clients have recovered"),
    UndoState.NOT_UNDONE: (5, "broken, and still in effect"),
    UndoState.UNKNOWN: (9, "unknown, so the managers did not undo it"),
}
_POLL_S = 1.0
_WAIT_S = STALE_AFTER_S + RECOVERY_WINDOW_S + 30.0


async def show_change(
    access: ApiAccess,
    response: dict[str, object],
    result: Written | Deleted,
    output: Output,
    print_table: Callable[[Console], None],
) -> None:
    """Print `response`, which decodes to `result`. For a watched change, wait and exit by the verdict."""
    if output is Output.TABLE or not result.undo_request:
        show(response, output, print_table)
    for warning in result.undo_warnings or ():
        print_stderr(f"warning: {warning}")
    if result.undo_request:
        await _report_verdict(access, response, result.undo_request, output)
    elif output is Output.TABLE and result.undo_accepted:
        emit("--undo-if-broken is accepted for this change\n")


async def _report_verdict(
    access: ApiAccess, response: dict[str, object], request_id: str, output: Output
) -> None:
    """JSON and YAML output is one document, so it includes the response."""
    async with access.connect() as client:
        change = await _wait(client, request_id)
    if output is not Output.TABLE:
        show_line({**response, "verdict": change}, output, "")
    if change is None or change.undo_state not in _OUTCOMES:
        fail(_EXIT_NO_VERDICT, "no final verdict arrived, and the managers may still act; see `gtm audit`")
    exit_status, text = _OUTCOMES[change.undo_state]
    if output is Output.TABLE:
        emit(f"record {change.record}: {text}: {change.undo_detail}\n")
    if exit_status:
        raise typer.Exit(exit_status)


async def _wait(client: ApiClient, request_id: str) -> ChangeRow | None:
    """Return the change once it has a final verdict, or as it was last seen."""
    change: ChangeRow | None = None
    deadline = time.monotonic() + _WAIT_S
    while time.monotonic() < deadline:
        # A manager may restart.
        with suppress(ApiUnreachable, ApiThrottled, StoreUnavailable):
            rows = decode(list[ChangeRow], await client.get("changes"))
            latest = next((row for row in rows if row.undo_request == request_id), change)
            if latest and (change is None or latest.undo_state != change.undo_state):
                _print_progress(latest)
            change = latest
        if change and change.undo_state in _OUTCOMES:
            break
        await asyncio.sleep(_POLL_S)
    return change


def _print_progress(change: ChangeRow) -> None:
    if change.undo_state == UndoState.WATCHING:
        print_stderr(
            f"the managers watch record {change.record} for {WATCH_WINDOW_S:.0f} s, "
            "even if you stop this command"
        )
    elif change.undo_state == UndoState.UNDONE:
        print_stderr(
            f"{change.undo_detail}. Record {change.undone_by} undid it; checking that clients recover"
        )
