# SPDX-License-Identifier: Apache-2.0
"""Runs the compiled loop's differential tests under AddressSanitizer and UndefinedBehaviorSanitizer.

    python -m tests.fuzz.native_differential [PYTEST OPTION ...]

The tests compare C with Python for plain, signed, rate-limited and TCP responses. This script needs GCC.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

import pytest

from gtm.native.build import DNS_LOOP, Library, find_compiler
from tests.fuzz.native_fuzz import FLAGS

TESTS = sorted((Path(__file__).parents[1] / "property").glob("test_dns_native*.py"))


def restart_with_sanitizer() -> None:
    """Replace this process, because AddressSanitizer's runtime must be the first library that it loads."""
    runtime = subprocess.check_output([find_compiler(), "-print-file-name=libasan.so"], text=True).strip()
    environment = {
        "LD_PRELOAD": runtime,
        "ASAN_OPTIONS": "detect_leaks=0",  # the interpreter does not free everything at exit
        "PYTHONMALLOC": "malloc",  # so that the buffers that Python passes to C are checked too
    }
    os.execve(sys.executable, sys.orig_argv, os.environ | environment)


def main() -> int:
    if "libasan" not in os.environ.pop("LD_PRELOAD", ""):
        restart_with_sanitizer()
    del os.environ["ASAN_OPTIONS"]  # the fuzzer's harness, which one test starts, does check for leaks
    with tempfile.TemporaryDirectory() as directory:
        library = Path(directory) / "loop.so"
        DNS_LOOP.compile(library, flags=(*FLAGS, "-fPIC", "-shared"))
        with mock.patch.object(Library, "path", return_value=library):
            # A sanitizer ends the process, so pytest must not capture the descriptor that it reports to.
            return pytest.main(["--capture=sys", *map(str, TESTS), *sys.argv[1:]])


if __name__ == "__main__":
    sys.exit(main())
