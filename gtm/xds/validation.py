# SPDX-License-Identifier: Apache-2.0
"""Checks a snapshot before publication for anything that Envoy would reject, ignore or misinterpret.

The checks are pure and never repair a snapshot. They are stricter than Envoy where gRPC's xDS client is.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import chain
from sys import intern
from typing import NamedTuple

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import address_pb2, health_check_pb2
from envoy.config.endpoint.v3 import endpoint_components_pb2, endpoint_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.extensions.transport_sockets.tls.v3 import secret_pb2

from gtm.xds.memo import SizeBoundedMemo
from gtm.xds.phased_updates.route_tables import read_host_summaries
from gtm.xds.resource import (
    ASSIGNMENT,
    CLUSTER,
    ENDPOINT,
    LISTENER,
    ROUTE,
    SECRET,
    Resource,
    XdsSnapshot,
    changed_resources,
    removed_names,
)
from gtm.xds.resources.cluster.clusters import PEER_LABEL
from gtm.xds.resources.cluster.endpoints import SOCKET_MATCH
from gtm.xds.resources.names import AGENT_SECRETS, LOCAL_ZONE, is_local_cluster
from gtm.xds.resources.tls.secrets import tls_secrets

MAX_PRIORITY = 128
_FAILOVER_PRIORITIES = tuple(range(1, MAX_PRIORITY + 1))
MAX_WEIGHTS = 2**32 - 1
"""Envoy sums the locality weights of a priority, and the endpoint weights of a locality, in 32 bits."""

RegionZoneAndSubZone = tuple[str, str, str]
"""The parts of an Envoy locality."""
MatchNameAndSecret = tuple[str, str]
"""The name of a transport socket match, and the name of a secret that it uses."""


def check_snapshot(snapshot: XdsSnapshot, last_validated: XdsSnapshot | None = None) -> list[str]:
    """Return a message for each inconsistency. An empty list means that the snapshot can be published.

    A manager's assignment, which has a marker, may refer to the agent's two key pairs and may lack the local
    endpoints. `last_validated` is an earlier snapshot of the same kind. Resources that are unchanged from it,
    and whose dependencies are unchanged, are not checked again.
    """
    if (
        last_validated is not None
        and (updated := _endpoint_changes_since(snapshot, last_validated)) is not None
    ):
        return list(_check_assignments(snapshot, updated))
    to_check = _resources_to_check(snapshot, last_validated or XdsSnapshot())
    messages = [
        *_check_clusters(snapshot, to_check[CLUSTER]),
        *_check_assignments(snapshot, to_check[ENDPOINT]),
    ]
    if last_validated is None or not _listeners_unchanged(snapshot, last_validated):
        messages.extend(_check_listeners(snapshot))
    messages.extend(_check_routes(snapshot, to_check[ROUTE]))
    messages.extend(_check_secrets(to_check[SECRET]))
    return messages


ResourcesByName = Mapping[str, Resource]
LocalityGroups = Sequence["_LocalityGroup"]


def _endpoint_changes_since(snapshot: XdsSnapshot, last_validated: XdsSnapshot) -> ResourcesByName | None:
    """Return the changed load assignments, or None if any other resource may have changed."""
    current, before = snapshot.resources, last_validated.resources
    if current.keys() != before.keys():
        return None
    for type_url, by_name in current.items():
        if by_name is not before[type_url] and type_url not in (ENDPOINT, ASSIGNMENT):
            return None
    old, new = last_validated.of(ENDPOINT), snapshot.of(ENDPOINT)
    return None if removed_names(old, new) else changed_resources(old, new)


def _is_gateway_snapshot(snapshot: XdsSnapshot) -> bool:
    return not snapshot.of(ASSIGNMENT)


def _secret_names(snapshot: XdsSnapshot) -> set[str]:
    return {*snapshot.of(SECRET), *(() if _is_gateway_snapshot(snapshot) else AGENT_SECRETS)}


def _listeners_unchanged(snapshot: XdsSnapshot, last_validated: XdsSnapshot) -> bool:
    """Return whether the listeners are unchanged and their routes and secrets still exist."""
    return (
        snapshot.of(LISTENER) == last_validated.of(LISTENER)
        and snapshot.of(ROUTE).keys() == last_validated.of(ROUTE).keys()
        and not removed_names(last_validated.of(SECRET), snapshot.of(SECRET))
    )


def _resources_to_check(snapshot: XdsSnapshot, last_validated: XdsSnapshot) -> dict[str, ResourcesByName]:
    """Return the resources, by type, that differ from `last_validated` or depend on a resource that does."""
    type_urls = (SECRET, CLUSTER, ENDPOINT, ROUTE)
    current = {type_url: snapshot.of(type_url) for type_url in type_urls}
    before = {type_url: last_validated.of(type_url) for type_url in type_urls}
    removed = {type_url: removed_names(before[type_url], current[type_url]) for type_url in type_urls}
    to_check: dict[str, ResourcesByName] = {
        type_url: changed_resources(before[type_url], current[type_url]) for type_url in type_urls
    }

    def also_check(type_url: str, resource_names: Collection[str]) -> None:
        to_check[type_url] = {
            **to_check[type_url],
            **{name: current[type_url][name] for name in resource_names if name in current[type_url]},
        }

    also_check(ENDPOINT, [*to_check[CLUSTER], *removed[CLUSTER]])
    also_check(CLUSTER, current[CLUSTER] if removed[SECRET] else removed[ENDPOINT])
    if removed[CLUSTER]:
        to_check[ROUTE] = current[ROUTE]
    return to_check


def _check_clusters(snapshot: XdsSnapshot, resources_to_check: ResourcesByName) -> Iterator[str]:
    if not resources_to_check:
        return
    load_assignments = snapshot.of(ENDPOINT)
    secrets = _secret_names(snapshot)
    is_gateway_snapshot = _is_gateway_snapshot(snapshot)
    for name, resource in resources_to_check.items():
        settings = _merged_cluster_settings(resource)
        if (
            settings.uses_eds
            and name not in load_assignments
            and (is_gateway_snapshot or not is_local_cluster(name))
        ):
            yield f"EnvoyCluster {name}: has no load assignment"
        for match, secret in settings.socket_match_secrets:
            if secret not in secrets:
                yield f"EnvoyCluster {name}: {match} refers to the missing secret {secret}"


def _check_assignments(snapshot: XdsSnapshot, resources_to_check: ResourcesByName) -> Iterator[str]:
    clusters = snapshot.of(CLUSTER)
    for name, resource in resources_to_check.items():
        # The manager builds load assignments in parts and shares them. An agent's are large and its own.
        check = _check_shared_assignment if len(resource.parts) > 1 else _check_assignment
        yield from check(name, resource, clusters.get(name))


def _check_assignment(
    envoy_cluster_name: str, load_assignment: Resource, envoy_cluster: Resource | None
) -> list[str]:
    cluster_names, parts, part_errors = zip(*_assignment_parts(load_assignment), strict=True)
    groups = tuple(chain.from_iterable(parts))
    if envoy_cluster is None:
        messages = [f"load assignment {envoy_cluster_name}: belongs to no EnvoyCluster"]
    else:
        messages = list(
            _check_against_cluster(envoy_cluster_name, groups, _merged_cluster_settings(envoy_cluster))
        )
    # When protobuf merges parts, the last value of a singular field wins.
    last_name = next(filter(None, reversed(cluster_names)), "")
    if last_name != envoy_cluster_name:
        messages.append(f"load assignment {envoy_cluster_name}: has the mismatched cluster_name {last_name}")
    if any(part_errors) or not _passes_quick_check(groups):
        is_weighted = (
            envoy_cluster is None or _merged_cluster_settings(envoy_cluster).uses_locality_weighted_lb
        )
        errors = (
            *_check_priorities(groups, is_weighted=is_weighted),
            *_check_addresses(groups),
            *chain.from_iterable(part_errors),
        )
        messages += [f"load assignment {envoy_cluster_name}: {error}" for error in errors]
    return messages


_check_shared_assignment = lru_cache(maxsize=1 << 12)(_check_assignment)


class _AssignmentPart(NamedTuple):
    """A parsed load assignment, or one part of it, with the errors in its policy and its localities."""

    envoy_cluster_name: str
    locality_groups: tuple[_LocalityGroup, ...]
    errors: tuple[str, ...]


def _assignment_parts(resource: Resource) -> Sequence[_AssignmentPart]:
    return (
        list(map(_read_part, resource.parts))
        if len(resource.parts) > 1
        else [_parse_assignment(resource.body)]
    )


def _parse_assignment(serialised_assignment: bytes) -> _AssignmentPart:
    message = endpoint_pb2.ClusterLoadAssignment.FromString(serialised_assignment)
    groups = [
        _read_locality_group(group.SerializeToString(deterministic=True)) for group in message.endpoints[:]
    ]
    errors = [error for group in groups for error in group.errors]
    if message.HasField("policy"):
        errors.extend(_check_policy(message.policy))
    return _AssignmentPart(message.cluster_name, tuple(groups), tuple(errors))


_read_part = lru_cache(maxsize=1 << 14)(_parse_assignment)
"""Cached, because the assignments of all clusters share a few parts."""


def _passes_quick_check(locality_groups: LocalityGroups) -> bool:
    """Return true if a quick check shows that the priorities and addresses have no error.

    It requires that only the first priority has several localities, and that all addresses are distinct.
    """
    if not locality_groups:
        return True
    priorities, localities, weights, endpoint_sets, _ = zip(*locality_groups, strict=True)
    top_count = priorities.count(0)
    if not top_count or priorities[top_count:] != _FAILOVER_PRIORITIES[: len(priorities) - top_count]:
        return False
    if 0 in weights or sum(weights[:top_count]) > MAX_WEIGHTS or len(set(localities[:top_count])) < top_count:
        return False
    _, addresses, distinct = zip(*endpoint_sets, strict=True)
    all_addresses = frozenset[bytes]().union(*distinct)
    return len(all_addresses) == sum(map(len, addresses)) and b"" not in all_addresses


class _LocalityAddresses(NamedTuple):
    """The owners and addresses of a locality's endpoints."""

    peer_labels: frozenset[str]
    serialised_addresses: tuple[bytes, ...]
    distinct_addresses: frozenset[bytes]


