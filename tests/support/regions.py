# SPDX-License-Identifier: Apache-2.0
"""Builds a service with one target in each of several regions, and its client maps."""

from gtm.model.document import ClientMap
from tests.support.mmdb import write_mmdb
from tests.support.targets import fleet, results, service, voted

PLACES = {"eu": (50.1, 8.7), "us": (38.9, -77.4), "ap": (1.3, 103.8)}
CLOUD_REGIONS = ("eu-central-1", "us-east-1", "ap-southeast-1")
NEARBY_REGIONS = ("eu-west-1", "eu-west-2", "eu-west-3", "eu-central-1")


def coordinates(name):
    return dict(zip(("latitude", "longitude"), PLACES[name], strict=True))


def regional_service(sites=tuple(PLACES), routing=None, **spec):
    targets = [{"cluster": name, "address": f"192.0.2.{number}"} for number, name in enumerate(sites, 1)]
    return service({"strategy": "nearest", "order": []} | (routing or {}), targets=targets, **spec)


def client_map(regions=tuple(PLACES), *, has_coordinates=False):
    """Return a map with one locality in each region."""
    localities = [
        {"name": name, "locality": {"region": name}}
        | ({"coordinates": coordinates(name)} if has_coordinates else {})
        for name in regions
    ]
    spec = {"localities": localities, "default": regions[0]}
    return ClientMap.model_validate({"metadata": {"name": "default"}, "spec": spec})


def area_map():
    return ClientMap.model_validate({"metadata": {"name": "default"}, "spec": {"maxmind": "/city.mmdb"}})


def regional_world(sites, *documents, routing=None):
    """Return a state with one service at these sites, and the built-in areas unless `documents` has a map."""
    has_map = any(isinstance(document, ClientMap) for document in documents)
    return fleet(regional_service(sites, routing), *documents, *([] if has_map else [area_map()]))


def write_city_file(directory, positions):
    """Write a file that puts 20.0.N.0/24 at the Nth position, in Ireland. Return its path."""
    networks = {
        f"20.0.{index}.0/24": {"country_code": "IE", "latitude": float(north), "longitude": float(east)}
        for index, (north, east) in enumerate(positions)
    }
    write_mmdb(directory / "city.mmdb", networks)
    return directory / "city.mmdb"


def with_first_site_down(world):
    addresses = [f"192.0.2.{number}" for number in (1, 2, 3)]
    return voted(voted(world, results(passing=addresses)), results(addresses[0], passing=addresses))
