# SPDX-License-Identifier: Apache-2.0
"""Finds the services that rules with session persistence belong to or route to. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.traffic import HostRules, Session
from gtm.policy.incremental.memo import Memo
from gtm.xds.ir.service import Service, SessionPersistence


def add_session_persistence(
    services: Mapping[ServiceKey, Service],
    http_routes: Mapping[ServiceKey, tuple[HostRules, ...]],
    fleet_clusters: Iterable[ClusterName],
    memo: Memo,
) -> Mapping[ServiceKey, Service]:
    """Return the services with `session_persistence` set."""
    destinations = memo.map_grouped(_sessions_by_destination, http_routes)
    if not destinations:
        return services
    cluster_names = tuple(sorted(fleet_clusters))
    route_owners = {owner for owners in destinations.values() for owner in owners}
    changed = {}
    for key in destinations.keys() | route_owners:
        sessions = set[Session]().union(*destinations.get(key, {}).values())
        if services[key].is_external:
            sessions.clear()  # a ServiceEntry host is in no cluster
        persistence = SessionPersistence(sessions=tuple(sorted(sessions)), clusters=cluster_names)
        changed[key] = replace(services[key], session_persistence=persistence)
    return {**services, **changed}


def _sessions_by_destination(host_rules: tuple[HostRules, ...]) -> dict[ServiceKey, set[Session]]:
    sessions: dict[ServiceKey, set[Session]] = {}
    for rule in (rule for group in host_rules for rule in group.rules):
        for destination in rule.destinations:
            if rule.session is not None and destination.service is not None:
                sessions.setdefault(destination.service, set()).add(rule.session)
    return sessions
