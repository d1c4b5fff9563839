# SPDX-License-Identifier: Apache-2.0
"""Runs seeds one after another, in a private network namespace."""

import asyncio
import tempfile
import time
import traceback
from pathlib import Path

from gtm.runtime.telemetry.log import configure_logging
from tests.disaster.runner import play
from tests.disaster.scenario import generate
from tests.support.network import own_network


def run_seed(seed):
    """Return whether the seed passed, and the seconds that its takeover took."""
    configure_logging("error")
    started_at = time.monotonic()

    def log(text):
        print(f"{time.monotonic() - started_at:6.1f} s  {text.strip()}", flush=True)

    print(f"\nSeed {seed}: {generate(seed)}", flush=True)
    try:
        with tempfile.TemporaryDirectory(prefix="gtm-disaster-") as directory:
            takeover_s = asyncio.run(play(generate(seed), Path(directory), log))
    except Exception:
        log(f"{traceback.format_exc()}Seed {seed} FAILED")
        return False, None
    log(f"Seed {seed} passed")
    return True, takeover_s


def run_seeds(seeds):
    # The seeds share a namespace because they share the fork server, which stays where it started.
    with own_network():
        return list(map(run_seed, seeds))
