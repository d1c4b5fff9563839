# SPDX-License-Identifier: Apache-2.0
"""The command of `make disaster`. It exits with 1 if a seed fails."""

import argparse
import asyncio
import statistics
import sys
import tempfile
import time
import traceback
from pathlib import Path

from gtm.lab.faults.network_partition import partition_unsupported_reason
from gtm.telemetry.log import configure_logging
from tests.disaster.runner import play
from tests.disaster.scenario import generate


def run_seed(seed):
    started_at = time.monotonic()

    def log(text):
        print(f"{time.monotonic() - started_at:6.1f} s  {text.strip()}", flush=True)

    print(f"\nSeed {seed}: {generate(seed)}", flush=True)
    with tempfile.TemporaryDirectory(prefix="gtm-disaster-") as directory:
        return asyncio.run(play(generate(seed), Path(directory), log))


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.disaster", description="Run the disaster test.")
    parser.add_argument("seeds", type=int, nargs="*", default=range(30), help="the default is 0 to 29")
    seeds = parser.parse_args().seeds
    if reason := partition_unsupported_reason():
        parser.error(reason)
    configure_logging("error")
    failed, takeover_times = [], []
    for seed in seeds:
        try:
            takeover_s = run_seed(seed)
        except Exception:
            print(f"{traceback.format_exc()}Seed {seed} FAILED", flush=True)
            failed.append(seed)
        else:
            print(f"Seed {seed} passed", flush=True)
            takeover_times += [round(takeover_s, 1)] if takeover_s else []
    if takeover_times:
        median = statistics.median(takeover_times)
        print(f"From `gtm takeover` to the changed DNS answer: median {median:.1f} s of {takeover_times}")
    print(f"{len(seeds) - len(failed)} of {len(seeds)} seeds passed. Failed: {failed}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
