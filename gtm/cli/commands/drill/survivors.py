# SPDX-License-Identifier: Apache-2.0
"""`gtm drill plan --probe`: tries the surviving sites, from this machine."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from rich.console import Console
from rich.text import Text

from gtm.cli.output import make_grid
from gtm.cli.watch import Row
lazy from gtm.drill.clients.plan import DrillClientPlan
lazy from gtm.drill.clients.survivors import try_survivors
lazy from gtm.model.document import DrillPlanSpec

if TYPE_CHECKING:
    from gtm.drill.clients.survivors import SurvivorResult

_LABELS = {"passed": ("ok", "green"), "failed": ("failed", "red"), "not-tested": ("not tested", "yellow")}


async def probe_survivors(forecast: Row, secrets_dir: Path | None = None) -> list[SurvivorResult]:
    """Send the probes of a drill's forecast to its survivors."""
    spec = DrillPlanSpec.model_validate(forecast["scenario"])
    return await try_survivors(spec, msgspec.convert(forecast["clients"], type=DrillClientPlan), secrets_dir)


def show_survivors(results: Sequence[SurvivorResult], console: Console) -> None:
    """Print every result. No result is not a success, so say that too."""
    if results:
        console.print(make_grid(*((Text(*_LABELS[each.result]), str(each)) for each in results)))
    if all(each.result == "not-tested" for each in results):
        cause = "" if results else ": the drill moves no service that an http probe requests"
        console.print(Text(f"No surviving site was tried{cause}.", style="yellow"))