@lru_cache(maxsize=1 << 14)
def _endpoint_set(peer_labels: frozenset[str], serialised_addresses: tuple[bytes, ...]) -> _LocalityAddresses:
    """Share one object across all weights and priorities of a locality, so that it stays in the CPU cache."""
    return _LocalityAddresses(peer_labels, serialised_addresses, frozenset(serialised_addresses))


class _LocalityGroup(NamedTuple):
    """A parsed LocalityLbEndpoints: its priority, locality, weight, endpoints and validation errors."""

    priority: int
    locality: RegionZoneAndSubZone
    weight: int
    endpoints: _LocalityAddresses
    errors: tuple[str, ...]


@lru_cache(maxsize=1 << 14)
def _read_locality_group(serialised_locality_endpoints: bytes) -> _LocalityGroup:
    """Parse one locality. The result is cached, because all clusters' assignments share a few localities."""
    group = endpoint_components_pb2.LocalityLbEndpoints.FromString(serialised_locality_endpoints)
    endpoints = group.lb_endpoints[:]
    locality_key = (group.locality.region, group.locality.zone, group.locality.sub_zone)
    owners = list(map(_peer_label, endpoints))
    peers = frozenset(peer for peer in owners if peer is not None)
    addresses = (endpoint.endpoint.address.SerializeToString(deterministic=True) for endpoint in endpoints)
    return _LocalityGroup(
        priority=group.priority,
        locality=locality_key,
        weight=group.load_balancing_weight.value,
        endpoints=_endpoint_set(peers, tuple(addresses)),
        errors=tuple(_check_locality("/".join(locality_key), endpoints, owners)),
    )


