# SPDX-License-Identifier: Apache-2.0
"""Rolls out a snapshot to one gateway in make-before-break phases: add, switch, remove.

| Change                              | Published                                                          |
|-------------------------------------|--------------------------------------------------------------------|
| secrets, listeners, Wasm modules    | immediately                                                        |
| JWT requirements                    | immediately; removed when no possibly active route names them      |
| a changed listener with a TCP proxy | when all of its clusters are ACKed, or after 15 s                  |
| new or changed clusters, endpoints  | immediately (weights, health and endpoint removals never wait)     |
| a virtual host's routes             | when all of its clusters and their endpoints are ACKed             |
| a virtual host's policies           | immediately; per-route policies with their routes, or after 15 s   |
| a removed virtual host              | immediately; on the ingress listener after 60 s                    |
| removed clusters and their EDS data | when no published or possibly active route configuration uses them |
| a removed peer pool                 | when all clusters are ACKed, because their old versions may use it |
| first snapshot, or no routes yet    | immediately, because the ADS push order protects the gateway       |

The module is pure. The caller keeps one `XdsUpdateState` per gateway and passes the monotonic time in
seconds. One service never delays another.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from itertools import filterfalse

from gtm.model.ids import MonotonicTime, ServiceKey, Side
from gtm.xds.phased_updates.listener_updates import select_listeners, tcp_proxy_clusters
from gtm.xds.phased_updates.route_tables import (
    ParsedVirtualHost,
    RouteConfigByVirtualHost,
    compose_virtual_hosts,
    parse_route_config,
    with_current_policies,
    with_virtual_hosts,
)
from gtm.xds.resource import (
    CLUSTER,
    ENDPOINT,
    EXTENSION_CONFIG,
    LISTENER,
    ROUTE,
    SECRET,
    Resource,
    XdsResourceName,
    XdsSnapshot,
    removed_names,
)
from gtm.xds.resources.cluster.peer_pool import is_pool_cluster
from gtm.xds.resources.http_filters.jwt_discovery import is_jwt_config, jwks_clusters, retain_requirements
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.route.forwarding import FORWARDED_DOMAIN

WITHDRAWAL_HOLD_S = 60.0
"""How long the ingress keeps serving a removed service, because other clusters learn of the removal late."""

PHASE_TIMEOUT_S = 15.0
"""A switch that waits longer than this is reported. The service keeps its last ACKed routes."""

_MAX_IN_FLIGHT = 8
_LISTENER = "listener"

AckedResourceVersions = Mapping[str, Mapping[str, str]]
"""ACKed versions by type URL and name. A type is absent if the gateway has not subscribed to it on its
current stream. If the gateway has subscribed but lacks a resource, only that name is absent."""

HostOrListenerKey = tuple[str, str]
"""(route configuration, virtual host) or ("listener", name). An empty host means the whole configuration."""


class RouteConfigPresence(Enum):
    """Whether a gateway is known to have a route configuration."""

    HOLDS = auto()
    EMPTY = auto()
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class InFlightRouteConfig:
    """An unacknowledged route configuration. Its clusters include those of older, untracked versions."""

    route_config: RouteConfigByVirtualHost
    referenced_clusters: frozenset[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteConfigUpdateState:
    """A route configuration on one gateway: desired, published, in flight (oldest first) and ACKed."""

    desired: RouteConfigByVirtualHost
    published: RouteConfigByVirtualHost
    in_flight: tuple[InFlightRouteConfig, ...] = ()
    acked: RouteConfigByVirtualHost | None = None
    version_suffix_counter: int = 0

    @property
    def referenced_clusters(self) -> frozenset[str]:
        """The Envoy clusters that the gateway's routes may use, now or after it applies pending updates."""
        acked_clusters = self.acked.clusters if self.acked else frozenset()
        return acked_clusters.union(
            self.published.clusters, *(flight.referenced_clusters for flight in self.in_flight)
        )

    def mentions(self, substring: bytes) -> bool:
        """Return whether a version that the gateway may use, now or later, contains `substring`."""
        tables = (self.acked, self.published, *(flight.route_config for flight in self.in_flight))
        return any(substring in table.resource.body for table in tables if table is not None)


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsUpdateState:
    """One gateway's rollout state. The default means that nothing has been published yet."""

    published: XdsSnapshot | None = None
    route_states: Mapping[XdsResourceName, RouteConfigUpdateState] = field(default_factory=dict)
    waiting_since_s: Mapping[HostOrListenerKey, MonotonicTime] = field(default_factory=dict)
    withdrawn_at_s_by_host: Mapping[str, MonotonicTime] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsUpdateStep:
    """The snapshot to publish, the overdue switches, and the time of the next scheduled step."""

    next_state: XdsUpdateState
    snapshot_to_publish: XdsSnapshot
    overdue_switches: tuple[HostOrListenerKey, ...] = ()
    next_step_at_s: MonotonicTime | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class AckedServices:
    """The services that a gateway has ACKed on its ingress and public listeners."""

    ingress: frozenset[ServiceKey]
    public: frozenset[ServiceKey]


