# SPDX-License-Identifier: Apache-2.0
"""Managers do not import the publishing dependencies at startup, and neither do DNS workers."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize("module", ["gtm.manager.app", "gtm.dns.worker"])
def test_dnspython_is_not_imported_at_start(module: str) -> None:
    code = f"import sys, {module}; sys.exit('dns' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], timeout=50, check=False).returncode == 0
