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
from envoy.extensions.transport_sockets.tls.v3 import secret_pb2, tls_pb2
from google.protobuf import any_pb2

from gtm.xds.memo import SizeBoundedMemo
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
from gtm.xds.resources.tls.secrets import is_external_sds_secret
from gtm.xds.rollout.route_tables import read_outlines

MAX_PRIORITY = 128
_LEVELS = tuple(range(1, MAX_PRIORITY + 1))
MAX_WEIGHTS = 2**32 - 1
"""Envoy sums the locality weights of a priority, and the endpoint weights of a locality, in 32 bits."""


def check_snapshot(snapshot: XdsSnapshot, sound: XdsSnapshot | None = None) -> list[str]:
    """Return a message for each inconsistency. An empty list means that the snapshot can be published.

    A manager's assignment, which has a marker, may refer to the agent's two key pairs and may lack the local
    endpoints. `sound` is an earlier valid snapshot of the same kind. Resources that are unchanged from it,
    and whose dependencies are unchanged, are not checked again.
    """
    if sound is not None and (updated := _updated_endpoints(snapshot, sound)) is not None:
        return list(_assignments(snapshot, updated))
    doubtful = _resources_to_check(snapshot, sound or XdsSnapshot())
    return [
        *_clusters(snapshot, doubtful[CLUSTER]),
        *_assignments(snapshot, doubtful[ENDPOINT]),
        *(() if sound is not None and _listeners_unchanged(snapshot, sound) else _listeners(snapshot)),
        *_routes(snapshot, doubtful[ROUTE]),
        *_secrets(doubtful[SECRET]),
    ]


Named = Mapping[str, Resource]
Groups = Sequence["_Group"]


def _updated_endpoints(snapshot: XdsSnapshot, sound: XdsSnapshot) -> Named | None:
    """Return the changed load assignments, or None if any other resource may have changed."""
    now, before = snapshot.resources, sound.resources
    if now.keys() != before.keys():
        return None
    for kind, named in now.items():
        if named is not before[kind] and kind not in (ENDPOINT, ASSIGNMENT):
            return None
    old, new = sound.of(ENDPOINT), snapshot.of(ENDPOINT)
    return None if removed_names(old, new) else changed_resources(old, new)


def _is_complete(snapshot: XdsSnapshot) -> bool:
    return not snapshot.of(ASSIGNMENT)


def _secret_names(snapshot: XdsSnapshot) -> set[str]:
    return {*snapshot.of(SECRET), *(() if _is_complete(snapshot) else AGENT_SECRETS)}


def _listeners_unchanged(snapshot: XdsSnapshot, sound: XdsSnapshot) -> bool:
    """Return whether the listeners are unchanged and their routes and secrets still exist."""
    return (
        snapshot.of(LISTENER) == sound.of(LISTENER)
        and snapshot.of(ROUTE).keys() == sound.of(ROUTE).keys()
        and not removed_names(sound.of(SECRET), snapshot.of(SECRET))
    )


def _resources_to_check(snapshot: XdsSnapshot, sound: XdsSnapshot) -> dict[str, Named]:
    """Return the resources, by type, that differ from `sound` or depend on a resource that does."""
    kinds = (SECRET, CLUSTER, ENDPOINT, ROUTE)
    now, before = ({kind: one.of(kind) for kind in kinds} for one in (snapshot, sound))
    left = {kind: removed_names(before[kind], now[kind]) for kind in kinds}
    found: dict[str, Named] = {kind: changed_resources(before[kind], now[kind]) for kind in kinds}

    def and_also(kind: str, others: Collection[str]) -> None:
        found[kind] = {**found[kind], **{name: now[kind][name] for name in others if name in now[kind]}}

    and_also(ENDPOINT, [*found[CLUSTER], *left[CLUSTER]])
    and_also(CLUSTER, now[CLUSTER] if left[SECRET] else left[ENDPOINT])
    if left[CLUSTER]:
        found[ROUTE] = now[ROUTE]
    return found


def _clusters(snapshot: XdsSnapshot, doubtful: Named) -> Iterator[str]:
    if not doubtful:
        return
    assigned, secrets, complete = snapshot.of(ENDPOINT), _secret_names(snapshot), _is_complete(snapshot)
    for name, resource in doubtful.items():
        traits = _read_traits(resource)
        if traits.is_assigned and name not in assigned and (complete or not is_local_cluster(name)):
            yield f"EnvoyCluster {name}: has no load assignment"
        for match, secret in traits.secrets:
            if secret not in secrets:
                yield f"EnvoyCluster {name}: {match} refers to the missing secret {secret}"


