# SPDX-License-Identifier: Apache-2.0
"""`geoip.bin` locates clients after an upgrade and after a rollback, even if the GeoIP file is gone."""

import json
from ipaddress import ip_address

import pytest

from gtm.dns.geo.background import SAVED_TABLE, BackgroundGeography
from gtm.dns.geo.client_map import compile_client_map
from gtm.dns.geo.location_table import LocationRules, LocationTable, ReadRequest, encode_location_table
from gtm.dns.geo.maxmind import read_geography
from tests.support.regions import NEARBY_REGIONS, regional_world, write_city_file
from tests.upgrade.release import FIXTURES, SCRIPTS, old_release

pytestmark = pytest.mark.integration

CLIENTS = ("20.0.0.1", "20.0.1.1", "30.0.0.1")
"""In Dublin, in Paris, and without a record."""
AREAS = ["british-isles", "western-europe", "unlocated"]


def localities_in(state_dir, spec):
    localities = compile_client_map(spec, BackgroundGeography(state_dir).read(spec))
    return [localities.names[localities.locate(ip_address(client))] for client in CLIENTS]


def test_the_table_of_0_6_0_keeps_clients_in_their_areas_until_the_file_is_read_again():
    state_dir, spec = FIXTURES / "0.6.0" / "geoip", regional_world(NEARBY_REGIONS).client_map().spec
    assert localities_in(state_dir, spec) == AREAS
    assert BackgroundGeography(state_dir).is_provisional(spec)


async def test_the_previous_release_reads_the_saved_table(tmp_path):
    path = write_city_file(tmp_path, [(53.35, -6.26), (48.86, 2.35)])
    spec = regional_world(NEARBY_REGIONS).client_map().spec
    rules = LocationRules.of(spec)
    geography = read_geography(path, rules.places, rules.fallback_index)
    table = LocationTable.of(ReadRequest(str(path), (), rules, ""), geography)
    (tmp_path / SAVED_TABLE).write_bytes(encode_location_table(table))
    path.unlink()
    near = ["british-isles-near-eu-west-1", "western-europe-near-eu-west-3", "unlocated"]
    assert localities_in(tmp_path, spec) == near
    assert not BackgroundGeography(tmp_path).is_provisional(spec)
    spec_json = spec.model_dump_json(by_alias=True, exclude_none=True)
    ran = await old_release().python(SCRIPTS / "geoip_table.py", tmp_path, spec_json, *CLIENTS)
    assert json.loads(ran.out) == AREAS  # The sub-areas come from the sites, which the spec does not hold.
