# SPDX-License-Identifier: Apache-2.0
"""Assignments are built while a GeoIP file is being read, and get its prefixes afterwards."""

import asyncio
import threading
from dataclasses import replace

from prometheus_client import CollectorRegistry

from gtm.dns.geo.client_map import locality_names, places_of
from gtm.dns.geo.maxmind import GeographyCache, read_geography
from gtm.manager.outputs.xds import AssignmentOutput, ClientMapCache, assignment_view_name
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import ClientMap
from gtm.runtime.waiting import cancel_and_wait
from gtm.xds.resource import LISTENER, ROUTE
from gtm.xds.server.snapshot_cache import SnapshotCache
from tests.benchmarks.assignments import reachable_world
from tests.benchmarks.routing_worlds import Size
from tests.support.mmdb import write_mmdb
from tests.support.regions import NEARBY_REGIONS, regional_world, write_city_file
from tests.support.waiting import until


class SlowDisk(GeographyCache):
    def __init__(self):
        super().__init__()
        self.may_read = threading.Event()

    def read(self, spec):
        self.may_read.wait()
        return super().read(spec)


async def test_a_slow_geoip_file_delays_no_assignment_and_changes_only_the_prefixes(tmp_path):
    file, disk, snapshots = tmp_path / "country.mmdb", SlowDisk(), SnapshotCache()
    write_mmdb(file, {"198.51.100.0/24": {"country": {"iso_code": "JP"}}})
    areas = ClientMap.model_validate({"metadata": {"name": "default"}, "spec": {"maxmind": str(file)}})
    world = reachable_world(Size(services=2, clusters=2, presence=1))
    world = world.evolve(documents=world.documents.set(areas.key, areas))
    output = AssignmentOutput(snapshots, CollectorRegistry(), geography_cache=disk)
    task, view = asyncio.create_task(output.run()), assignment_view_name("c000")

    def has_prefix(address):
        return address in snapshots.get(view).of(LISTENER)["public"].body

    try:
        output.publish(next_cycle(Cycle(), world))
        await until(lambda: output.settled)
        routes = snapshots.get(view).of(ROUTE)
        assert not has_prefix(b"198.51.100.0")
        assert "is not loaded" in output.findings["c000"][0]
        disk.may_read.set()
        await until(lambda: has_prefix(b"198.51.100.0"))
        assert not any("is not loaded" in finding for finding in output.findings["c000"])
        write_mmdb(tmp_path / "new.mmdb", {"203.0.113.0/24": {"country": {"iso_code": "MX"}}})
        (tmp_path / "new.mmdb").replace(file)
        output.refresh()
        await until(lambda: has_prefix(b"203.0.113.0"))
        assert snapshots.get(view).of(ROUTE) == routes
    finally:
        disk.may_read.set()
        await cancel_and_wait(task)


def test_a_new_site_compiles_no_prefixes_until_the_file_has_been_read_again(tmp_path):
    path, disk = write_city_file(tmp_path, [(53.35, -6.26)]), GeographyCache()

    def read_for(spec):
        geography = replace(read_geography(path, places_of(spec), 0), locality_names=locality_names(spec))
        disk.read = lambda _: geography

    before, after = (
        regional_world(sites).client_map().spec for sites in (NEARBY_REGIONS[1:], NEARBY_REGIONS)
    )
    cache = ClientMapCache(disk)
    read_for(before)
    ranges = cache.read(before)
    assert cache.read(after) is ranges
    read_for(after)
    assert "british-isles-near-eu-west-1" in dict(cache.read(after).tags.networks)
