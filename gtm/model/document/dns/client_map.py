# SPDX-License-Identifier: Apache-2.0
"""The `ClientMap` resource, which maps client IP addresses to localities (GeoDNS)."""

from collections.abc import Iterable
from functools import cache, lru_cache
from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from gtm.model.document_base import (
    ClusterWideBase,
    CoordinatesPart,
    Label,
    LocalityPart,
    Part,
    raise_validation_errors,
)
from gtm.model.geography.areas import AREA_NAMES, AREAS, UNLOCATED
from gtm.model.geography.sub_areas import Site, SubArea, split_areas
from gtm.model.ids import FilePath
from gtm.model.syntax.ip_prefix import ParsedIpPrefix, parse_prefix

MAX_PREFIXES = 1_000_000


class ClientLocalityPart(Part):
    """A client locality and the addresses that belong to it."""

    name: Label
    """Name of the client locality. In a map without `default`, a locality with the name of a built-in area
    replaces that area and also gets its clients."""
    locality: LocalityPart
    """Region and zone of these clients."""
    coordinates: CoordinatesPart | None = None
    """Geographic position, used to find the nearest cluster."""
    cidrs: tuple[str, ...] = ()
    """Prefixes such as 10.0.0.0/8 or 2001:db8::/32, without host bits."""
    continents: tuple[Annotated[str, Field(pattern="^(AF|AN|AS|EU|NA|OC|SA)$")], ...] = ()
    """Continent codes such as EU, looked up in the `maxmind` database."""
    countries: tuple[Annotated[str, Field(pattern="^[A-Z]{2}$")], ...] = ()
    """ISO 3166-1 country codes such as DE. A country takes precedence over its continent."""
    subdivisions: tuple[Annotated[str, Field(pattern="^[A-Z]{2}-[A-Z0-9]{1,3}$")], ...] = ()
    """ISO 3166-2 subdivision codes such as US-CA. A subdivision takes precedence over its country."""


@cache
def _built_in_localities() -> tuple[ClientLocalityPart, ...]:
    """Each has its name as its region, so that a RegionTable or a policy can name it."""
    areas = [
        ClientLocalityPart(
            name=area.name,
            locality=LocalityPart(region=area.name),
            coordinates=CoordinatesPart(latitude=area.latitude, longitude=area.longitude),
        )
        for area in AREAS
    ]
    return (*areas, ClientLocalityPart(name=UNLOCATED, locality=LocalityPart(region=UNLOCATED)))


@lru_cache(maxsize=4096)  # Every plan lists the localities.
def _sub_area_locality(part: SubArea, area_locality: LocalityPart) -> ClientLocalityPart:
    coordinates = CoordinatesPart(latitude=part.latitude, longitude=part.longitude)
    return ClientLocalityPart(name=part.name, locality=area_locality, coordinates=coordinates)


