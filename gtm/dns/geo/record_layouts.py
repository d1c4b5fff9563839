# SPDX-License-Identifier: Apache-2.0
"""Reads the place from an MMDB record, in MaxMind's nested layout or in a flat layout. Pure.

DB-IP and IP2Location use the nested layout. IPinfo and ip-location-db use flat ones.
"""

from collections.abc import Mapping
from typing import NamedTuple

from gtm.model.geography.areas import UNLOCATED, area_of_coordinates
from gtm.model.geography.sub_areas import SubAreaFinder

_COUNTRIES = {
    "AF": "AO BF BI BJ BW CD CF CG CI CM CV DJ DZ EG EH ER ET GA GH GM GN GQ GW KE KM LR LS LY MA MG ML MR "
    "MU MW MZ NA NE NG RE RW SC SD SH SL SN SO SS ST SZ TD TG TN TZ UG YT ZA ZM ZW",
    "AN": "AQ BV GS HM TF",
    "AS": "AE AF AM AZ BD BH BN BT CC CN GE HK ID IL IN IO IQ IR JO JP KG KH KP KR KW KZ LA LB LK MM MN MO "
    "MV MY NP OM PH PK PS QA SA SG SY TH TJ TM TR TW UZ VN YE",
    "EU": "AD AL AT AX BA BE BG BY CH CY CZ DE DK EE ES FI FO FR GB GG GI GR HR HU IE IM IS IT JE LI LT LU "
    "LV MC MD ME MK MT NL NO PL PT RO RS RU SE SI SJ SK SM UA VA XK",
    "NA": "AG AI AW BB BL BM BQ BS BZ CA CR CU CW DM DO GD GL GP GT HN HT JM KN KY LC MF MQ MS MX NI PA PM "
    "PR SV SX TC TT US VC VG VI",
    "OC": "AS AU CK CX FJ FM GU KI MH MP NC NF NR NU NZ PF PG PN PW SB TK TL TO TV UM VU WF WS",
    "SA": "AR BO BR CL CO EC FK GF GY PE PY SR UY VE",
}
_CONTINENTS = {country: continent for continent, codes in _COUNTRIES.items() for country in codes.split()}
"""The continent of each country, for databases that have only countries."""

PLACE_KEYS = (
    *("continent", "country", "registered_country", "subdivisions", "location", "code", "iso_code"),
    *("continent_code", "country_code", "region_code", "latitude", "longitude", "lat", "lng"),
)
"""The keys that `place_from_mmdb_record` reads, at any depth."""
_COORDINATE_TYPES = (float, int, str)
"""IPinfo writes coordinates as strings."""
_Codes = tuple[str, str, tuple[str, ...]]


class GeoIpCodes(NamedTuple):
    """Location codes, each empty if unknown. The most specific subdivision is first."""

    continent: str = ""
    country: str = ""
    subdivisions: tuple[str, ...] = ()
    area: str = ""
    """The built-in area of the record's coordinates."""
    sub_area: str = ""
    """The part of that area around a site, if the coordinates are in one."""


def place_from_mmdb_record(record: object, sub_areas: SubAreaFinder | None = None) -> GeoIpCodes:
    if not isinstance(record, dict):
        return GeoIpCodes()
    codes = _nested_place(record)
    return GeoIpCodes(*(codes if any(codes) else _flat_place(record)), *_areas(record, sub_areas))


def _areas(record: Mapping[str, object], sub_areas: SubAreaFinder | None) -> tuple[str, str]:
    """Return the area and the sub-area."""
    location = record.get("location")
    fields = location if isinstance(location, dict) else record
    latitude, longitude = fields.get("latitude"), fields.get("longitude")
    if latitude is None:
        latitude, longitude = fields.get("lat"), fields.get("lng")
    if not (isinstance(latitude, _COORDINATE_TYPES) and isinstance(longitude, _COORDINATE_TYPES)):
        return "", ""
    try:
        north, east = float(latitude), float(longitude)
    except ValueError:
        return "", ""
    area = area_of_coordinates(north, east)
    if area == UNLOCATED:
        return "", ""
    return area, sub_areas.find(area, north, east) if sub_areas else ""


def _nested_place(record: Mapping[str, object]) -> _Codes:
    """Use the registered country if the client's country is unknown."""
    country = _text(record.get("country"), "iso_code") or _text(record.get("registered_country"), "iso_code")
    subdivisions = record.get("subdivisions")
    codes = (
        [_text(subdivision, "iso_code") for subdivision in reversed(subdivisions)]
        if isinstance(subdivisions, list)
        else []
    )
    return _text(record.get("continent"), "code"), country, tuple(filter(None, codes))


def _flat_place(record: Mapping[str, object]) -> _Codes:
    """`country` and `continent` hold codes in some databases, and names in others."""
    country = _two_letter_code(record, "country_code") or _two_letter_code(record, "country")
    continent = _two_letter_code(record, "continent_code") or _two_letter_code(record, "continent")
    region = _text(record, "region_code").upper().removeprefix(f"{country}-")
    return continent or _CONTINENTS.get(country, ""), country, (region,) if region else ()


def _two_letter_code(record: Mapping[str, object], key: str) -> str:
    value = _text(record, key)
    return value.upper() if len(value) == 2 and value.isascii() and value.isalpha() else ""


def _text(mmdb_record: object, key: str) -> str:
    value = mmdb_record.get(key) if isinstance(mmdb_record, dict) else None
    return value if isinstance(value, str) else ""
