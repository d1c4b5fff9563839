# SPDX-License-Identifier: Apache-2.0
"""Marks the routes of a split with the services that it is from, so that they get their policies."""

from envoy.config.route.v3.route_components_pb2 import Route

from gtm.model.ids import ServiceKey

_METADATA = "gtm.split"


def mark_origins(route: Route, origins: tuple[ServiceKey, ...]) -> None:
    route.metadata.filter_metadata[_METADATA].update({"from": " ".join(map(str, origins))})


def origins_of(route: Route) -> tuple[ServiceKey, ...]:
    mark = route.metadata.filter_metadata.get(_METADATA)
    return () if mark is None else tuple(map(ServiceKey.parse, mark.fields["from"].string_value.split()))
