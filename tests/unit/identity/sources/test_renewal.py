# SPDX-License-Identifier: Apache-2.0
"""Identities are renewed at half of their lifetime, and the file watcher detects the renewal."""

import asyncio
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from gtm.identity.ca.operations import IdentityRequest, identity_request, init_trust_domain
from gtm.identity.sources.file_watcher import IdentityMetrics, watch_identity
from gtm.identity.sources.renewal import renew_due, renew_identities
from gtm.identity.sources.svid_files import Identity, IdentityFiles

DOMAIN = "a.test"


@pytest.fixture
def authority(tmp_path: Path) -> Path:
    init_trust_domain(tmp_path / "a", DOMAIN)
    return tmp_path / "a"


def request(tmp_path: Path, name: str, ttl_s: float = 3600) -> IdentityRequest:
    return identity_request(DOMAIN, "manager", name, tmp_path / name, ttl_s=ttl_s)


def test_only_identities_that_are_due_are_renewed(authority: Path, tmp_path: Path) -> None:
    requests = [request(tmp_path, "m1"), request(tmp_path, "m2")]
    first = renew_due(authority, requests)
    assert first.renewed_requests == tuple(requests)
    assert 0 < first.next_due_in_s <= 1800
    again = renew_due(authority, requests)
    assert (again.renewed_requests, again.errors) == ((), ())
    assert 1500 < again.next_due_in_s <= 1800

    (tmp_path / "m1" / "svid.pem").unlink()
    assert renew_due(authority, requests).renewed_requests == (requests[0],)
    other = identity_request(DOMAIN, "manager", "m3", tmp_path / "m2")
    assert renew_due(authority, [other]).renewed_requests == (other,)


def test_one_failed_renewal_does_not_block_the_others(authority: Path, tmp_path: Path) -> None:
    (tmp_path / "m1").write_text("a file where the folder should be")
    requests = [request(tmp_path, "m1"), request(tmp_path, "m2")]
    renewed = renew_due(authority, requests)
    assert renewed.renewed_requests == (requests[1],)
    assert len(renewed.errors) == 1
    assert str(tmp_path / "m1") in renewed.errors[0]


async def test_identities_are_renewed_and_the_watch_notices(authority: Path, tmp_path: Path) -> None:
    registry = CollectorRegistry()
    wanted = request(tmp_path, "m1", ttl_s=2)
    renew_due(authority, [wanted])
    files = IdentityFiles(wanted.output_directory)
    seen: asyncio.Queue[Identity] = asyncio.Queue()
    renewed: asyncio.Queue[IdentityRequest] = asyncio.Queue()
    renewal = renew_identities(authority, [wanted], on_renewed=renewed.put_nowait)
    watch = watch_identity(files, seen.put_nowait, metrics=IdentityMetrics(registry), poll_s=0.05)
    async with asyncio.timeout(45), asyncio.TaskGroup() as group:
        tasks = [group.create_task(renewal), group.create_task(watch)]
        first, second = await seen.get(), await seen.get()
        assert await renewed.get() == wanted
        for task in tasks:
            task.cancel()
    assert second.not_after > first.not_after
    assert second.key_pem != first.key_pem
    folder = {"folder": str(files.directory)}
    assert registry.get_sample_value("gtm_identity_expires_seconds", folder) >= first.not_after.timestamp()
