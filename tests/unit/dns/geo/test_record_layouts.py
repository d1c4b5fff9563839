# SPDX-License-Identifier: Apache-2.0
"""MMDB files of several vendors, and files without usable fields."""

from ipaddress import ip_address

import pytest

from gtm.dns.geo.maxmind import GeographyCache
from gtm.dns.table import compile_table
from tests.support.mmdb import write_mmdb
from tests.unit.dns.geo.test_client_map import place, spec


def table_for(path, record):
    write_mmdb(path, {"11.0.0.0/8": record})
    return compile_table([], None, spec(path), geography=GeographyCache().read(spec(path)))


@pytest.mark.parametrize(
    ("record", "locality"),
    [
        (
            {"country": "Germany", "country_code": "DE", "continent": "Europe", "continent_code": "EU"},
            "europe",
        ),
        ({"country": "US", "country_name": "United States", "continent": "NA"}, "america"),
        ({"country": "US", "region": "California", "region_code": "CA"}, "west"),
        ({"country_code": "us", "region_code": "US-CA"}, "west"),
        ({"country_code": "DE", "state1": "Hesse"}, "europe"),
        ({"country_code": "NA"}, "rest"),
        ({"country": {"iso_code": "US"}, "subdivisions": [{"names": {"en": "California"}}]}, "america"),
    ],
)
def test_each_vendors_record_layout_locates_the_client(tmp_path, record, locality):
    assert table_for(tmp_path / "c.mmdb", record).locate(ip_address("11.1.1.1")) == locality


@pytest.mark.parametrize(
    ("record", "warning"),
    [
        ({"autonomous_system_number": 64500}, "has no usable location fields"),
        ({"country": "Germany"}, "has no usable location fields"),
        ("text", "has no usable location fields"),
        (
            {"country_code": "US", "state1": "California"},
            "has no subdivision codes, so no client matches US-CA",
        ),
    ],
)
def test_missing_fields_are_reported(tmp_path, record, warning):
    (finding,) = table_for(tmp_path / "c.mmdb", record).findings
    assert warning in finding


def test_a_complete_file_has_no_warning(tmp_path):
    assert not table_for(tmp_path / "c.mmdb", place("NA", "US", "CA")).findings
