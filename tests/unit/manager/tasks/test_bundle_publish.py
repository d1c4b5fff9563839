# SPDX-License-Identifier: Apache-2.0
"""Managers whose bundle files differ for a time don't overwrite each other in turns."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from gtm.federation.bundle import parse_bundle
from gtm.identity.ca.authority import Authority
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.manager.tasks.bundle_publish import must_publish, publish_own_bundle
from gtm.store import keys
from gtm.store.follower import Follower
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Put
from tests.support.following import Seen
from tests.support.pki import CONTROL, make_pki


@pytest.fixture(scope="module")
def anchors(tmp_path_factory: pytest.TempPathFactory) -> tuple[bytes, bytes]:
    folder = tmp_path_factory.mktemp("ca")
    old, new = (Authority.create(folder / name, CONTROL).bundle() for name in ("old", "new"))
    return old.x509_authorities[0], new.x509_authorities[0]


def _bundle(*authorities: bytes) -> Bundle:
    return Bundle(CONTROL, authorities)


def test_what_isnt_there_or_cant_be_read_is_written(anchors: tuple[bytes, bytes]) -> None:
    own = _bundle(anchors[0])
    assert must_publish(own, None, None)
    assert must_publish(own, None, render_bundle(own))
    assert must_publish(own, "{", None)


def test_a_start_adds_anchors_but_takes_none_away(anchors: tuple[bytes, bytes]) -> None:
    old, new = anchors
    assert must_publish(_bundle(old, new), render_bundle(_bundle(old)), None)
    assert not must_publish(_bundle(old), render_bundle(_bundle(old, new)), None)


def test_a_change_of_the_own_file_is_said_once(anchors: tuple[bytes, bytes]) -> None:
    old, new = anchors
    both, stored = _bundle(old, new), render_bundle(_bundle(old))
    assert must_publish(both, stored, render_bundle(_bundle(old)))
    assert must_publish(_bundle(new), render_bundle(both), render_bundle(both))
    assert not must_publish(_bundle(old), render_bundle(both), render_bundle(_bundle(old)))


@asynccontextmanager
async def _publishing(store: MemoryStore, identity: IdentityFiles) -> AsyncIterator[Seen]:
    seen = Seen()
    follower = Follower(store, registry=CollectorRegistry())
    tasks = [
        asyncio.create_task(follower.run(seen)),
        asyncio.create_task(publish_own_bundle(identity, store, follower, check_interval_s=0.02)),
    ]
    try:
        yield seen
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def test_the_bundle_is_published_and_comes_back_after_a_wipe(tmp_path: Path) -> None:
    pki, store = make_pki(tmp_path), MemoryStore()
    async with _publishing(store, pki.manager()) as seen:
        world = await seen.until(lambda world: CONTROL in world.trust)
        text = world.trust[CONTROL]
        assert parse_bundle(text, CONTROL).x509_authorities == pki.control.bundle().x509_authorities
        for damage in (Put(keys.trust(CONTROL), b"garbage"), Delete(keys.trust(CONTROL))):
            await store.commit([], [damage])
            await seen.until(lambda world: world.trust.get(CONTROL) != text)
            await seen.until(lambda world: world.trust.get(CONTROL) == text)


async def test_two_managers_with_different_files_come_to_rest(tmp_path: Path) -> None:
    pki, store = make_pki(tmp_path), MemoryStore()
    old, new = pki.manager("m1"), pki.manager("m2")
    other = Authority.create(tmp_path / "other", CONTROL).bundle()
    path = new.directory / "bundle.pem"
    path.write_bytes(path.read_bytes() + other.pem())
    async with _publishing(store, old) as seen, _publishing(store, new):
        await seen.until(lambda world: CONTROL in world.trust and other_in(world.trust[CONTROL], other))
        settled = (await store.list()).revision
        with pytest.raises(TimeoutError):
            await seen.until(lambda world: world.position.revision > settled, deadline_s=0.5)


def other_in(text: str, other: Bundle) -> bool:
    return other.x509_authorities[0] in parse_bundle(text, CONTROL).x509_authorities
