# SPDX-License-Identifier: Apache-2.0
"""Builds the load assignments (EDS) of one cluster's assignment, for the services that changed. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache

from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.plan import Source, SourceKind
from gtm.xds.resource import Resource, UpdatedResources
from gtm.xds.resources import names, session_persistence
from gtm.xds.resources.cluster import endpoints
from gtm.xds.translator.priorities import serialised_localities
from gtm.xds.translator.translation_input import TranslationInput

Named = Mapping[str, Resource]

_shared_load_assignment = lru_cache(maxsize=1 << 12)(endpoints.load_assignment)
"""Clusters with the same route share one resource, so it is hashed, validated and serialised once."""


def load_assignments(
    edition: TranslationInput, cluster: ClusterName, before: TranslationInput | None, old: Named
) -> Named:
    """Return the load assignments by Envoy cluster. `old` came from `before`, and is returned if current."""
    ways = before.ways if before else {}
    dirty = [key for key, found in edition.ways.items() if ways.get(key) is not found]
    changed = changed_load_assignments(edition, cluster, dirty, old)
    if before is not None and before.catalog is not edition.catalog:
        keys = [*dirty, *(ways.keys() - edition.ways.keys())]
        if left := _assigned(before, keys) - _assigned(edition, keys):
            return UpdatedResources({name: one for name, one in old.items() if name not in left}, changed)
    return UpdatedResources(old, changed) if changed else old


def changed_load_assignments(
    edition: TranslationInput, cluster: ClusterName, services: Iterable[ServiceKey], old: Named
) -> dict[str, Resource]:
    """Return the load assignments of these services that differ from those in `old`."""
    return {
        resource.name: resource
        for key in services
        for resource in _service_assignments(edition, cluster, key)
        if old.get(resource.name) != resource
    }


def _assigned(edition: TranslationInput, keys: Iterable[ServiceKey]) -> set[str]:
    """Return the names of these services' Envoy clusters that have load assignments."""
    services = [edition.catalog.services[key] for key in keys if key in edition.ways]
    return {
        each.name
        for parts in services
        for each in (parts.egress, *parts.pinned, *(one.egress for one in parts.narrower))
    }


def _service_assignments(
    edition: TranslationInput, cluster: ClusterName, key: ServiceKey
) -> Iterable[Resource]:
    """Return a service's load assignments, with the pinned copies for its persistent sessions."""
    found, service = _planned_assignments(edition, cluster, key), edition.catalog.services[key].service
    if not service.session_persistence.sessions:
        return found
    planned = edition.ways[key].planned
    route = planned.route(Source(SourceKind.CLUSTER, cluster)) if planned else None
    keeping = session_persistence.clusters_keeping_sessions(route)
    return (
        copy
        for each in found
        for copy in session_persistence.session_assignments(each, service, cluster, keeping)
    )


def _planned_assignments(
    edition: TranslationInput, cluster: ClusterName, key: ServiceKey
) -> Iterator[Resource]:
    """Yield the load assignments of a service, its subsets and its additional ports.

    A cluster that lacks a subset or port gets no share in that load assignment.
    """
    places, ways, parts = edition.catalog.places, edition.ways[key], edition.catalog.services[key]
    every = bool(parts.service.session_persistence.sessions)  # a session may be pinned to any cluster
    whole = serialised_localities(ways, cluster, places, all_fallbacks=every)
    yield _shared_load_assignment(names.egress_cluster(key), tuple(whole))
    for one in parts.narrower:
        fit = (
            serialised_localities(ways, cluster, places, one.unfit, all_fallbacks=every)
            if one.unfit
            else whole
        )
        yield _shared_load_assignment(one.egress.name, tuple(fit))