def _assignments(snapshot: XdsSnapshot, doubtful: Named) -> Iterator[str]:
    clusters = snapshot.of(CLUSTER)
    for name, resource in doubtful.items():
        # The manager builds load assignments in parts and shares them. An agent's are large and its own.
        check = _check_shared_assignment if len(resource.parts) > 1 else _check_assignment
        yield from check(name, resource, clusters.get(name))


def _check_assignment(name: str, resource: Resource, cluster: Resource | None) -> list[str]:
    called, parts, faults = zip(*_pieces(resource), strict=True)
    groups = tuple(chain.from_iterable(parts))
    if cluster is None:
        found = [f"load assignment {name}: belongs to no EnvoyCluster"]
    else:
        found = list(_check_against_cluster(name, groups, _read_traits(cluster)))
    # When protobuf merges parts, the last value of a singular field wins.
    if (last := "".join([each for each in called if each][-1:])) != name:
        found.append(f"load assignment {name}: has the mismatched cluster_name {last}")
    if any(faults) or not _passes_quick_check(groups):
        errors = (*_levels(groups), *_addresses(groups), *chain.from_iterable(faults))
        found += [f"load assignment {name}: {fault}" for fault in errors]
    return found


_check_shared_assignment = lru_cache(maxsize=1 << 12)(_check_assignment)


class _Piece(NamedTuple):
    """A parsed load assignment, or one part of it. `faults` lists errors in its policy and its localities."""

    name: str
    groups: tuple["_Group", ...]
    faults: tuple[str, ...]


def _pieces(resource: Resource) -> Sequence[_Piece]:
    return list(map(_read_part, resource.parts)) if len(resource.parts) > 1 else [_read_piece(resource.body)]


def _read_piece(body: bytes) -> _Piece:
    message = endpoint_pb2.ClusterLoadAssignment.FromString(body)
    groups = [_read_group(group.SerializeToString(deterministic=True)) for group in message.endpoints[:]]
    faults = [fault for group in groups for fault in group.faults]
    faults += _policy(message.policy) if message.HasField("policy") else ()
    return _Piece(message.cluster_name, tuple(groups), tuple(faults))


_read_part = lru_cache(maxsize=1 << 14)(_read_piece)
"""Cached, because the assignments of all clusters share a few parts."""


def _passes_quick_check(groups: Groups) -> bool:
    """Return true if a quick check shows that `_levels` and `_addresses` would find no error.

    It requires that only the first priority has several localities, and that all addresses are distinct.
    """
    if not groups:
        return True
    levels, places, weights, sites, _ = zip(*groups, strict=True)
    first = levels.count(0)
    if not first or levels[first:] != _LEVELS[: len(levels) - first]:
        return False
    if 0 in weights or sum(weights[:first]) > MAX_WEIGHTS or len(set(places[:first])) < first:
        return False
    _, addresses, distinct = zip(*sites, strict=True)
    together = frozenset[bytes]().union(*distinct)
    return len(together) == sum(map(len, addresses)) and b"" not in together


class _Site(NamedTuple):
    """The owners and addresses of a locality's endpoints."""

    peers: frozenset[str]
    addresses: tuple[bytes, ...]
    distinct: frozenset[bytes]


@lru_cache(maxsize=1 << 14)
def _site(peers: frozenset[str], addresses: tuple[bytes, ...]) -> _Site:
    """Share one object across all weights and priorities of a locality, so that it stays in the CPU cache."""
    return _Site(peers, addresses, frozenset(addresses))


class _Group(NamedTuple):
    """A parsed LocalityLbEndpoints: its priority, locality, weight, endpoints and validation errors."""

    level: int
    place: tuple[str, str, str]
    weight: int
    site: _Site
    faults: tuple[str, ...]


@lru_cache(maxsize=1 << 14)
def _read_group(body: bytes) -> _Group:
    """Parse one locality. The result is cached, because all clusters' assignments share a few localities."""
    group = endpoint_components_pb2.LocalityLbEndpoints.FromString(body)
    endpoints, at = group.lb_endpoints[:], group.locality
    place, whose = (at.region, at.zone, at.sub_zone), list(map(_peer, endpoints))
    peers = frozenset(peer for peer in whose if peer is not None)
    addresses = (one.endpoint.address.SerializeToString(deterministic=True) for one in endpoints)
    return _Group(
        level=group.priority,
        place=place,
        weight=group.load_balancing_weight.value,
        site=_site(peers, tuple(addresses)),
        faults=tuple(_locality("/".join(place), endpoints, whose)),
    )


