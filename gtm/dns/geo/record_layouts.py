# SPDX-License-Identifier: Apache-2.0
"""Reads the place from an MMDB record, in MaxMind's nested layout or in a flat layout. Pure.

DB-IP and IP2Location use the nested layout. IPinfo and ip-location-db use flat ones.
"""

from collections.abc import Mapping
from typing import NamedTuple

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


class GeoIpCodes(NamedTuple):
    """Location codes, each empty if unknown. The most specific subdivision is first."""

    continent: str = ""
    country: str = ""
    subdivisions: tuple[str, ...] = ()


def place_from_mmdb_record(record: object) -> GeoIpCodes:
    if not isinstance(record, dict):
        return GeoIpCodes()
    nested = _nested_place(record)
    return nested if any(nested) else _flat_place(record)


def _nested_place(record: Mapping[str, object]) -> GeoIpCodes:
    """Use the registered country if the client's country is unknown."""
    country = _text(record.get("country"), "iso_code") or _text(record.get("registered_country"), "iso_code")
    subdivisions = record.get("subdivisions")
    codes = (
        [_text(subdivision, "iso_code") for subdivision in reversed(subdivisions)]
        if isinstance(subdivisions, list)
        else []
    )
    return GeoIpCodes(_text(record.get("continent"), "code"), country, tuple(filter(None, codes)))


def _flat_place(record: Mapping[str, object]) -> GeoIpCodes:
    """`country` and `continent` hold codes in some databases, and names in others."""
    country = _two_letter_code(record, "country_code") or _two_letter_code(record, "country")
    continent = _two_letter_code(record, "continent_code") or _two_letter_code(record, "continent")
    region = _text(record, "region_code").upper().removeprefix(f"{country}-")
    return GeoIpCodes(continent or _CONTINENTS.get(country, ""), country, (region,) if region else ())


def _two_letter_code(record: Mapping[str, object], key: str) -> str:
    value = _text(record, key)
    return value.upper() if len(value) == 2 and value.isascii() and value.isalpha() else ""


def _text(mmdb_record: object, key: str) -> str:
    value = mmdb_record.get(key) if isinstance(mmdb_record, dict) else None
    return value if isinstance(value, str) else ""
