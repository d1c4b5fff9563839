# SPDX-License-Identifier: Apache-2.0
"""Identity directories: errors name the path and the fix, and the last known good identity is kept."""

import asyncio
import os
import shutil
import ssl
import threading
from pathlib import Path

import pytest

from gtm.identity.ca.authority import Authority, IssuedSvid, write_identity
from gtm.identity.mtls.ssl_context import server_ssl_context
from gtm.identity.sources.svid_files import RETRY_INTERVAL_S, IdentityFiles
from gtm.identity.spiffe_id import SpiffeId
from gtm.model.errors import ConfigError
from tests.support.pki import Leaf, forge
from tests.support.skips import not_applicable
from tests.support.waiting import until

ID = SpiffeId("a.test", "/x")


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority.create(tmp_path / "a", "a.test")


@pytest.fixture
def files(authority: Authority, tmp_path: Path) -> IdentityFiles:
    write_identity(tmp_path / "id", authority.issue(ID))
    return IdentityFiles(tmp_path / "id")


def faults(files: IdentityFiles) -> str:
    with pytest.raises(ConfigError) as caught:
        files.load()
    return "\n".join(caught.value.faults)


def put(files: IdentityFiles, chain_and_key: tuple[bytes, bytes]) -> None:
    files.svid_path.write_bytes(chain_and_key[0])
    files.key_path.write_bytes(chain_and_key[1])


def test_a_valid_identity_directory_is_loaded(authority: Authority, files: IdentityFiles) -> None:
    identity = files.load()
    assert identity.spiffe_id == ID
    assert identity.bundle.x509_authorities == authority.bundle().x509_authorities
    assert "PRIVATE" not in repr(identity)


def test_all_missing_files_are_named(tmp_path: Path) -> None:
    found = faults(IdentityFiles(tmp_path / "none"))
    for name in ("svid.pem", "key.pem", "bundle.pem"):
        assert f"{tmp_path / 'none' / name}: missing" in found


@pytest.mark.parametrize("mode", [0o644, 0o640, 0o602])
def test_a_key_that_other_users_can_read_is_rejected(files: IdentityFiles, mode: int) -> None:
    files.key_path.chmod(mode)
    assert f"{files.key_path}: mode {mode:04o} is too permissive; run `chmod 0600" in faults(files)


@pytest.mark.skipif(os.geteuid() != 0, reason=not_applicable("only root may change a file's owner"))
def test_a_mounted_secret_of_another_owner_may_be_readable_by_its_group(files: IdentityFiles) -> None:
    os.chown(files.key_path, 65534, os.getegid())
    files.key_path.chmod(0o440)
    assert files.load().spiffe_id == ID
    files.key_path.chmod(0o444)
    assert "is too permissive" in faults(files)


def test_mismatched_or_unusable_files_are_named_in_the_error(
    files: IdentityFiles, authority: Authority, tmp_path: Path
) -> None:
    good = files.key_path.read_bytes()
    files.key_path.write_bytes(authority.issue(ID).key_pem)
    assert "key does not match svid.pem" in faults(files)
    files.key_path.write_bytes(b"garbage")
    assert "not an unencrypted PEM private key" in faults(files)
    files.key_path.write_bytes(good)
    files.bundle_path.write_bytes(Authority.create(tmp_path / "b", "a.test").bundle().pem())
    assert "does not chain to a CA in bundle.pem" in faults(files)
    files.bundle_path.write_bytes(b"")
    assert str(files.bundle_path) in faults(files)


@pytest.mark.parametrize(
    ("leaf", "reason"),
    [
        (Leaf(uris=(str(ID),), starts_s=-100, ends_s=-10), "expired at .*; renew it"),
        (Leaf(uris=(str(ID),), starts_s=1000), "valid only from .*clock"),
        (Leaf(uris=(str(ID), str(ID))), "exactly one URI SAN"),
        (Leaf(common_name="x"), "exactly one URI SAN"),
    ],
)
def test_invalid_leaves_are_rejected(files: IdentityFiles, tmp_path: Path, leaf: Leaf, reason: str) -> None:
    put(files, forge(tmp_path / "a", leaf))
    with pytest.raises(ConfigError, match=reason):
        files.load()


