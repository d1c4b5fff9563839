# SPDX-License-Identifier: Apache-2.0
"""Applies `routing.policy.residency` to the clients of a ClientMap, and to the gateways that they reach.

An area's border is approximate, and an unlocated client may be anywhere. A rule that names an area must
therefore also hold for the clients that no rule names.
"""

from collections.abc import Mapping, Sequence

from gtm.model.document import ClientLocalityPart, ClientMapSpec
from gtm.model.geography.areas import AREA_NAMES, UNLOCATED

RegionsByLocality = dict[str, frozenset[str]]
"""The regions that may serve each restricted client locality."""


def allowed_regions_by_locality(
    residency: Mapping[str, Sequence[str]], client_map: ClientMapSpec | None
) -> RegionsByLocality:
    """Return the restrictions of the map's localities. Without areas, each has only its region's rule."""
    if not residency or client_map is None:
        return {}
    localities = client_map.all_localities
    if not client_map.has_areas:
        regions = {locality.name: locality.locality.region for locality in localities}
        return {name: frozenset(residency[region]) for name, region in regions.items() if region in residency}
    allowed: RegionsByLocality = {}
    for locality in localities:
        names = {locality.locality.region} | (AREA_NAMES & {locality.name})
        if rules := [frozenset(residency[name]) for name in names if name in residency]:
            allowed[locality.name] = frozenset.intersection(*rules)
    if not AREA_NAMES.isdisjoint(allowed):
        unlisted = {UNLOCATED, *AREA_NAMES, *(part.name for part in client_map.sub_areas)}
    elif any(locality.name in allowed and _needs_geoip(locality) for locality in localities):
        unlisted = {UNLOCATED}  # These localities' clients are unlocated until the GeoIP file has been read.
    else:
        return allowed
    allowed_by_all = frozenset.intersection(*map(frozenset, residency.values()))
    return dict.fromkeys(sorted(unlisted), allowed_by_all) | allowed


def allowed_regions_from_gateway(
    region: str, allowed_by_locality: RegionsByLocality
) -> frozenset[str] | None:
    """Return the regions to which a gateway in `region` may forward, or None if no client restricts it.

    A gateway has one route for all requests, so it obeys the rule of every client that DNS may send to it.
    """
    rules = [allowed for allowed in allowed_by_locality.values() if region in allowed]
    return frozenset.intersection(*rules) if rules else None


def _needs_geoip(locality: ClientLocalityPart) -> bool:
    return bool(locality.continents or locality.countries or locality.subdivisions)
