# SPDX-License-Identifier: Apache-2.0
"""The command of `make bad-changes`. It exits with 1 if gtm breaks a promise.

It lists missed time limits too, but those count only in `make bench`.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from pathlib import Path

import msgspec

from tests.bad_changes.generator import PARTS, draw_part
from tests.bad_changes.history import History
from tests.bad_changes.report import problems, render_report
from tests.bad_changes.runner import run_trials


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bad_changes", description="Make bad changes.")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--part", type=int, choices=range(1, PARTS + 1), help="run only this part")
    parser.add_argument("--only", metavar="m3,failing-canary", help="run only these changes or families")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the calls, previews and incidents")
    parser.add_argument("--report", type=Path, nargs="+", metavar="FILE", help="only sum up such files")
    options = parser.parse_args()
    if options.report:
        histories = read_histories(options.report)
    else:
        numbers = [options.part] if options.part else range(1, PARTS + 1)
        parts = [draw_part(options.seed, number) for number in numbers]
        if options.only:
            names = set(options.only.split(","))
            parts = [
                [each for part in parts for each in part if names & {each.namespace, each.scenario.family}]
            ]
        if not all(parts):
            parser.error("no change is selected")
        histories = [history for trials in parts for history in run_part(trials)]
        print(f"\nSeed {options.seed}\n")
    if options.json:
        options.json.write_bytes(msgspec.json.encode(histories))
    print(render_report(histories))
    return 1 if problems(histories) else 0


def read_histories(paths):
    files = (msgspec.json.decode(path.read_bytes(), type=list[History]) for path in paths)
    return [history for file in files for history in file]


def run_part(trials):
    started_at = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="gtm-bad-changes-") as directory:
        run = run_trials(
            Path(directory) / "lab",
            trials,
            warm_up_s=30,
            watch_s=125,
            deadline_s=155,
            extra_wait_s=90,
            has_ended=lambda judgement: judgement.has_final_verdict,
            on_progress=lambda text: print(f"{time.monotonic() - started_at:4.0f} s  {text}", flush=True),
        )
        return asyncio.run(run)


if __name__ == "__main__":
    sys.exit(main())
