# SPDX-License-Identifier: Apache-2.0
"""Which identity an agent uses when Envoy could not use the one in its files."""

import pytest

from gtm.identity.sources import svid_files
from gtm.model.errors import ConfigError
from gtm_agent._gateway_identity import GatewayIdentityFiles
from tests.support.company_pki import CompanyPki

SPIFFE_ID = "spiffe://eu.example.com/gtm/gateway/eu"
unusable_files = pytest.mark.parametrize(
    ("options", "cause"),
    [({"bundle": ("intermediate",)}, "lacks the root CA"), ({"key": "P-521"}, "P-521 key")],
    ids=["intermediate", "key-type"],
)


class Directory:
    def __init__(self, path):
        self.pki, self.files, self.kept = CompanyPki(), path / "gateway", path / "state" / "kept"

    def write(self, **options):
        self.pki.write(self.files, SPIFFE_ID, **options)
        return (self.files / "svid.pem").read_bytes()

    def open(self, *, allow_expired=True):
        return GatewayIdentityFiles(self.files, self.kept, allow_expired=allow_expired)


@pytest.fixture
def directory(tmp_path):
    return Directory(tmp_path)


def has_private_key(directory):
    return any(b"PRIVATE KEY" in path.read_bytes() for path in directory.kept.rglob("*") if path.is_file())


def test_the_last_usable_key_stays_across_a_restart_until_the_repair(directory):
    usable, running = directory.write(), directory.open()
    assert running.current().chain_pem == usable
    assert not has_private_key(directory)
    for files in (running, running, directory.open()):
        directory.write(key="P-521")
        assert files.current().chain_pem == files.current().svid_path.read_bytes() == usable
        assert "P-521 key" in str(files.envoy_error)
        assert files.uses_fallback
    assert directory.write() == files.current().chain_pem
    assert not files.envoy_error
    assert not has_private_key(directory)


def test_the_saved_root_completes_a_bundle_that_changed_while_the_agent_was_stopped(directory):
    directory.write()
    directory.open().current()
    files = directory.open()
    for _ in range(2):
        assert directory.write(chain=(), bundle=("intermediate",)) == files.current().chain_pem
        assert directory.pki.root.pem in files.current().bundle_pem
        assert "lacks the root CA" in str(files.envoy_error)
        assert files.uses_fallback
    assert not has_private_key(directory)


@unusable_files
def test_an_agent_without_a_usable_identity_starts_and_follows_renewals(directory, options, cause):
    files = directory.open()
    for _ in range(2):
        assert directory.write(**options) == files.current().chain_pem
        assert cause in str(files.envoy_error)
        assert not files.uses_fallback
    assert directory.write() == files.current().chain_pem
    assert not files.envoy_error


def test_an_expired_identity_gives_way_to_the_unusable_files(directory, monkeypatch):
    usable, files = directory.write(), directory.open()
    files.current()
    unusable = directory.write(key="P-521")
    assert files.current().chain_pem == usable
    monkeypatch.setattr(svid_files.Identity, "is_valid", lambda _identity, _now: False)
    assert files.current().chain_pem == unusable
    assert not files.uses_fallback


@unusable_files
def test_a_check_rejects_the_files(directory, options, cause):
    directory.write(**options)
    with pytest.raises(ConfigError, match=cause):
        directory.open(allow_expired=False).current()
