# SPDX-License-Identifier: Apache-2.0
"""Who may talk to etcd and how: passwords, client certificates, several endpoints, many keys."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.errors import StoreUnavailable
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore, TlsFiles
from gtm.store.protocol import Compare, Listing, Put, RevisionBatch
from tests.support.etcd import EtcdCluster, EtcdTls
from tests.support.pki import make_pki
from tests.support.ports import free_port

pytestmark = pytest.mark.integration


async def _enable_authentication(etcd: EtcdCluster) -> None:
    for command in (
        "user add root:r00t",
        "user grant-role root root",
        "role add gtm",
        "role grant-permission gtm --prefix=true readwrite /gtm/v1/",
        "user add manager:s3cret",
        "user grant-role manager gtm",
        "auth enable",
    ):
        await etcd.ctl(*command.split())


@asynccontextmanager
async def _with_passwords() -> AsyncIterator[EtcdCluster]:
    async with EtcdCluster() as etcd:
        await _enable_authentication(etcd)
        yield etcd


def _with_user(etcd: EtcdCluster, password_file: Path, prefix: str = "/gtm/v1/") -> EtcdStore:
    options = EtcdClientConfig(etcd.endpoints, prefix, username="manager", password_file=password_file)
    return EtcdStore(options, CollectorRegistry())


async def test_a_user_with_a_password_follows_through_restarts_that_forget_its_token(tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("s3cret\n")
    async with _with_passwords() as etcd:
        store = _with_user(etcd, password)
        async with asyncio.timeout(40), aclosing(store.follow()) as items:
            assert isinstance(await anext(items), Listing)
            first = await store.commit([Compare("a", 0)], [Put("a", b"1")])
            assert (await anext(items)).revision == first.revision
            await etcd.members[0].kill()
            await etcd.members[0].start()
            second = await store.commit([Compare("a", first.revision)], [Put("a", b"2")])
            batch = await anext(items)
            assert isinstance(batch, RevisionBatch)
            assert batch.revision == second.revision
        lease = await store.grant(30)
        await etcd.members[0].kill()
        await etcd.members[0].start()
        assert await store.keep_alive(lease)
        await store.revoke(lease)
        await store.close()


async def test_a_wrong_password_and_a_foreign_prefix_are_refused_with_their_remedies(tmp_path: Path) -> None:
    password = tmp_path / "password"
    async with _with_passwords() as etcd:
        store = _with_user(etcd, password)
        with pytest.raises(StoreUnavailable, match=r"password file .*No such file"):
            await store.list()
        password.write_text("guess")
        with pytest.raises(StoreUnavailable, match="check the user name and the password file"):
            await store.list()
        password.write_text("s3cret")
        await store.list()
        foreign = _with_user(etcd, password, prefix="/other/")
        with pytest.raises(StoreUnavailable, match="grant this user's role"):
            await foreign.list()
        nobody = EtcdStore(EtcdClientConfig(etcd.endpoints), CollectorRegistry())
        with pytest.raises(StoreUnavailable, match="etcd requires authentication"):
            await nobody.list()
        for opened in (store, foreign, nobody):
            await opened.close()


async def test_a_user_works_before_and_after_authentication_is_enabled(tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("s3cret")
    async with EtcdCluster() as etcd:
        store = _with_user(etcd, password)
        await store.commit([], [Put("a", b"1")])
        await _enable_authentication(etcd)
        await store.commit([], [Put("a", b"2")])
        await store.close()


def _tls(folder: Path) -> TlsFiles:
    return TlsFiles(folder / "bundle.pem", folder / "svid.pem", folder / "key.pem")


def _replace(folder: Path, source: Path) -> None:
    for name in ("svid.pem", "key.pem", "bundle.pem"):
        (folder / "new").write_bytes((source / name).read_bytes())
        (folder / "new").replace(folder / name)


async def test_client_certificates_open_etcd_and_their_replacement_is_noticed(tmp_path: Path) -> None:
    pki, stranger = make_pki(tmp_path / "ours"), make_pki(tmp_path / "theirs")
    mine = tmp_path / "mine"
    mine.mkdir()
    _replace(mine, stranger.manager().directory)
    async with EtcdCluster(tls=EtcdTls.of(pki.etcd().directory, pki.operator().directory)) as etcd:
        options = EtcdClientConfig(etcd.endpoints, tls=_tls(mine))
        store = EtcdStore(options, CollectorRegistry())
        with pytest.raises(StoreUnavailable):
            await store.list()
        assert not store.reachable()
        _replace(mine, pki.manager().directory)
        async with asyncio.timeout(90), aclosing(store.follow()) as items:
            assert isinstance(await anext(items), Listing)
            first = await store.commit([], [Put("a", b"1")])
            assert (await anext(items)).revision == first.revision
            _replace(mine, pki.manager("m2").directory)  # renewed while in use
            made = [await store.commit([], [Put("a", b"%d" % i)]) for i in range(5)]
            assert [(await anext(items)).revision for _ in made] == [commit.revision for commit in made]
        bare = EtcdStore(
            EtcdClientConfig(etcd.endpoints, tls=TlsFiles(mine / "bundle.pem"), request_timeout_s=1.0),
            CollectorRegistry(),
        )
        with pytest.raises(StoreUnavailable):
            await bare.list()
        await bare.close()
        await store.close()


async def test_missing_certificates_are_named() -> None:
    options = EtcdClientConfig(("127.0.0.1:1",), tls=TlsFiles(Path("/nowhere/bundle.pem")))
    store = EtcdStore(options, CollectorRegistry())
    with pytest.raises(StoreUnavailable, match=r"/nowhere/bundle\.pem"):
        await store.list()
    await store.close()


async def test_a_dead_first_endpoint_is_passed_over() -> None:
    async with EtcdCluster() as etcd:
        dead = f"127.0.0.1:{free_port()}"
        store = EtcdStore(EtcdClientConfig((dead, *etcd.endpoints)), CollectorRegistry())
        async with asyncio.timeout(90), aclosing(store.follow()) as items:
            assert isinstance(await anext(items), Listing)
            made = await store.commit([], [Put("a", b"1")])
            assert (await anext(items)).revision == made.revision
        assert await store.keep_alive(await store.grant(30))
        assert store.reachable()
        await store.close()


async def test_no_endpoint_at_all_is_said_within_the_time_out() -> None:
    registry = CollectorRegistry()
    store = EtcdStore(EtcdClientConfig((f"127.0.0.1:{free_port()}",), request_timeout_s=0.5), registry)
    with pytest.raises(StoreUnavailable, match="no endpoint responded"):
        await store.list()
    assert registry.get_sample_value("gtm_store_reachable") == 0
    await store.close()


async def test_many_keys_are_listed_in_pages_at_one_revision() -> None:
    async with EtcdCluster() as etcd:
        store = EtcdStore(EtcdClientConfig(etcd.endpoints), CollectorRegistry())
        for i in range(25):
            made = await store.commit([], [Put(f"k{i:02}{j:03}", b"x") for j in range(100)])
        stop = asyncio.Event()

        async def write() -> None:
            while not stop.is_set():
                await store.commit([], [Put("z", b"")])

        writing = asyncio.create_task(write())
        listing = await store.list("k")
        stop.set()
        await writing
        assert [entry.key for entry in listing.entries] == [
            f"k{i:02}{j:03}" for i in range(25) for j in range(100)
        ]
        assert listing.revision >= made.revision
        await store.close()
