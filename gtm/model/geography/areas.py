# SPDX-License-Identifier: Apache-2.0
"""The built-in client areas, and the area of a GeoIP record's coordinates or country.

An area is the set of places that are nearer to its position than to any other area's, so areas ignore
national borders. Each position is near the centre of the area's IPv4 addresses.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

from gtm.model.geography.countries import COUNTRIES_BY_AREA

UNLOCATED = "unlocated"
"""The locality of clients that match no listed locality and have no known position."""

CELLS_PER_DEGREE = 4
_MAX_LISTED_AREAS = 5
NEAR = "-near-"
"""Joins an area and a site in the name of a sub-area."""


@dataclass(frozen=True, slots=True)
class Area:
    """A built-in client locality. North and east are positive."""

    name: str
    latitude: float
    longitude: float


AREAS = (
    Area("northwestern-us", 47.0, -121.5),
    Area("southwestern-us", 35.5, -119.0),
    Area("rocky-mountains", 39.5, -106.5),
    Area("southern-us", 31.5, -96.5),
    Area("midwestern-us", 41.5, -88.0),
    Area("southeastern-us", 32.0, -83.0),
    Area("northeastern-us", 40.5, -75.5),
    Area("mexico", 20.0, -100.0),
    Area("northern-south-america", 6.0, -74.5),
    Area("eastern-south-america", -20.5, -46.0),
    Area("southern-south-america", -33.5, -63.0),
    Area("british-isles", 53.0, -2.5),
    Area("western-europe", 49.5, 6.0),
    Area("northern-europe", 59.5, 16.0),
    Area("central-europe", 50.0, 19.0),
    Area("eastern-europe", 54.5, 38.0),
    Area("southwestern-europe", 39.0, -4.5),
    Area("southern-europe", 42.0, 12.5),
    Area("southeastern-europe", 42.0, 27.0),
    Area("eastern-mediterranean", 31.5, 34.0),
    Area("middle-east", 27.5, 51.0),
    Area("western-africa", 7.0, 1.0),
    Area("eastern-africa", -1.0, 36.0),
    Area("southern-africa", -27.5, 27.0),
    Area("central-asia", 50.0, 73.0),
    Area("southern-asia", 21.5, 77.5),
    Area("mainland-southeast-asia", 15.5, 104.0),
    Area("maritime-southeast-asia", -1.0, 105.0),
    Area("southern-china", 24.0, 117.0),
    Area("western-china", 30.5, 106.0),
    Area("northern-china", 36.0, 117.5),
    Area("korea", 37.5, 127.0),
    Area("japan", 35.5, 138.5),
    Area("western-australia", -31.5, 116.5),
    Area("eastern-australia", -33.5, 149.0),
    Area("new-zealand", -38.5, 175.0),
    Area("north-pacific", 21.5, -158.0),
)
AREA_NAMES = frozenset(area.name for area in AREAS)

_AREA_BY_COUNTRY = {code: area for area, codes in COUNTRIES_BY_AREA.items() for code in codes.split()}


def area_of_coordinates(latitude: float, longitude: float) -> str:
    """Return the name of the nearest area, or `UNLOCATED` if the coordinates are not a position."""
    # Some GeoIP files write 0, 0 for an unknown position. NaN fails the range check.
    if not (-90 <= latitude <= 90 and -180 <= longitude <= 180) or latitude == longitude == 0:
        return UNLOCATED
    return _area_of_cell(round(latitude * CELLS_PER_DEGREE), round(longitude * CELLS_PER_DEGREE))


def area_of_country(code: str) -> str | None:
    """Return the area that stands for an ISO 3166-1 alpha-2 country, or None for an unknown code."""
    return _AREA_BY_COUNTRY.get(code)


def area_of_locality(name: str) -> str | None:
    """Return the area that a locality is, or is a sub-area of. Return None for any other locality."""
    area = name.partition(NEAR)[0]
    return area if area in AREA_NAMES else None


def abbreviate_areas(names: Sequence[str]) -> str:
    """Join localities or traffic sources for a message, with a count in place of a long list of areas."""
    others = [name for name in names if not area_of_locality(name.removeprefix("clients:"))]
    area_count = len(names) - len(others)
    return ", ".join([*others, f"{area_count} areas"] if area_count > _MAX_LISTED_AREAS else names)


def unit_vector(latitude: float, longitude: float) -> tuple[float, float, float]:
    north, east = math.radians(latitude), math.radians(longitude)
    return math.cos(north) * math.cos(east), math.cos(north) * math.sin(east), math.sin(north)


AREA_VECTORS = tuple(unit_vector(area.latitude, area.longitude) for area in AREAS)


@cache  # A city file has ten times as many positions as cells, and the globe bounds the number of cells.
def _area_of_cell(row: int, column: int) -> str:
    x, y, z = unit_vector(row / CELLS_PER_DEGREE, column / CELLS_PER_DEGREE)
    cosines = [x * area_x + y * area_y + z * area_z for area_x, area_y, area_z in AREA_VECTORS]
    return AREAS[cosines.index(max(cosines))].name