def advance_xds_update(
    state: XdsUpdateState,
    desired_snapshot: XdsSnapshot,
    acked_by_type: AckedResourceVersions,
    now_s: float,
    rejected_host_bodies: Collection[bytes] = (),
) -> XdsUpdateStep:
    """Compute the next rollout step. Call it when the target changes, on each ACK, and at `next_step_at_s`.

    `rejected_host_bodies` lists serialised virtual hosts that would cause a NACK. They are removed from the
    published routes.
    """
    state = _drop_rejected_hosts(state, rejected_host_bodies) if rejected_host_bodies else state
    withdrawn = _withdrawn_hosts(state, desired_snapshot, now_s)
    routes: dict[str, RouteConfigUpdateState] = {}
    waiting: dict[HostOrListenerKey, float] = {}
    for name, resource in desired_snapshot.of(ROUTE).items():
        retained_hosts = [host for host, since in withdrawn.items() if now_s - since < WITHDRAWAL_HOLD_S]
        routes[name], waiting_switches = _route_step(
            state,
            name,
            resource,
            acked_by_type,
            retained_hosts if name == ListenerName.INGRESS else [],
            now_s,
        )
        waiting |= {key: state.waiting_since_s.get(key, now_s) for key in waiting_switches}
    overdue_listeners = {
        name
        for (kind, name), since in state.waiting_since_s.items()
        if kind == _LISTENER and now_s - since >= PHASE_TIMEOUT_S
    }
    listeners, delayed_listeners = select_listeners(
        state.published,
        desired_snapshot,
        lambda name: _clusters_acked([name], acked_by_type, state.published),
        overdue_listeners,
    )
    waiting |= {
        (_LISTENER, name): state.waiting_since_s.get((_LISTENER, name), now_s) for name in delayed_listeners
    }
    snapshot_to_publish = _snapshot_to_publish(state, desired_snapshot, routes, listeners, acked_by_type)
    overdue_switches = tuple(
        sorted(key for key, since in waiting.items() if now_s - since >= PHASE_TIMEOUT_S)
    )
    retained = {host: since for host, since in withdrawn.items() if now_s - since < WITHDRAWAL_HOLD_S}
    deadlines_s = [since + WITHDRAWAL_HOLD_S for since in retained.values()]
    deadlines_s += [since + PHASE_TIMEOUT_S for since in waiting.values() if now_s - since < PHASE_TIMEOUT_S]
    next_state = XdsUpdateState(
        published=snapshot_to_publish,
        route_states=routes,
        waiting_since_s=waiting,
        withdrawn_at_s_by_host=withdrawn,
    )
    return XdsUpdateStep(
        next_state=next_state,
        snapshot_to_publish=snapshot_to_publish,
        overdue_switches=overdue_switches,
        next_step_at_s=min(deadlines_s, default=None),
    )


def _drop_rejected_hosts(state: XdsUpdateState, rejected_host_bodies: Collection[bytes]) -> XdsUpdateState:
    routes = {}
    for name, route_state in state.route_states.items():
        hosts = {
            key: host
            for key, host in route_state.published.hosts.items()
            if host.body not in rejected_host_bodies
        }
        routes[name] = replace(route_state, published=replace(route_state.published, hosts=hosts))
    return replace(state, route_states=routes)


