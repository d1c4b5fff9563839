# SPDX-License-Identifier: Apache-2.0
"""Compares the CPU time of planning with the rpds-py adapter and with `immutables`, on the same Python.

    python -m tests.benchmarks.map_libraries [--rounds 3] [ARGUMENTS OF routing_speed]

It runs `routing_speed` with each library in turn, and prints the medians and their ratio.
"""

import argparse
import json
import subprocess
import sys
from statistics import median

_PREAMBLES = {"immutables": "import immutables", "rpds-py": "import sys; sys.modules['immutables'] = None"}
_FIGURES = ("full plan", "one service", "100 services", "removal of a cluster", "memory, MiB")


def measure(library: str, arguments: list[str]) -> dict[str, float]:
    script = f"{_PREAMBLES[library]}; from tests.benchmarks.routing_speed import main; main()"
    output = subprocess.check_output([sys.executable, "-c", script, *arguments], text=True)
    return json.loads(output.splitlines()[-1])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=3)
    options, arguments = parser.parse_known_args()
    rounds = [{library: measure(library, arguments) for library in _PREAMBLES} for _ in range(options.rounds)]
    print(f"{'CPU time in ms':24}{'immutables':>12}{'rpds-py':>12}{'ratio':>8}")
    for figure in _FIGURES:
        if figure in rounds[0]["immutables"]:
            base, adapter = (median(one[library][figure] for one in rounds) for library in _PREAMBLES)
            print(f"{figure:24}{base:12.1f}{adapter:12.1f}{adapter / base:8.2f}")


if __name__ == "__main__":
    main()
