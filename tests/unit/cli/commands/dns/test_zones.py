# SPDX-License-Identifier: Apache-2.0
"""A zone export with --dnssec-keys is never unsigned."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from gtm.cli.app import app


@pytest.mark.parametrize(
    ("directory", "message"), [("missing", "no such directory"), ("empty", "has no key"), ("bad", ".private")]
)
def test_an_export_without_usable_keys_fails(tmp_path: Path, directory: str, message: str) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "bad").mkdir()
    (tmp_path / "bad/Ke.test.+013+00001.private").touch()
    zone = tmp_path / "zone"
    zone.write_text("@ 60 SOA ns admin 1 60 60 600 60\n@ 60 NS ns\nns 60 A 192.0.2.1\n")
    flags = ["--zone", f"e.test={zone}", "--dnssec-keys", str(tmp_path / directory)]
    result = CliRunner().invoke(app, ["dns", "export", "e.test", *flags])
    assert (result.exit_code, result.stdout) == (2, "")
    assert message in result.stderr