def services_served(state: XdsUpdateState, acked_by_type: AckedResourceVersions) -> AckedServices:
    """Return the services whose virtual host and Envoy clusters have been ACKed."""
    return AckedServices(
        ingress=_acked_services(state, acked_by_type, Side.INGRESS),
        public=_acked_services(state, acked_by_type, Side.PUBLIC),
    )


def _acked_services(
    state: XdsUpdateState, acked_by_type: AckedResourceVersions, listener: Side
) -> frozenset[ServiceKey]:
    routes = state.route_states.get(listener.value)
    if routes is None or routes.acked is None or listener.value not in acked_by_type.get(LISTENER, {}):
        return frozenset()
    acked = routes.acked
    if _clusters_acked(acked.clusters, acked_by_type, state.published):
        return acked.services
    return frozenset(
        key for key in acked.services if _is_host_ready(acked.hosts[str(key)], acked_by_type, state.published)
    )


def _is_host_ready(
    host: ParsedVirtualHost, acked_by_type: AckedResourceVersions, published: XdsSnapshot | None
) -> bool:
    """Return whether all clusters of a virtual host have been ACKed."""
    return _clusters_acked(host.clusters, acked_by_type, published)


def _clusters_acked(
    envoy_cluster_names: Collection[str], acked_by_type: AckedResourceVersions, published: XdsSnapshot | None
) -> bool:
    """Return whether these Envoy clusters have been ACKed, with their endpoints if they use EDS."""
    load_assignments = published.of(ENDPOINT) if published is not None else {}
    clusters, endpoints = (acked_by_type.get(CLUSTER, {}).keys(), acked_by_type.get(ENDPOINT, {}).keys())
    without_endpoints = filterfalse(endpoints.__contains__, envoy_cluster_names)
    return all(map(clusters.__contains__, envoy_cluster_names)) and load_assignments.keys().isdisjoint(
        without_endpoints
    )


def _withdrawn_hosts(state: XdsUpdateState, desired_snapshot: XdsSnapshot, now_s: float) -> dict[str, float]:
    """Return the published ingress virtual hosts that the target lacks, each with its removal time."""
    before = state.route_states.get(ListenerName.INGRESS)
    resource = desired_snapshot.of(ROUTE).get(ListenerName.INGRESS)
    if before is None or resource is None:
        return {}
    wanted = _parse_desired_config(before, resource).hosts
    if wanted is before.published.hosts:
        return {}
    return {
        name: state.withdrawn_at_s_by_host.get(name, now_s)
        for name, host in before.published.hosts.items()
        # A host that forwards, or receives forwarded requests, would keep a revoked partner's access.
        if name not in wanted and FORWARDED_DOMAIN.encode() not in host.body
    }


