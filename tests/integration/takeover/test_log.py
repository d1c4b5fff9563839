# SPDX-License-Identifier: Apache-2.0
"""Damage to a write-ahead log that a real etcd wrote."""

import asyncio
import json
import re
import shutil
import struct
import subprocess
from itertools import pairwise
from pathlib import Path

import pytest

from gtm.model.errors import GtmError, GuardRefused
from gtm.store import keys
from gtm.store.protocol import Put
from gtm.takeover.data_dir import commit_log, database_path, inspect_log, log_files
from gtm.takeover.member_state import probe
from gtm.takeover.seed import read_snapshot
from gtm.takeover.takeover import Stage, plan_takeover
from tests.integration.takeover.machines import Machines

pytestmark = pytest.mark.integration


def frames(content):
    offsets = [0]
    while length := struct.unpack_from("<I", content + bytes(16), offsets[-1])[0]:
        offsets.append(offsets[-1] + 8 + length + -length % 8)
    return [content[start:end].ljust(end - start, b"\0") for start, end in pairwise(offsets)]


def flip(content, bit):
    changed = bytearray(content)
    changed[bit // 8] ^= 1 << bit % 8
    return bytes(changed)


def write_log(directory, *contents):
    (directory / "member/wal").mkdir(parents=True, exist_ok=True)
    for number, content in enumerate(contents):
        (directory / f"member/wal/{number}.wal").write_bytes(content)
    return log_files(directory)[-1]


def assert_refused(directory, *contents):
    write_log(directory, *contents)
    with pytest.raises(GtmError, match="--snapshot"):
        commit_log(directory)
    assert tuple(path.read_bytes() for path in log_files(directory)) == contents


@pytest.fixture(scope="module")
def records(tmp_path_factory):
    """The frames of a log whose last entry spans several sectors."""
    directory = tmp_path_factory.mktemp("etcd")

    async def write():
        async with Machines(directory, ("us",)) as machines, machines.client("us") as client:
            await client.store.commit([], [Put("demand/large", b"large" * 500)])
            await client.store.commit([], [Put("demand/next", b"")])

    asyncio.run(write())
    found = frames(log_files(directory / "us")[-1].read_bytes().rstrip(b"\0"))
    return found[: next(index for index, frame in enumerate(found) if b"largelarge" in frame) + 1]


@pytest.mark.parametrize("index", [3, 4, 9, 10, -2, -1])
def test_any_flipped_bit_is_refused(tmp_path, records, index):
    content, start = b"".join(records) + bytes(4096), len(b"".join(records[:index]))
    length = 8 + struct.unpack_from("<I", records[index])[0]
    for bit in range(8 * start, 8 * (start + min(length, 24))):
        assert_refused(tmp_path, flip(content, bit))


def test_holes_and_other_formats_are_refused(tmp_path, records):
    content = b"".join(records)
    assert_refused(tmp_path, content[:512] + bytes(512) + content[1024:])
    assert_refused(tmp_path, b"".join([*records[:9], bytes(len(records[9])), *records[10:]]))
    assert_refused(tmp_path, b"".join([*records[:9], *records[10:]]))
    for unknown in (b"", bytes(4096), b"WAL2" + content, b"another format" * 100):
        assert_refused(tmp_path, unknown)
    assert_refused(tmp_path, content[:-600], content)


def test_a_torn_last_record_is_dropped_after_a_copy(tmp_path, records):
    content, intact = b"".join(records), b"".join(records[:-1])
    sector = len(intact) // 512 * 512 + 512
    torn_logs = [
        *(content[:end] + bytes(4096) for end in range(len(intact) + 1, len(intact) + 25)),
        content[: sector + 512],
        content[: sector + 512] + bytes(512) + content[sector + 1024 :],
        intact.ljust(sector, b"\0") + content[sector:],
    ]
    for number, torn in enumerate(torn_logs):
        directory = tmp_path / str(number)
        path = write_log(directory, torn)
        commit_log(directory)
        assert path.read_bytes().startswith(intact)
        assert b"large" not in path.read_bytes()
        assert json.loads(inspect_log(directory)) == {"has_vote": True}
        (copy,) = directory.glob("original-*")
        assert log_files(copy)[-1].read_bytes() == torn


async def test_a_damaged_log_leaves_the_member_running_and_the_suggested_snapshot_works(tmp_path):
    async with Machines(tmp_path) as machines:
        before = await machines.world("us")
        await machines.lose("eu", survivor="us")
        with log_files(tmp_path / "us")[-1].open("r+b") as log:
            damaged = flip(log.read(512), 16 * 8 + 20)
            log.seek(0)
            log.write(damaged)
        with pytest.raises(GuardRefused, match="log is damaged") as refusal:
            await machines.take_over("us")
        assert await probe(machines.sites["eu"].others[0], 30)
        snapshot = re.search("`gtm takeover us --snapshot (.*)`", str(refusal.value))[1]
        await machines.take_over("us", read_snapshot(Path(snapshot), keys.DEFAULT_PREFIX))
        assert (await machines.world("us")).documents == before.documents
        (old,) = (tmp_path / "us").glob("set-aside-*")
        assert log_files(old)[-1].read_bytes().startswith(damaged)


async def test_a_promotion_that_the_database_lacks_is_read_from_the_log(tmp_path):
    """etcd 3.5.1 to 3.5.19 leave such a database. With other versions, the test edits it."""
    async with Machines(tmp_path) as machines:
        await machines.lose("eu", survivor="us")
        await machines.take_over("us")
        await machines.rejoin("eu")
        for name in machines.sites:
            async with machines.client(name) as client:
                await client.flush()
        await machines.add_service("us", "last")
        await machines.processes.kill("eu", "us")
        for name, site in machines.sites.items():
            path = database_path(tmp_path / name)
            content = path.read_bytes()
            attributes = rb'"name":"eu","clientURLs":\[.*?\]'
            path.write_bytes(re.sub(attributes, lambda old: b'"isLearner":true'.ljust(len(old[0])), content))
            assert b'"isLearner":true' in path.read_bytes()
            plan = await plan_takeover(site)
            assert (plan.stage, plan.seed) == (Stage.NEW, None)
            path.write_bytes(content)
        for name in machines.sites:
            await machines.take_over(name)
            assert "last" in {key.name for key in (await machines.world(name)).global_services()}
            await machines.processes.kill(name)


@pytest.fixture
def leave_free_space(tmp_path):
    """Put `tmp_path` on its own file system, and return a function that shrinks it."""
    mount = ["mount", "-t", "tmpfs", "-o", "size=1g", "tmpfs", tmp_path]
    if subprocess.run(mount, check=False).returncode:
        pytest.skip("needs root to mount a file system")

    def resize(free_bytes):
        size = shutil.disk_usage(tmp_path).used + free_bytes
        subprocess.run(["mount", "-o", f"remount,size={size}", tmp_path], check=True)

    yield resize
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


def test_a_copy_never_takes_the_space_of_the_next_log_file(tmp_path, records, leave_free_space):
    content = b"".join(records)
    leave_free_space(len(content) + 60_000_000)
    assert_refused(tmp_path, content)
    assert [path.name for path in tmp_path.iterdir()] == ["member"]


async def test_a_full_disk_leaves_the_member_running_and_the_suggested_snapshot_works(
    tmp_path, leave_free_space
):
    async with Machines(tmp_path) as machines:
        before = await machines.world("us")
        await machines.lose("eu", survivor="us")
        leave_free_space(150_000_000)
        with pytest.raises(GuardRefused, match="150 MB") as refusal:
            await machines.take_over("us")
        assert await probe(machines.sites["eu"].others[0], 30)
        snapshot = re.search("`gtm takeover us --snapshot (.*)`", str(refusal.value))[1]
        await machines.take_over("us", read_snapshot(Path(snapshot), keys.DEFAULT_PREFIX))
        assert (await machines.world("us")).documents == before.documents
        assert (await plan_takeover(machines.sites["us"])).stage is Stage.COMMITTED
