# SPDX-License-Identifier: Apache-2.0
"""Atomic writes, change detection and the allow-list HTTP client each have one implementation."""

import re

import pytest

from tests.architecture.tree import modules

RENAME = r"\bos\.(replace|rename)\(|\b\w*(temp|tmp|staged)\w*\.(replace|rename)\([^,]*$"


@pytest.mark.parametrize(
    ("pattern", "owner"),
    [
        (RENAME, "gtm.runtime.files.atomic"),
        (r"\bos\.f(data)?sync\(", "gtm.runtime.files.atomic"),
        (r"\.st_[mc]time_ns\b", "gtm.runtime.files.changes"),
        (r"\binotify_\w+\(", "gtm.runtime.files.write_events"),
        (r"\bAbstractResolver\b|\bCheckedAddresses\(", "gtm.monitor.checks.http_client"),
    ],
)
def test_only_one_module_uses_the_primitive(pattern, owner):
    users = [source.module for source in modules() if re.search(pattern, source.text, re.MULTILINE)]
    assert users == [owner], f"use {owner} instead"