def _route_step(
    state: XdsUpdateState,
    route_config_name: str,
    resource: Resource,
    acked_by_type: AckedResourceVersions,
    removed_hosts_to_keep: list[str],
    now_s: float,
) -> tuple[RouteConfigUpdateState, list[HostOrListenerKey]]:
    previous_state = state.route_states.get(route_config_name)
    desired_config = _parse_desired_config(previous_state, resource)
    presence = _route_presence(acked_by_type, route_config_name, was_published=previous_state is not None)
    version = acked_by_type.get(ROUTE, {}).get(route_config_name)
    if previous_state is not None:
        previous_state = _record_route_ack(previous_state, presence, version)
    if previous_state is None or presence is RouteConfigPresence.EMPTY:
        # Without routes, no traffic is at risk. If the routes are unknown, a partial set could remove some.
        hosts = desired_config.hosts
        waiting_host_names = frozenset[str]()
    else:
        old = previous_state.published.hosts
        published_clusters = state.published.of(CLUSTER) if state.published else {}

        def ready(host: ParsedVirtualHost) -> bool:
            if (
                _is_host_ready(host, acked_by_type, state.published)
                and host.clusters <= published_clusters.keys()
            ):
                return True
            # After the timeout, enforcing the new policies matters more than having the clusters ready.
            is_late = (
                now_s - state.waiting_since_s.get((route_config_name, host.name), now_s) >= PHASE_TIMEOUT_S
            )
            return is_late and host.name in old and with_current_policies(old[host.name], host) is None

        composed = compose_virtual_hosts(
            old, desired_config.hosts, is_ready=ready, removed_hosts_to_keep=removed_hosts_to_keep
        )
        hosts, waiting_host_names = composed.hosts, composed.waiting_host_names
        if with_new_policies := {
            key: with_current_policies(old[key], desired_config.hosts[key]) or old[key]
            for key in waiting_host_names
            if key in old
        }:
            hosts = {**hosts, **with_new_policies}
    after = _publish_route_config(
        previous_state, desired_config, with_virtual_hosts(desired_config, hosts), version
    )
    unacknowledged = [""] if presence is not RouteConfigPresence.EMPTY and after.in_flight else []
    return after, [(route_config_name, host) for host in (*waiting_host_names, *unacknowledged)]


def _route_presence(
    acked_by_type: AckedResourceVersions, route_config_name: str, *, was_published: bool
) -> RouteConfigPresence:
    routes, clusters = acked_by_type.get(ROUTE), acked_by_type.get(CLUSTER)
    if routes is not None:
        return RouteConfigPresence.HOLDS if route_config_name in routes else RouteConfigPresence.EMPTY
    # A reconnecting gateway reports its resources one type at a time, starting with clusters.
    return (
        RouteConfigPresence.UNKNOWN
        if clusters or (clusters is None and was_published)
        else RouteConfigPresence.EMPTY
    )


def _parse_desired_config(
    previous_state: RouteConfigUpdateState | None, resource: Resource
) -> RouteConfigByVirtualHost:
    if previous_state is not None and previous_state.desired.resource == resource:
        return previous_state.desired
    return parse_route_config(resource)


def _record_route_ack(
    route_state: RouteConfigUpdateState, presence: RouteConfigPresence, acked_version: str | None
) -> RouteConfigUpdateState:
    """Record an ACK. Versions older than the ACKed one are out of use."""
    if presence is RouteConfigPresence.EMPTY:
        last = InFlightRouteConfig(
            route_config=route_state.published, referenced_clusters=route_state.published.clusters
        )
        in_flight = route_state.in_flight or (last,)
        return replace(route_state, acked=None, in_flight=in_flight)
    for index, flight in enumerate(route_state.in_flight):
        if flight.route_config.resource.version == acked_version:
            return replace(
                route_state, acked=flight.route_config, in_flight=route_state.in_flight[index + 1 :]
            )
    return route_state


def _publish_route_config(
    previous_state: RouteConfigUpdateState | None,
    desired_config: RouteConfigByVirtualHost,
    config_to_publish: RouteConfigByVirtualHost,
    acked_version: str | None,
) -> RouteConfigUpdateState:
    """Publish the route configuration, unless the same content is already published."""
    if previous_state is None:
        # After an agent restart, the gateway may already have this version.
        if config_to_publish.resource.version == acked_version:
            return RouteConfigUpdateState(
                desired=desired_config, published=config_to_publish, acked=config_to_publish
            )
        return RouteConfigUpdateState(
            desired=desired_config,
            published=config_to_publish,
            in_flight=(
                InFlightRouteConfig(
                    route_config=config_to_publish, referenced_clusters=config_to_publish.clusters
                ),
            ),
        )
    if (
        config_to_publish is previous_state.published
        or config_to_publish.resource.body == previous_state.published.resource.body
    ):
        return replace(previous_state, desired=desired_config)
    used = {flight.route_config.resource.version for flight in previous_state.in_flight}
    used |= {previous_state.acked.resource.version} if previous_state.acked else set()
    serial = previous_state.version_suffix_counter
    if previous_state.in_flight and config_to_publish.resource.version in used:
        # The content returned to an earlier version. A new version string keeps the two ACKs distinct.
        serial += 1
        renamed = config_to_publish.resource.with_version(f"{config_to_publish.resource.version}.{serial}")
        config_to_publish = RouteConfigByVirtualHost(resource=renamed, hosts=config_to_publish.hosts)
    flights = (
        *previous_state.in_flight,
        InFlightRouteConfig(route_config=config_to_publish, referenced_clusters=config_to_publish.clusters),
    )
    if len(flights) > _MAX_IN_FLIGHT:
        merged = InFlightRouteConfig(
            route_config=flights[1].route_config,
            referenced_clusters=flights[0].referenced_clusters | flights[1].referenced_clusters,
        )
        flights = (merged, *flights[2:])
    return RouteConfigUpdateState(
        desired=desired_config,
        published=config_to_publish,
        in_flight=flights,
        acked=previous_state.acked,
        version_suffix_counter=serial,
    )