def _peer_label(endpoint: endpoint_components_pb2.LbEndpoint) -> str | None:
    """Return the endpoint's owner: a peer's name, or the label for the local cluster."""
    if endpoint.endpoint.address.HasField("envoy_internal_address"):
        return None  # its internal listener has the transport socket
    if endpoint.endpoint.address.HasField("pipe"):
        return None  # a metadata pin, which has a peer's label but gets no connection
    labels = endpoint.metadata.filter_metadata.get(SOCKET_MATCH)
    return intern(labels.fields[PEER_LABEL].string_value) if labels is not None else None


def _check_priorities(locality_groups: LocalityGroups, *, is_weighted: bool) -> Iterator[str]:
    """Check that priorities have no gaps, localities are unique in each, and weights are set and in range."""
    priorities = {group.priority for group in locality_groups}
    if priorities != set(range(len(priorities))):
        yield f"priorities {sorted(priorities)} have a gap"
    if priorities and max(priorities) > MAX_PRIORITY:
        yield f"priority {max(priorities)} is above {MAX_PRIORITY}"
    for (priority, locality), count in Counter(
        (group.priority, group.locality) for group in locality_groups
    ).items():
        if count > 1:
            # Envoy merges duplicates and splits load evenly, ignoring weights. gRPC rejects the resource.
            yield f"locality {'/'.join(locality)} appears twice in priority {priority}"
    totals: Counter[int] = Counter()
    for group in locality_groups:
        totals[group.priority] += group.weight
        # The agent's own clusters have no localities, and Envoy ignores their weights.
        if group.weight == 0 and (is_weighted or any(group.locality)):
            yield f"locality {'/'.join(group.locality)} has no weight and would get no traffic"
    for priority, total in sorted(totals.items()):
        if total > MAX_WEIGHTS:
            yield f"weights of priority {priority} sum to {total}, above {MAX_WEIGHTS}"


