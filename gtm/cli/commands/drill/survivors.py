# SPDX-License-Identifier: Apache-2.0
"""`gtm drill plan --probe`: prints the results of the probes of the surviving sites."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from rich.console import Console
from rich.text import Text

from gtm.cli.output import make_grid

if TYPE_CHECKING:
    from gtm.drill.clients.survivors import SurvivorResult

_LABELS = {"passed": ("ok", "green"), "failed": ("failed", "red"), "not-tested": ("not tested", "yellow")}


def show_survivors(results: Sequence[SurvivorResult], console: Console) -> None:
    """Print every result. No result is not a success, so say that too."""
    if results:
        console.print(make_grid(*((Text(*_LABELS[each.result]), str(each)) for each in results)))
    if all(each.result == "not-tested" for each in results):
        cause = "" if results else ": the drill moves no service that an http probe requests"
        console.print(Text(f"No surviving site was tried{cause}.", style="yellow"))