def _snapshot_to_publish(
    state: XdsUpdateState,
    desired_snapshot: XdsSnapshot,
    route_states: Mapping[str, RouteConfigUpdateState],
    listeners: Mapping[str, Resource],
    acked_by_type: AckedResourceVersions,
) -> XdsSnapshot:
    configs = _extension_configs(state, desired_snapshot, route_states)
    resources: dict[str, Mapping[str, Resource]] = {
        SECRET: desired_snapshot.of(SECRET),
        EXTENSION_CONFIG: configs,
        LISTENER: listeners,
        ROUTE: {name: route_state.published.resource for name, route_state in route_states.items()},
    }
    for type_url in (CLUSTER, ENDPOINT):
        wanted = desired_snapshot.of(type_url)
        before = state.published.of(type_url) if state.published is not None else {}
        removed = removed_names(before, wanted)
        referenced = _referenced_clusters(route_states, listeners, configs) if removed else frozenset()
        acked, pools = acked_by_type.get(type_url, {}), set(filter(is_pool_cluster, removed))
        if pools and any(acked.get(name) != cluster.version for name, cluster in wanted.items()):
            referenced |= pools
        if removed and type_url == ENDPOINT:
            referenced = referenced.difference(desired_snapshot.of(CLUSTER))  # These no longer use EDS.
        retained = {name: before[name] for name in referenced.intersection(removed)}
        # Reuse the target's mapping if possible, so that an identity check shows that it is unchanged.
        resources[type_url] = {**wanted, **retained} if retained else wanted
    snapshot = XdsSnapshot(
        position=desired_snapshot.position,
        resources={type_url: by_name for type_url, by_name in resources.items() if by_name},
    )
    return state.published if state.published is not None and snapshot == state.published else snapshot


def _extension_configs(
    state: XdsUpdateState, desired_snapshot: XdsSnapshot, route_states: Mapping[str, RouteConfigUpdateState]
) -> Mapping[str, Resource]:
    """Return the target's extension configs, with the old JWT requirements that routes may still name."""
    before = state.published.of(EXTENSION_CONFIG) if state.published is not None else {}

    def is_used(jwt_requirement_name: bytes) -> bool:
        return any(route.mentions(jwt_requirement_name) for route in route_states.values())

    configs = dict(desired_snapshot.of(EXTENSION_CONFIG))
    for name, config in desired_snapshot.of(EXTENSION_CONFIG).items():
        if is_jwt_config(config):
            configs[name] = retain_requirements(config, before.get(name, config), is_used)
    return configs


def _referenced_clusters(
    route_states: Mapping[str, RouteConfigUpdateState],
    listeners: Mapping[str, Resource],
    extension_configs: Mapping[str, Resource],
) -> frozenset[str]:
    """Return the Envoy clusters that any of the gateway's routes, listeners or JWT providers may use."""
    return frozenset().union(
        *(jwks_clusters(config) for config in extension_configs.values() if is_jwt_config(config)),
        *(route_state.referenced_clusters for route_state in route_states.values()),
        *(tcp_proxy_clusters(listener) for listener in listeners.values()),
    )


# TCP proxy filters refer to clusters directly, so a changed listener must also wait for its clusters.
