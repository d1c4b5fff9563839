# SPDX-License-Identifier: Apache-2.0
"""The command of `make access`. It exits with 1 if the gateways disagree with the oracle."""

import argparse
import asyncio
import sys
import tempfile
import time
from pathlib import Path

from tests.access.generate.configurations import generate
from tests.access.judge import Trial, violations
from tests.access.model import Configuration
from tests.access.report import render_report
from tests.access.runner import callers_network, run
from tests.support.network import SKIP_REASON


async def _run_all(configurations: list[Configuration]) -> list[Trial]:
    started_at, trials = time.monotonic(), []
    for configuration in configurations:
        with tempfile.TemporaryDirectory(prefix="gtm-access-") as directory:
            trials += await run(configuration, Path(directory))
        print(f"{time.monotonic() - started_at:4.0f} s  {configuration.name} is done", flush=True)
    return trials


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.access", description="Check who may reach what.")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=4000, help="the least number of combinations")
    parser.add_argument(
        "--only", metavar="c0,c3", help="run only these configurations, as the report names them"
    )
    parser.add_argument("--examples", type=int, default=3, help="how many violations of each kind to show")
    options = parser.parse_args()
    if SKIP_REASON or options.count < 1:
        parser.error(SKIP_REASON or "--count must be at least 1")
    configurations = generate(options.seed, options.count)
    if options.only:
        configurations = [each for each in configurations if each.name in options.only.split(",")]
    if not configurations:
        parser.error("no configuration is selected")
    with callers_network():
        trials = asyncio.run(_run_all(configurations))
    print(f"\nSeed {options.seed}\n\n{render_report(trials, options.examples)}")
    return 1 if any(map(violations, trials)) else 0


if __name__ == "__main__":
    sys.exit(main())