def test_the_last_good_identity_is_kept_until_the_next_good_one(
    files: IdentityFiles, authority: Authority, tmp_path: Path
) -> None:
    first = files.current()
    assert files.current() is first
    put(files, forge(tmp_path / "a", Leaf(uris=(str(ID),), ends_s=-10)))
    assert files.current() is first
    assert files.current() is first
    assert files.failures == 1
    files.svid_path.unlink()
    assert files.current() is first
    write_identity(files.directory, authority.issue(ID))
    assert files.current() is not first


async def test_rejected_files_are_retried_and_reported_once(files, authority):
    first = files.current()
    renewed = authority.issue(ID)
    write_identity(files.directory, renewed)
    files.key_path.chmod(0o644)
    assert files.current() is first
    await asyncio.sleep(RETRY_INTERVAL_S)
    assert files.current() is first
    assert files.failures == 1

    files.key_path.chmod(0o600)  # This changes neither the size nor the modification time.
    await until(lambda: files.current() is not first)
    assert (files.current().chain_pem, files.last_error) == (renewed.chain_pem, "")


def test_current_raises_until_a_valid_identity_has_been_loaded(files: IdentityFiles) -> None:
    good = files.key_path.read_bytes()
    files.key_path.write_bytes(b"")
    with pytest.raises(ConfigError):
        files.current()
    files.key_path.write_bytes(good)
    assert files.current().spiffe_id == ID


def test_readers_never_see_mismatched_files_while_identities_are_replaced(
    files: IdentityFiles, authority: Authority
) -> None:
    done = threading.Event()

    def replace_many() -> None:
        for _ in range(40):
            write_identity(files.directory, authority.issue(ID))
        done.set()

    writer = threading.Thread(target=replace_many)
    writer.start()
    try:
        while not done.is_set():
            assert files.load().spiffe_id == ID
            assert files.current().spiffe_id == ID
    finally:
        writer.join()
    assert files.failures == 0
    left = [path.name for path in files.directory.iterdir() if path.name.startswith(".")]
    assert len(left) == 3, "the link, this generation and the one before"


def mount(folder: Path, issued: IssuedSvid, generation: int) -> None:
    """Update the directory as a kubelet updates a mounted Secret. The old files are deleted at once."""
    fresh = folder / f"..2026_12_17_{generation}"
    fresh.mkdir(parents=True)
    for name, content in (
        ("tls.crt", issued.chain_pem),
        ("tls.key", issued.key_pem),
        ("ca.crt", issued.bundle_pem),
    ):
        (fresh / name).write_bytes(content)
        (fresh / name).chmod(0o400)
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    before = folder / os.readlink(folder / "..data") if (folder / "..data").is_symlink() else None
    (folder / "..data_tmp").symlink_to(fresh.name)
    (folder / "..data_tmp").rename(folder / "..data")
    if before:
        shutil.rmtree(before)


def test_a_mounted_secret_is_followed_while_it_is_swapped(authority: Authority, tmp_path: Path) -> None:
    folder = tmp_path / "secret"
    mount(folder, authority.issue(ID), 0)
    files = IdentityFiles(folder)
    assert files.current().spiffe_id == ID
    context = server_ssl_context(files)
    last = authority.issue(ID)
    writer = threading.Thread(
        target=lambda: [mount(folder, each, n) for n, each in enumerate([authority.issue(ID), last], start=1)]
    )
    writer.start()
    while writer.is_alive():
        assert files.current().spiffe_id == ID
        context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)
    writer.join()
    assert files.current().chain_pem == last.chain_pem
    assert files.failures == 0


def test_an_operator_may_put_plain_files_over_the_links(files: IdentityFiles, authority: Authority) -> None:
    fresh = authority.issue(ID)
    for path, content in ((files.svid_path, fresh.chain_pem), (files.key_path, fresh.key_pem)):
        path.unlink()
        path.write_bytes(content)
        path.chmod(0o600)
    assert files.load().chain_pem == fresh.chain_pem
    write_identity(files.directory, authority.issue(ID))
    assert files.load().chain_pem != fresh.chain_pem
    assert files.svid_path.is_symlink()
