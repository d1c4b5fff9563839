# SPDX-License-Identifier: Apache-2.0
"""The background reader of GeoIP files, with its child process and its saved table."""

import asyncio
import os
import signal
import sys
from contextlib import asynccontextmanager
from ipaddress import ip_address

import msgspec
import pytest

from gtm.dns.geo.background import SAVED_TABLE, BackgroundGeography
from gtm.dns.geo.client_map import compile_client_map
from gtm.dns.geo.location_table import LocationRules, ReadRequest
from gtm.model.document import ClientMapSpec
from gtm.runtime.waiting import cancel_and_wait
from tests.support.geoip_reader import (
    FIRST_CLIENT,
    FRANKFURT,
    NEW_YORK,
    is_reader,
    reader_paused,
    replace_large_file,
)
from tests.support.mmdb import write_mmdb
from tests.support.waiting import until

pytestmark = pytest.mark.integration

GERMANY = {"name": "germany", "locality": {"region": "eu"}, "countries": ["DE"]}


def map_of(directory, *localities):
    return ClientMapSpec.model_validate({"maxmind": str(directory / "city.mmdb"), "localities": localities})


def locality(geography, spec):
    localities = compile_client_map(spec, geography.read(spec))
    return localities.names[localities.locate(ip_address(FIRST_CLIENT))]


@asynccontextmanager
async def following(state_dir, spec, on_change=lambda: None):
    geography = BackgroundGeography(state_dir)
    geography.follow(spec)
    task = asyncio.create_task(geography.run(on_change))
    try:
        yield geography
        assert not task.done()
    finally:
        await cancel_and_wait(task)


async def test_the_saved_table_outlasts_a_missing_file_and_edited_localities(tmp_path):
    spec, edited = map_of(tmp_path), map_of(tmp_path, GERMANY)
    write_mmdb(tmp_path / "city.mmdb", {"10.0.0.0/8": FRANKFURT})
    async with following(tmp_path, spec):
        await until((tmp_path / SAVED_TABLE).exists)
    (tmp_path / "city.mmdb").rename(tmp_path / "away.mmdb")
    async with following(tmp_path, edited) as geography:
        assert locality(geography, edited) == "western-europe"
        assert (geography.is_provisional(spec), geography.is_provisional(edited)) == (False, True)
        await until(lambda: bool(geography.alerts()))
        assert "No such file or directory" in geography.alerts()[0].message
        assert geography.alerts()[0].kind == "geoip-file"
        (tmp_path / "away.mmdb").rename(tmp_path / "city.mmdb")
        await until(lambda: locality(geography, edited) == "germany")
        assert not geography.alerts()
        assert not geography.is_provisional(edited)
        assert locality(geography, spec) == "unlocated"


async def test_a_file_without_locations_keeps_the_last_table(tmp_path):
    spec = map_of(tmp_path)
    write_mmdb(tmp_path / "city.mmdb", {"10.0.0.0/8": FRANKFURT})
    async with following(tmp_path, spec) as geography:
        await until((tmp_path / SAVED_TABLE).exists)
        write_mmdb(tmp_path / "city.mmdb", {"10.0.0.0/8": {"autonomous_system_number": 64500}})
        await until(lambda: bool(geography.alerts()))
        assert "lacks the location fields" in geography.alerts()[0].message
        assert geography.alerts()[0].kind == "geoip-file"
        assert locality(geography, spec) == "western-europe"


async def test_a_damaged_saved_table_is_replaced(tmp_path):
    spec, saved = map_of(tmp_path), tmp_path / SAVED_TABLE
    write_mmdb(tmp_path / "city.mmdb", {"10.0.0.0/8": FRANKFURT})
    async with following(tmp_path, spec):
        await until(saved.exists)
    content = saved.read_bytes()
    saved.write_bytes(content[:-3] + b"\x01" + content[-2:])
    async with following(tmp_path, spec) as geography:
        assert geography.read(spec) is None
        await until(lambda: saved.read_bytes() == content)


async def test_a_table_that_cannot_be_saved_is_used(tmp_path):
    spec = map_of(tmp_path)
    write_mmdb(tmp_path / "city.mmdb", {"10.0.0.0/8": FRANKFURT})
    (tmp_path / SAVED_TABLE).mkdir()
    async with following(tmp_path, spec) as geography:
        await until(lambda: bool(geography.alerts()))
        assert geography.alerts()[0].message.startswith("cannot save")
        assert locality(geography, spec) == "western-europe"


async def test_a_file_that_is_overwritten_during_the_read_is_read_again(tmp_path):
    path, spec, seen = tmp_path / "city.mmdb", map_of(tmp_path), []
    replace_large_file(path, FRANKFURT, NEW_YORK)
    async with following(tmp_path, spec, lambda: seen.append(locality(geography, spec))) as geography:
        async with reader_paused(os.getpid()) as pid:
            write_mmdb(path, {"10.0.0.0/8": NEW_YORK})
            await until(lambda: bool(seen))
            await until(lambda: not is_reader(pid))
        assert seen == ["northeastern-us"]


async def test_a_killed_reader_raises_an_alert(tmp_path):
    replace_large_file(tmp_path / "city.mmdb", FRANKFURT, NEW_YORK)
    async with following(tmp_path, map_of(tmp_path)) as geography:
        async with reader_paused(os.getpid()) as pid:
            assert geography.is_first_read_pending
            os.kill(pid, signal.SIGKILL)
            await until(lambda: bool(geography.alerts()))
        assert "ended with SIGKILL" in geography.alerts()[0].message
        assert not geography.is_first_read_pending
        geography.follow(None)
        assert not geography.alerts()


async def test_the_reader_exits_when_its_parent_is_gone(tmp_path):
    spec = map_of(tmp_path)
    replace_large_file(tmp_path / "city.mmdb", FRANKFURT, NEW_YORK)
    pipe = asyncio.subprocess.PIPE
    reader = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "gtm.dns.geo.reader_process", stdin=pipe, stdout=pipe
    )
    request = msgspec.json.encode(ReadRequest(spec.maxmind, (), LocationRules.of(spec), ""))
    output, _ = await reader.communicate(request + b"\n")
    assert (reader.returncode, output) == (1, b"")
