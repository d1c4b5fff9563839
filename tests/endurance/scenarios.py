# SPDX-License-Identifier: Apache-2.0
"""Every scenario that ships, twice, in a lab: `python -m tests.endurance.scenarios [--times 2] [FILE…]`.

Each drill must pass, expectations and forecast included, and leave the fleet so that the next one may begin.
Prints a line a drill, and at the end what was promised against what was measured, as
docs/reference/failure-modes.md
has it. Exit 0 if all passed, 1 if not.
"""

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import msgspec

from gtm.drill.report.result import Expectation, Report
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.lab.demo._standby import add_database
from gtm.lab.lab import Lab
from gtm.runtime.telemetry.log import configure_logging
from tests.support.command import Command, Ran
from tests.support.waiting import until_answered

SCENARIOS = Path(__file__).parents[2] / "multicluster-kind" / "scenarios"
CALM_S = 120.0
"""So long the guards may refuse a drill for what the one before has left."""
LONGEST_S = 600.0


async def run(files: Sequence[Path], times: int) -> bool:
    """Whether all passed; the lab has ended when this returns."""
    with tempfile.TemporaryDirectory() as place:
        async with Lab(
            Path(place) / "lab", lambda text: print(text, file=sys.stderr), declare_service_capacity=True
        ) as lab:
            api = ",".join(node.api_address for node in lab.topology.managers)
            gtm = Command(Path(place), GTM_API=api, GTM_IDENTITY=str(lab.paths.operator))
            runs = []
            # A single-active database would make the safety checks reject other drills, so it comes last.
            for path in sorted(files, key=_needs_database):
                if _needs_database(path) and not lab.names(role="database"):
                    await add_database(lab)
                runs += [(path, await _rehearse(gtm, path, Path(place))) for _ in range(times)]
    found = [code == 0 for _, (code, _) in runs]
    print(f"{sum(found)} of {len(found)} drills passed")
    print("\n".join(["", *table([(path.stem, report) for path, (_, report) in runs if report])]))
    return all(found)


def _needs_database(path: Path) -> bool:
    return read_drill_scenario(path.read_text()).spec.recovery is not None


def table(runs: Sequence[tuple[str, Report]]) -> list[str]:
    """Everything that scenarios promise against the worst that was measured of it, as Markdown."""
    rows: dict[tuple[str, str, str], list[Expectation]] = {}
    for name, report in runs:
        for each in report.expectations:
            rows.setdefault((name, each.what, each.wanted), []).append(each)
    return ["| drill | what | promised | measured |", "|---|---|---|---|"] + [
        f"| `{name}` | {what} | {wanted} | {', '.join(dict.fromkeys(_said(each) for each in found))} |"
        for (name, what, wanted), found in rows.items()
    ]


def _said(each: Expectation) -> str:
    return each.measured if each.holds else f"**{each.measured}**"


async def _rehearse(gtm: Command, path: Path, folder: Path) -> tuple[int, Report | None]:
    """Its exit code, and its report where it got so far."""

    async def may_begin() -> bool:
        return not (await gtm("drill", "plan", str(path))).code

    await until_answered(may_begin, CALM_S)
    written = folder / "report.json"
    written.unlink(missing_ok=True)
    words = ("drill", "run", str(path), "--reason", "rehearsal", "--yes", "--report", str(written))
    ran = await gtm(*words, timeout_s=LONGEST_S)
    report = msgspec.json.decode(written.read_bytes(), type=Report) if written.exists() else None
    print(f"{path.stem:28}{_told(ran, report)}", flush=True)
    return ran.code, report


def _told(ran: Ran, report: Report | None) -> str:
    if report is None:
        return f"exit {ran.code}: {ran.err.strip()}"
    requests, off = report.requests, report.forecast_error
    figures = [
        f"{requests.lost + requests.failed} of {requests.total} requests failed",
        "forecast not measured" if off is None else f"forecast {off:g} points off",
        "never as it was" if report.times.restored is None else f"as it was after {report.times.restored} s",
    ]
    missed = [
        f"{each.what}: {each.measured}, not {each.wanted}" for each in report.expectations if not each.holds
    ]
    return "; ".join([report.outcome, *figures, *([report.why] if report.why else []), *missed])


def main() -> int:
    """Entry point."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--times", type=int, default=2, help="how often each is run")
    parser.add_argument("files", nargs="*", type=Path, metavar="FILE", help="only these scenarios")
    options = parser.parse_args()
    configure_logging("error")
    files = options.files or sorted(SCENARIOS.glob("*.yaml"))
    return 0 if asyncio.run(run(files, options.times)) else 1


if __name__ == "__main__":
    sys.exit(main())
