# SPDX-License-Identifier: Apache-2.0
"""Counts the Python lines that a call runs: a measure of work that does not depend on the machine's load."""

import gc
import sys
from collections.abc import Callable


def lines_run(work: Callable[[], object]) -> int:
    count = 0

    def trace(_frame, event, _argument):
        nonlocal count
        count += event == "line"
        return trace

    previous_trace = sys.gettrace()
    gc.disable()  # a collection runs the finalizers of other tests
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(previous_trace)
        gc.enable()
    return count
