# SPDX-License-Identifier: Apache-2.0
"""The command of `make bystander`. It exits with 1 if the run fails."""

import argparse
import asyncio
import logging
import resource
import sys
import tempfile
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path

import structlog

from gtm.lab.lab import LabStartError
from tests.bystander.runner import DISTURBANCES, SOAK_DISTURBANCES, Runner
from tests.bystander.verdict import render_report, violations
from tests.support import pods
from tests.support.agent_sidecars import intercepted_network


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bystander", description="Run the bystander test.")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--minutes", type=float, default=5, help="the first round always runs in full")
    parser.add_argument("--only", metavar="KIND,...", help=f"any of: {', '.join(DISTURBANCES)}")
    parser.add_argument(
        "--soak", action="store_true", help=f"soak the peer pool: {', '.join(SOAK_DISTURBANCES)}"
    )
    options = parser.parse_args()
    available = SOAK_DISTURBANCES if options.soak else DISTURBANCES
    kinds = options.only.split(",") if options.only else list(available)
    if unknown := [kind for kind in kinds if kind not in available]:
        parser.error(f"unknown kind {unknown[0]!r}; choose from {', '.join(available)}")

    # The lab's processes inherit the limit, and thousands of connections need more than the usual 1024 files.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    folder = Path(tempfile.mkdtemp(prefix="gtm-bystander-"))
    injects = not options.soak and not pods.SKIP_REASON
    runner = Runner(folder, partial(print, flush=True), is_soak=options.soak, has_injected_caller=injects)
    if pods.SKIP_REASON:
        runner.observations.notes.append(f"the injected caller was skipped: {pods.SKIP_REASON}")
    try:
        with suppress(KeyboardInterrupt), intercepted_network() if injects else nullcontext():
            asyncio.run(runner.run(options.seed, options.minutes * 60, kinds))
    except LabStartError as error:
        runner.observations.errors.append(str(error))
    print(f"\nSeed {options.seed}\n\n{render_report(runner.observations)}")
    return 1 if violations(runner.observations) else 0


if __name__ == "__main__":
    sys.exit(main())
