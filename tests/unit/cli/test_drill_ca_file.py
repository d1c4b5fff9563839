# SPDX-License-Identifier: Apache-2.0
"""`--ca-file` is copied into the scenario, which limits its size."""

import pytest

from gtm.cli.commands.drill.source import _read_ca
from gtm.model.errors import ConfigError
from tests.support.checked_servers import Ca


def test_a_system_bundle_is_rejected_with_the_flag_and_a_fix(tmp_path):
    pem, path = Ca(tmp_path).pem, tmp_path / "bundle.crt"
    path.write_text(pem * (65_536 // len(pem)))
    assert _read_ca(path) == path.read_text()
    path.write_text(pem * (65_536 // len(pem) + 1))
    with pytest.raises(ConfigError, match=r"^--ca-file \S+bundle.crt: .*omit --ca-file.*SSL_CERT_FILE"):
        _read_ca(path)
