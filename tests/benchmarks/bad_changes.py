# SPDX-License-Identifier: Apache-2.0
"""Measures how soon gtm names and undoes the changes of `make bad-changes`. It needs an idle machine.

    python -m tests.benchmarks.bad_changes [FILE ...]

With files that `make bad-changes ARGS="--json FILE"` wrote, it reads those instead of running the labs.
"""

import sys
from pathlib import Path

from tests.bad_changes.__main__ import read_histories, run_part
from tests.bad_changes.generator import PARTS, draw_part
from tests.bad_changes.report import missed_time_limits, problems, render_report


def ratios(files=()):
    histories = read_histories(files) if files else _run_all_parts()
    print(render_report(histories))
    return {
        "bad_changes_late": len(missed_time_limits(histories)),
        "bad_changes_violations": len(problems(histories)),
    }


def _run_all_parts():
    return [history for number in range(1, PARTS + 1) for history in run_part(draw_part(0, number))]


if __name__ == "__main__":
    sys.exit(1 if any(ratios([Path(name) for name in sys.argv[1:]]).values()) else 0)
