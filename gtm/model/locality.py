# SPDX-License-Identifier: Apache-2.0
"""Localities (region, zone, sub-zone), geographic coordinates and great-circle distance."""

import math

import msgspec


class Locality(msgspec.Struct, frozen=True, order=True):
    """Region, zone and sub-zone, as in Envoy; empty parts are unknown."""

    region: str = ""
    """Clusters of one region are near each other and may fail together."""
    zone: str = ""
    """Within the region."""
    sub_zone: str = ""
    """Within the zone."""

    def __str__(self) -> str:
        return "/".join(name for name in (self.region, self.zone, self.sub_zone) if name) or "unknown"


def topology_labels(locality: Locality, cluster: str = "") -> dict[str, str]:
    """Return the well-known Kubernetes and Istio labels of a place. Unknown parts have no label."""
    labels = {
        "topology.kubernetes.io/region": locality.region,
        "topology.kubernetes.io/zone": locality.zone,
        "topology.istio.io/subzone": locality.sub_zone,
        "topology.istio.io/cluster": cluster,
        "topology.istio.io/network": cluster,
    }
    return {key: value for key, value in labels.items() if value}


TOPOLOGY_KEYS = frozenset(topology_labels(Locality("region", "zone", "sub-zone"), "cluster"))


class Coordinates(msgspec.Struct, frozen=True):
    """Degrees; north and east are positive."""

    latitude: float
    """Degrees north of the equator."""
    longitude: float
    """Degrees east of Greenwich."""


def great_circle_km(a: Coordinates, b: Coordinates) -> float:
    """Return the distance on a sphere of radius 6,371 km, using the haversine formula."""
    phi_a, phi_b = math.radians(a.latitude), math.radians(b.latitude)
    d_phi, d_lambda = phi_b - phi_a, math.radians(b.longitude - a.longitude)
    h = math.sin(d_phi / 2) ** 2 + math.cos(phi_a) * math.cos(phi_b) * math.sin(d_lambda / 2) ** 2
    return 2 * 6371.0 * math.asin(min(1.0, math.sqrt(h)))
