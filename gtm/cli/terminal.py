# SPDX-License-Identifier: Apache-2.0
"""Writes to the terminal. Text never reaches it as markup or as an escape sequence."""

import os
import sys
from collections.abc import Iterable
from typing import Any

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.text import Text

from gtm.model.syntax.printable import escape_line


class TextConsole(Console):
    """A console that shows markup, emoji codes and control characters as they were written.

    Line breaks are shown as text too, so that a reason or a key cannot imitate a line. To print
    several lines at once, pass a `rich.console.Group`.
    """

    def __init__(self, *, width: int | None = None, stderr: bool = False) -> None:
        super().__init__(highlight=False, markup=False, emoji=False, width=width, stderr=stderr)

    def render_str(self, text: str, **options: Any) -> Text:
        """Rich calls this for each string, also when it measures a column."""
        return super().render_str(escape_line(text), **options)

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """Rich calls this for everything that it prints, and again for each cell of a table."""
        return super().render(escape_styled(renderable), options)


def escape_styled(renderable: RenderableType) -> RenderableType:
    """Escape styled text. Strings are escaped when the console renders them."""
    if isinstance(renderable, Text) and (escaped := escape_line(renderable.plain)) != renderable.plain:
        return renderable.blank_copy(escaped)
    return renderable


def write_rendered(escaped_text: str) -> bool:
    """Write text that is already safe to standard output. Return False if the reader closed the pipe.

    A closed pipe, as in `gtm services | head -1`, does not change the command's exit code.
    """
    encoding = sys.stdout.encoding or "utf-8"
    try:
        sys.stdout.write(escaped_text.encode(encoding, "backslashreplace").decode(encoding))
        sys.stdout.flush()
    except BrokenPipeError:
        # Otherwise flushing the buffer would fail again when the interpreter exits.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return False
    return True