def _peer(endpoint: endpoint_components_pb2.LbEndpoint) -> str | None:
    """Return the endpoint's owner: a peer's name, or the label for the local cluster."""
    if endpoint.endpoint.address.HasField("envoy_internal_address"):
        return None  # its internal listener has the transport socket
    labels = endpoint.metadata.filter_metadata.get(SOCKET_MATCH)
    return intern(labels.fields[PEER_LABEL].string_value) if labels is not None else None


def _levels(groups: Groups) -> Iterator[str]:
    """Check that priorities have no gaps, localities are unique in each, and weights are set and in range."""
    levels = {group.level for group in groups}
    if levels != set(range(len(levels))):
        yield f"priorities {sorted(levels)} have a gap"
    if levels and max(levels) > MAX_PRIORITY:
        yield f"priority {max(levels)} is above {MAX_PRIORITY}"
    for (level, place), count in Counter((group.level, group.place) for group in groups).items():
        if count > 1:
            # Envoy merges duplicates and splits load evenly, ignoring weights. gRPC rejects the resource.
            yield f"locality {'/'.join(place)} appears twice in priority {level}"
    totals: Counter[int] = Counter()
    for group in groups:
        totals[group.level] += group.weight
        if group.weight == 0:
            yield f"locality {'/'.join(group.place)} has no weight and would get no traffic"
    for level, total in sorted(totals.items()):
        if total > MAX_WEIGHTS:
            yield f"weights of priority {level} sum to {total}, above {MAX_WEIGHTS}"


def _addresses(groups: Groups) -> Iterator[str]:
    for body, count in Counter(body for group in groups for body in group.site.addresses).items():
        if count > 1:
            address = address_pb2.Address.FromString(body).socket_address
            yield (
                f"{address.address}:{address.port_value} appears {count} times; only the first would be used"
            )
        if not body:
            yield "an endpoint has no address"


def _locality(
    place: str, endpoints: Sequence[endpoint_components_pb2.LbEndpoint], whose: Sequence[str | None]
) -> Iterator[str]:
    weights = [
        endpoint.load_balancing_weight.value
        for endpoint in endpoints
        if endpoint.HasField("load_balancing_weight")
    ]
    if 0 in weights:
        yield f"locality {place}: an endpoint has weight 0"
    if sum(weights) > MAX_WEIGHTS:
        yield f"locality {place}: weights of endpoints sum to {sum(weights)}, above {MAX_WEIGHTS}"
    draining = [
        endpoint.health_status == health_check_pb2.DRAINING
        for endpoint, peer in zip(endpoints, whose, strict=True)
        if peer != LOCAL_ZONE  # local endpoints are replaced one by one
    ]
    if any(draining) and not all(draining):
        # Envoy does not count draining hosts, so the locality's other hosts get all of its load.
        yield f"locality {place}: {sum(draining)} of {len(draining)} endpoints drain, which moves no traffic"


def _policy(policy: endpoint_pb2.ClusterLoadAssignment.Policy) -> Iterator[str]:
    if policy.HasField("overprovisioning_factor") and policy.overprovisioning_factor.value == 0:
        yield "the overprovisioning factor is 0"
    if len(policy.drop_overloads) > 1:
        yield f"{len(policy.drop_overloads)} drop categories; Envoy supports only one"
    if policy.HasField("endpoint_stale_after"):
        yield "endpoint_stale_after is set, so endpoints could expire while they still exist"


class _Traits(NamedTuple):
    """The Envoy cluster settings that validation needs: whether it uses EDS, the secrets of each transport
    socket match, the peers that have a transport socket, locality weighting and outlier detection."""

    is_assigned: bool
    secrets: tuple[tuple[str, str], ...]
    peers: frozenset[str]
    weighs_localities: bool
    ejects: bool
    says_how_many: bool


@lru_cache(maxsize=1 << 14)
def _read_traits(resource: Resource) -> _Traits:
    """Parse an Envoy cluster. A peer's transport socket is shared by its services and is parsed once."""
    *common, own = resource.parts
    parts = [*map(_TRAITS.__getitem__, common), _traits_of(own)]
    assigned, secrets, peers, weighs, ejects, says = zip(*parts, strict=True)
    named, known = tuple(chain.from_iterable(secrets)), frozenset[str]().union(*peers)
    return _Traits(any(assigned), named, known, any(weighs), any(ejects), any(says))


