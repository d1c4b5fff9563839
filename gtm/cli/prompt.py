# SPDX-License-Identifier: Apache-2.0
"""Asks the user a question on the terminal."""

import select
import signal
import sys

import typer

_SIGNAL_CHECK_S = 0.1


def ask(question: str, *, err: bool = False) -> str:
    """Return the line that the user types, stripped. Raises `typer.Abort` on Ctrl-C and Ctrl-D.

    Python's `input` ignores a Ctrl-C that arrives between its prompt and its read, until a line is typed.
    This function waits in short steps, and Python handles signals between them.
    """
    # asyncio's handler would act only after the answer.
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        typer.echo(f"{question}: ", nl=False, err=err)
        while not select.select([sys.stdin], [], [], _SIGNAL_CHECK_S)[0]:
            pass
        line = sys.stdin.buffer.readline().decode(sys.stdin.encoding, "replace")
    except KeyboardInterrupt:
        line = ""
    finally:
        signal.signal(signal.SIGINT, previous_handler)
    if not line.endswith("\n"):
        raise typer.Abort
    return line.strip()


def ask_yes_or_no(question: str) -> bool:
    """Return whether the user agrees. An empty line means no."""
    while (answer := ask(f"{question} [y/N]").lower()) not in {"y", "yes", "n", "no", ""}:
        typer.echo("Type y or n.")
    return answer in {"y", "yes"}
