# SPDX-License-Identifier: Apache-2.0
"""Damaged tables and queries for the compiled loop, under AddressSanitizer and UndefinedBehaviorSanitizer.

    python -m tests.fuzz.native_fuzz [--rounds 20000] [--seed 1]

A round damages the table, sets random rate limits, and sends 300 damaged queries and 10 damaged TCP streams.
The suite runs a few rounds of the same harness.
"""

import argparse
import random
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from gtm.dns.answer_table.table import AnswerTable
from gtm.native.build import DNS_LOOP

HARNESS = Path(__file__).with_name("native_harness.c")
FLAGS = ("-std=gnu11", "-O1", "-g", "-fno-strict-aliasing", "-fno-omit-frame-pointer",
         "-fsanitize=address,undefined", "-fno-sanitize-recover=all")  # fmt: skip


def run(table: AnswerTable, queries: Sequence[bytes], seed: int, rounds: int) -> str:
    """What the harness said: nothing, unless a sanitizer found something. Raises NotBuilt."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        DNS_LOOP.compile(folder / "harness", [HARNESS], FLAGS)
        (folder / "table").write_bytes(table.encoded_body)
        (folder / "queries").write_bytes(b"".join(len(each).to_bytes(2, "big") + each for each in queries))
        command = ["./harness", "table", "queries", str(seed), str(rounds)]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        return done.stderr if done.stderr or not done.returncode else f"ended with {done.returncode}"


def main() -> int:
    """Entry of the script."""
    from tests.property.test_dns_native import HOSTS, PARTLY_SIGNED, some_query

    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--rounds", type=int, default=20_000)
    parser.add_argument("--seed", type=int, default=1)
    given = parser.parse_args()
    chance = random.Random(given.seed)
    found = run(PARTLY_SIGNED, [some_query(chance, HOSTS[0]) for _ in range(3000)], given.seed, given.rounds)
    print(found or f"{given.rounds} tables and {given.rounds * 300:,} queries: nothing found")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