def _traits_of(body: bytes) -> _Traits:
    cluster = cluster_pb2.Cluster.FromString(body)
    sockets = cluster.transport_socket_matches[:]
    matches = [match.match.fields for match in sockets]
    outlier = cluster.outlier_detection
    return _Traits(
        is_assigned=cluster.HasField("eds_cluster_config"),
        secrets=tuple(
            (match.name, secret)
            for match in sockets
            for secret in _tls_secrets(match.transport_socket.typed_config)
        ),
        peers=frozenset(
            intern(fields[PEER_LABEL].string_value) for fields in matches if PEER_LABEL in fields
        ),
        weighs_localities=cluster.common_lb_config.HasField("locality_weighted_lb_config"),
        ejects=cluster.HasField("outlier_detection"),
        # A lower limit is fine if a user set it. Unset means Envoy's default of 10%, which nobody chose.
        says_how_many=outlier.HasField("max_ejection_percent") or outlier.always_eject_one_host.value,
    )


_TRAITS = SizeBoundedMemo(_traits_of)


def _check_against_cluster(name: str, groups: Groups, traits: _Traits) -> Iterator[str]:
    """Check a load assignment for anything that its Envoy cluster would reject or ignore."""
    peers = {group.site.peers for group in groups}
    if not all(map(traits.peers.issuperset, peers)):
        own = {LOCAL_ZONE} if is_local_cluster(name) else set()
        for peer in sorted(frozenset[str]().union(*peers) - traits.peers - own):
            # Every request to this peer would be rejected.
            yield f"load assignment {name}: no transport socket for peer {peer}"
    levels = {group.level for group in groups}
    if len(levels) < len(groups) and not traits.weighs_localities:
        yield f"EnvoyCluster {name}: ignores the weights of localities"
    if len(levels) > 1 and traits.ejects and not traits.says_how_many:
        yield f"EnvoyCluster {name}: may not eject every endpoint, so failing ones keep their traffic"


def _listeners(snapshot: XdsSnapshot) -> Iterator[str]:
    wanted, secrets = set(), _secret_names(snapshot)
    for name, resource in snapshot.of(LISTENER).items():
        for way in listener_pb2.Listener.FromString(resource.body).filter_chains:
            for secret in _tls_secrets(way.transport_socket.typed_config):
                if secret not in secrets:
                    yield f"listener {name}: refers to the missing secret {secret}"
            for part in way.filters:
                manager = hcm_pb2.HttpConnectionManager()
                if part.typed_config.Unpack(manager) and manager.HasField("rds"):
                    wanted.add(manager.rds.route_config_name)
    for route in sorted(wanted - set(snapshot.of(ROUTE))):
        yield f"route configuration {route}: is missing, but a listener refers to it"
    for route in sorted(set(snapshot.of(ROUTE)) - wanted):
        yield f"route configuration {route}: no listener refers to it"


def _routes(snapshot: XdsSnapshot, doubtful: Named) -> Iterator[str]:
    there = set(snapshot.of(CLUSTER) if doubtful else ())
    for name, resource in doubtful.items():
        hosts = read_outlines(resource)
        listed = [domain for host in hosts for domain in host.listed]
        for domain, count in Counter(listed).items() if len(set(listed)) < len(listed) else ():
            if count > 1:
                yield f"route configuration {name}: the domain {domain} appears {count} times"
        for host in hosts:
            if not there >= host.clusters:
                for cluster in sorted(host.clusters - there):
                    yield (f"route configuration {name}: {host.name} routes to the missing cluster {cluster}")


def _secrets(doubtful: Named) -> Iterator[str]:
    for name, resource in doubtful.items():
        secret = secret_pb2.Secret.FromString(resource.body)
        custom = secret.validation_context.custom_validator_config
        if secret.HasField("validation_context") and not custom.typed_config.value:
            yield f"secret {name}: validates nothing and would close every connection"


def _tls_secrets(config: any_pb2.Any) -> tuple[str, ...]:
    return _secret_names_in(config.type_url, config.value)


@lru_cache(maxsize=1 << 12)
def _secret_names_in(type_url: str, body: bytes) -> tuple[str, ...]:
    """Return a transport socket's secret names. Cached, because a peer's services share its socket."""
    found: list[str] = []
    for kind in (tls_pb2.UpstreamTlsContext, tls_pb2.DownstreamTlsContext):
        if type_url.endswith(f"/{kind.DESCRIPTOR.full_name}"):
            common = kind.FromString(body).common_tls_context
            pairs = common.tls_certificate_sds_secret_configs
            found += [part.name for part in pairs if not is_external_sds_secret(part)]
            if common.HasField("validation_context_sds_secret_config"):
                found.append(common.validation_context_sds_secret_config.name)
            if name := common.combined_validation_context.validation_context_sds_secret_config.name:
                found.append(name)
    return tuple(found)
