# SPDX-License-Identifier: Apache-2.0
"""Sets environment variables for the duration of a block."""

import os
from contextlib import contextmanager


@contextmanager
def variables(**values):
    original = dict(os.environ)
    os.environ.update(values)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(original)