def _check_addresses(locality_groups: LocalityGroups) -> Iterator[str]:
    for body, count in Counter(
        body for group in locality_groups for body in group.endpoints.serialised_addresses
    ).items():
        if count > 1:
            address = address_pb2.Address.FromString(body).socket_address
            yield (
                f"{address.address}:{address.port_value} appears {count} times; only the first would be used"
            )
        if not body:
            yield "an endpoint has no address"


def _check_locality(
    locality_name: str,
    endpoints: Sequence[endpoint_components_pb2.LbEndpoint],
    peer_labels: Sequence[str | None],
) -> Iterator[str]:
    weights = [
        endpoint.load_balancing_weight.value
        for endpoint in endpoints
        if endpoint.HasField("load_balancing_weight")
    ]
    if 0 in weights:
        yield f"locality {locality_name}: an endpoint has weight 0"
    if sum(weights) > MAX_WEIGHTS:
        yield f"locality {locality_name}: weights of endpoints sum to {sum(weights)}, above {MAX_WEIGHTS}"
    draining = [
        endpoint.health_status == health_check_pb2.DRAINING
        for endpoint, peer in zip(endpoints, peer_labels, strict=True)
        if peer != LOCAL_ZONE  # local endpoints are replaced one by one
    ]
    if any(draining) and not all(draining):
        # Envoy does not count draining hosts, so the locality's other hosts get all of its load.
        yield (
            f"locality {locality_name}: {sum(draining)} of {len(draining)} endpoints drain, "
            "which moves no traffic"
        )


def _check_policy(policy: endpoint_pb2.ClusterLoadAssignment.Policy) -> Iterator[str]:
    if policy.HasField("overprovisioning_factor") and policy.overprovisioning_factor.value == 0:
        yield "the overprovisioning factor is 0"
    if len(policy.drop_overloads) > 1:
        yield f"{len(policy.drop_overloads)} drop categories; Envoy supports only one"
    if policy.HasField("endpoint_stale_after"):
        yield "endpoint_stale_after is set, so endpoints could expire while they still exist"


class _EnvoyClusterSettings(NamedTuple):
    """The Envoy cluster settings that validation needs: whether it uses EDS, the secrets of each transport
    socket match, the peers that have a transport socket, locality weighting and outlier detection."""

    uses_eds: bool
    socket_match_secrets: tuple[MatchNameAndSecret, ...]
    peers_with_socket: frozenset[str]
    uses_locality_weighted_lb: bool
    has_outlier_detection: bool
    sets_ejection_limit: bool


@lru_cache(maxsize=1 << 14)
def _merged_cluster_settings(resource: Resource) -> _EnvoyClusterSettings:
    """Parse an Envoy cluster. A peer's transport socket is shared by its services and is parsed once."""
    *common, specific = resource.parts
    parts = [*map(_TRAITS.__getitem__, common), _read_cluster_settings(specific)]
    uses_eds, secrets, peers, weighs, ejects, sets_limit = zip(*parts, strict=True)
    all_secrets = tuple(chain.from_iterable(secrets))
    all_peers = frozenset[str]().union(*peers)
    return _EnvoyClusterSettings(
        any(uses_eds), all_secrets, all_peers, any(weighs), any(ejects), any(sets_limit)
    )


