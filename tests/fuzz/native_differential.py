# SPDX-License-Identifier: Apache-2.0
"""Runs the compiled loop's differential tests under AddressSanitizer and UndefinedBehaviorSanitizer.

    python -m tests.fuzz.native_differential [PYTEST OPTION ...]

The tests compare C with Python for plain, signed, rate-limited and TCP responses. This script needs GCC.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from gtm.native.build import DNS_LOOP, PACKAGE, find_compiler
from tests.fuzz.native_fuzz import FLAGS

TESTS = sorted((Path(__file__).parents[1] / "property").glob("test_dns_native*.py"))

# Imports the copy of gtm before pytest puts the repository on the path. The compiler and the fuzzer's
# harness, which some tests start, must not inherit the sanitizer's settings.
RUN_PYTEST = """
import os, sys
del os.environ["LD_PRELOAD"], os.environ["ASAN_OPTIONS"]
sys.path.insert(0, sys.argv.pop(1))
import gtm, pytest
assert gtm.__file__.startswith(sys.path[0])
sys.exit(pytest.main())
"""


def main() -> int:
    """Test a copy of the package, so that no other process ever loads the instrumented library."""
    runtime = subprocess.check_output([find_compiler(), "-print-file-name=libasan.so"], text=True).strip()
    environment = {
        "LD_PRELOAD": runtime,
        "ASAN_OPTIONS": "detect_leaks=0",  # the interpreter does not free everything at exit
        "PYTHONMALLOC": "malloc",  # so that the buffers that Python passes to C are checked too
    }
    with tempfile.TemporaryDirectory() as directory:
        copy = shutil.copytree(PACKAGE, Path(directory) / "gtm")
        DNS_LOOP.compile(
            copy / DNS_LOOP.path().relative_to(PACKAGE), all_compiler_flags=(*FLAGS, "-fPIC", "-shared")
        )
        # A sanitizer ends the process, so pytest must not capture the descriptor that it reports to.
        command = [sys.executable, "-c", RUN_PYTEST, directory, "--capture=sys", *TESTS, *sys.argv[1:]]
        return subprocess.run(command, env=os.environ | environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