class ClientMapSpec(Part):
    """Maps client addresses to localities: by longest prefix, then by GeoIP lookup, then to `default`.

    Without `default`, the remaining clients belong to a built-in area, or else to `unlocated`.
    """

    localities: tuple[ClientLocalityPart, ...] = ()
    """Client localities. They take precedence over the built-in areas."""
    default: Label | None = None
    """Locality of clients that match no listed locality. Setting it turns off the built-in areas."""
    maxmind: FilePath | None = None
    """Path of a MaxMind country or city database on every manager and DNS node."""
    locate_sites: bool | None = None
    """Whether cloud regions supply missing coordinates, and a cluster without a Cluster resource is ranked
    with its name as its region. The default is true without `default`, and false with it."""

    @property
    def has_areas(self) -> bool:
        """Whether clients that match no listed locality belong to a built-in area."""
        return self.default is None

    @property
    def locates_sites(self) -> bool:
        """`locateSites`, or its default."""
        return self.has_areas if self.locate_sites is None else self.locate_sites

    @property
    def fallback_locality(self) -> str:
        """The locality of clients whose address matches nothing."""
        return self.default or UNLOCATED

    @property
    def all_localities(self) -> tuple[ClientLocalityPart, ...]:
        """The listed localities and, without `default`, the other built-in areas and `unlocated`."""
        if not self.has_areas:
            return self.localities
        listed = {locality.name for locality in self.localities}
        return (*self.localities, *(part for part in _built_in_localities() if part.name not in listed))

    @property
    def sub_areas(self) -> tuple[SubArea, ...]:
        """The parts of areas around sites. Only the map from `World.client_map` has any."""
        return ()

    def sub_areas_around(self, sites: Iterable[Site]) -> tuple[SubArea, ...]:
        """Return the sub-areas for these sites. An area that a locality has moved elsewhere stays whole."""
        moved = {
            part.name for part in self.localities if part.coordinates or part.locality.region != part.name
        }
        return split_areas(tuple(sites), AREA_NAMES - moved, frozenset(part.name for part in self.localities))

    def with_sub_areas(self, sub_areas: tuple[SubArea, ...]) -> ClientMapSpec:
        """Return a copy in which these sub-areas are localities."""
        fields = {name: getattr(self, name) for name in ClientMapSpec.model_fields}
        return _SplitClientMapSpec.model_construct(self.model_fields_set, **fields, parts=sub_areas)

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        count = sum(len(locality.cidrs) for locality in self.localities)
        if count > MAX_PREFIXES:
            raise_validation_errors(
                [f"localities: there are {count} prefixes; the limit is {MAX_PREFIXES}. Use a maxmind file"]
            )
        errors = []
        names = [locality.name for locality in self.localities]
        if len(set(names)) != len(names):
            errors.append("localities: names must be unique")
        if self.default is None:
            if UNLOCATED in names:
                errors.append(f"localities: {UNLOCATED} is built in; choose another name")
        elif self.default not in names:
            errors.append(f"default: {self.default!r} isn't among the localities ({', '.join(names)})")
        seen: dict[ParsedIpPrefix, str] = {}
        errors += self._geoip_errors()
        for locality in self.localities:
            for cidr in locality.cidrs:
                try:
                    network = parse_prefix(cidr)
                except ValueError as error:
                    errors.append(f"localities[{locality.name}].cidrs: {error}")
                    continue
                if network in seen:
                    errors.append(
                        f"localities[{locality.name}].cidrs: {cidr} already belongs to {seen[network]}"
                    )
                seen[network] = locality.name
        raise_validation_errors(errors)
        return self

    def _geoip_errors(self) -> list[str]:
        errors = []
        owners: dict[tuple[str, str], str] = {}
        for locality in self.localities:
            for field in ("continents", "countries", "subdivisions"):
                for code in getattr(locality, field):
                    subject = f"localities[{locality.name}].{field}: {code}"
                    if not self.maxmind:
                        errors.append(f"{subject} needs a GeoIP database; set maxmind")
                    elif (field, code) in owners:
                        errors.append(f"{subject} already belongs to {owners[field, code]}")
                    owners[field, code] = locality.name
        return errors


class _SplitClientMapSpec(ClientMapSpec):
    """A map with the sub-areas of a fleet's sites. They are derived, and never stored."""

    parts: tuple[SubArea, ...] = Field((), exclude=True)

    @property
    def sub_areas(self) -> tuple[SubArea, ...]:
        return self.parts

    @property
    def all_localities(self) -> tuple[ClientLocalityPart, ...]:
        localities = {locality.name: locality for locality in super().all_localities}
        for part in self.parts:
            if part.name != part.area:
                localities[part.name] = _sub_area_locality(part, localities[part.area].locality)
        return tuple(localities.values())


class ClientMap(ClusterWideBase):
    """Maps client IP addresses to localities for DNS routing."""

    kind: Literal["ClientMap"] = "ClientMap"
    spec: ClientMapSpec