def _read_cluster_settings(serialised_cluster: bytes) -> _EnvoyClusterSettings:
    cluster = cluster_pb2.Cluster.FromString(serialised_cluster)
    sockets = cluster.transport_socket_matches[:]
    matches = [match.match.fields for match in sockets]
    outlier = cluster.outlier_detection
    return _EnvoyClusterSettings(
        uses_eds=cluster.HasField("eds_cluster_config"),
        socket_match_secrets=tuple(
            (match.name, secret)
            for match in sockets
            for secret in tls_secrets(match.transport_socket.typed_config)
        ),
        peers_with_socket=frozenset(
            intern(fields[PEER_LABEL].string_value) for fields in matches if PEER_LABEL in fields
        ),
        uses_locality_weighted_lb=cluster.common_lb_config.HasField("locality_weighted_lb_config"),
        has_outlier_detection=cluster.HasField("outlier_detection"),
        # A lower limit is fine if a user set it. Unset means Envoy's default of 10%, which nobody chose.
        sets_ejection_limit=outlier.HasField("max_ejection_percent") or outlier.always_eject_one_host.value,
    )


_TRAITS = SizeBoundedMemo(_read_cluster_settings)


def _check_against_cluster(
    envoy_cluster_name: str, locality_groups: LocalityGroups, cluster_settings: _EnvoyClusterSettings
) -> Iterator[str]:
    """Check a load assignment for anything that its Envoy cluster would reject or ignore."""
    peers = {group.endpoints.peer_labels for group in locality_groups}
    if not all(map(cluster_settings.peers_with_socket.issuperset, peers)):
        local_owner = {LOCAL_ZONE} if is_local_cluster(envoy_cluster_name) else set()
        for peer in sorted(frozenset[str]().union(*peers) - cluster_settings.peers_with_socket - local_owner):
            # Every request to this peer would be rejected.
            yield f"load assignment {envoy_cluster_name}: no transport socket for peer {peer}"
    priorities = {group.priority for group in locality_groups}
    if len(priorities) < len(locality_groups) and not cluster_settings.uses_locality_weighted_lb:
        yield f"EnvoyCluster {envoy_cluster_name}: ignores the weights of localities"
    if (
        len(priorities) > 1
        and cluster_settings.has_outlier_detection
        and not cluster_settings.sets_ejection_limit
    ):
        yield (
            f"EnvoyCluster {envoy_cluster_name}: may not eject every endpoint, so failing "
            "ones keep their traffic"
        )


def _check_listeners(snapshot: XdsSnapshot) -> Iterator[str]:
    referenced_routes = set()
    secrets = _secret_names(snapshot)
    for name, resource in snapshot.of(LISTENER).items():
        for filter_chain in listener_pb2.Listener.FromString(resource.body).filter_chains:
            for secret in tls_secrets(filter_chain.transport_socket.typed_config):
                if secret not in secrets:
                    yield f"listener {name}: refers to the missing secret {secret}"
            for network_filter in filter_chain.filters:
                manager = hcm_pb2.HttpConnectionManager()
                if network_filter.typed_config.Unpack(manager) and manager.HasField("rds"):
                    referenced_routes.add(manager.rds.route_config_name)
    for route in sorted(referenced_routes - set(snapshot.of(ROUTE))):
        yield f"route configuration {route}: is missing, but a listener refers to it"
    for route in sorted(set(snapshot.of(ROUTE)) - referenced_routes):
        yield f"route configuration {route}: no listener refers to it"


def _check_routes(snapshot: XdsSnapshot, resources_to_check: ResourcesByName) -> Iterator[str]:
    cluster_names = set(snapshot.of(CLUSTER) if resources_to_check else ())
    for name, resource in resources_to_check.items():
        hosts = read_host_summaries(resource)
        listed = [domain for host in hosts for domain in host.listed_domains]
        if len(set(listed)) < len(listed):
            for domain, count in Counter(listed).items():
                if count > 1:
                    yield f"route configuration {name}: the domain {domain} appears {count} times"
        for host in hosts:
            if not cluster_names >= host.clusters:
                for cluster in sorted(host.clusters - cluster_names):
                    yield (f"route configuration {name}: {host.name} routes to the missing cluster {cluster}")


def _check_secrets(resources_to_check: ResourcesByName) -> Iterator[str]:
    for name, resource in resources_to_check.items():
        secret = secret_pb2.Secret.FromString(resource.body)
        custom = secret.validation_context.custom_validator_config
        if secret.HasField("validation_context") and not custom.typed_config.value:
            yield f"secret {name}: validates nothing and would close every connection"
