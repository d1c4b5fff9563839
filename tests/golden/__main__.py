# SPDX-License-Identifier: Apache-2.0
"""Regenerates the golden files: `python -m tests.golden`. Review the result with `git diff`."""

from tests.golden.commands import STATES, state_names, transcript
from tests.golden.render import CASES, case_names, render, stored

if __name__ == "__main__":
    for case in case_names():
        files = render(case)
        for name in stored(case).keys() - files.keys():
            (CASES / case / name).unlink()
        for name, text in files.items():
            (CASES / case / name).write_text(text)
    for state in state_names():
        (STATES / state / "output.txt").write_text(transcript(state))
