# SPDX-License-Identifier: Apache-2.0
"""The agent follows and saves the Cluster's private ranges, and reports the ports that deny callers."""

import asyncio
from contextlib import asynccontextmanager
from ipaddress import ip_network
from types import SimpleNamespace

from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm_agent.gateways import private_ranges
from gtm_agent.gateways.private_ranges import FILE_NAME, PrivateRangesWatcher
from tests.support.waiting import until
from tests.unit.model.test_private_ranges import stored_cluster

OFFICE = "198.51.100.0/24"


@asynccontextmanager
async def watching(state_dir):
    """Yield a view of etcd that has listed nothing yet, and the lists that the gateways get."""
    view, lists = SimpleNamespace(world=World(), listed=asyncio.Event()), []
    task = asyncio.create_task(PrivateRangesWatcher("eu", state_dir, lists.append).run(view))
    try:
        yield view, lists
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_the_first_list_comes_from_etcd_and_outlasts_a_restart_without_etcd(tmp_path, monkeypatch):
    monkeypatch.setattr(private_ranges, "FIRST_READ_TIMEOUT_S", 3600)
    async with watching(tmp_path) as (view, lists):
        await asyncio.sleep(0.05)
        assert lists == [], "the default ranges alone would lock out the listed callers"
        cluster = stored_cluster(OFFICE)
        view.world = World(documents=Map({cluster.key: cluster}))
        view.listed.set()
        await until((tmp_path / FILE_NAME).exists)
        assert set(lists) == {(ip_network(OFFICE),)}
    async with watching(tmp_path) as (_, lists):
        await until(lambda: len(lists) > 1)
        assert set(lists) == {(ip_network(OFFICE),)}


async def test_without_etcd_or_a_usable_file_only_the_default_ranges_apply(tmp_path, monkeypatch):
    monkeypatch.setattr(private_ranges, "FIRST_READ_TIMEOUT_S", 0.01)
    (tmp_path / FILE_NAME).write_text(f"{OFFICE},damaged")
    async with watching(tmp_path) as (_, lists):
        await until(lambda: bool(lists))
        assert set(lists) == {()}
