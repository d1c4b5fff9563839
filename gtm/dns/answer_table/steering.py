# SPDX-License-Identifier: Apache-2.0
"""Weighted DNS answers: turns integer weights into an interleaved cycle and selects addresses from it.

Shares are exact over each cycle. The routing plan has already taken health into account.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from itertools import chain, islice, zip_longest

import msgspec

from gtm.dns.protocol.edns import DegradedAnswerReason
from gtm.model.ids import ServiceName

FALLBACK = "(fallback)"
"""The placeholder cluster name for a service's fallback addresses."""

_MAX_CYCLE_LENGTH = 20000
_MAX_ROTATIONS = 64
_MAX_LISTED_CLUSTERS = 32
"""The upper limit of `dns.maxAnswers`. That many IPv6 addresses still fit a UDP response of 1,232 bytes."""

Shares = tuple[tuple[int, int], ...]
"""(cluster index, weight) pairs, sorted by cluster name. The weights have no common divisor."""

Ipv4AndIpv6PrefixLengths = tuple[int, int]
"""The IPv4 and IPv6 prefix lengths whose clients share an answer."""
IndexIntoShares = int
"""An index into `SteeredSet.shares`, or -1 for none."""
AnswerCaveatCode = int
"""The value of a `DegradedAnswerReason`."""
ReasonName = str
"""The name of a reason for a cluster's share."""


class SteeredSet(msgspec.Struct, frozen=True, array_like=True):
    """The addresses and weights of one steered name for one address family.

    - `clusters`, `addresses`: sorted cluster names, and each cluster's addresses in wire format. In a set
      of type CNAME, these are its CNAME targets, and a cluster that has addresses instead has none.
    - `shares`, `by_locality`: the distinct weightings, and each client locality's index into them (-1 for
      none).
    - `affinity`: the IPv4 and IPv6 prefix lengths whose clients share an answer, or None to select per query.
    - `caveats`: a Caveat for each client locality, or empty if no locality has one.
    - `reasons`: for each of `shares`, its clusters' reasons as indices into `words`; empty if there is one
      word.
    - `address_weights`: for each cluster, the weights of its addresses, of which an answer then has one.
      Empty for a cluster without weights, or if no cluster has any.
    - `multivalue`: whether an answer lists several clusters.
    """

    service: ServiceName
    ttl: int
    max_answers: int
    clusters: tuple[str, ...]
    addresses: tuple[tuple[bytes, ...], ...]
    shares: tuple[Shares, ...]
    by_locality: tuple[IndexIntoShares, ...]
    affinity: Ipv4AndIpv6PrefixLengths | None = None
    caveats: tuple[AnswerCaveatCode, ...] = ()
    reasons: tuple[bytes, ...] = ()
    words: tuple[ReasonName, ...] = ()
    """The distinct reason names, which `reasons` refers to by index."""
    address_weights: tuple[tuple[int, ...], ...] = ()
    multivalue: bool = False

    def weights_of(self, cluster_index: int) -> tuple[int, ...]:
        return self.address_weights[cluster_index] if self.address_weights else ()

    def rotation_of(self, cluster_index: int) -> Sequence[int]:
        """Return the index of a cluster's first address in each turn of one cycle."""
        weights = self.weights_of(cluster_index)
        return _weighted_rotation(weights) if weights else range(max(1, len(self.addresses[cluster_index])))

    def answer_of(self, cluster_index: int, rotation_index: int) -> tuple[bytes, ...]:
        """Return a cluster's addresses for one turn.

        Weights need answers with a single address, because resolvers and clients reorder the records.
        """
        rotation = self.rotation_of(cluster_index)
        limit = 1 if self.weights_of(cluster_index) else self.max_answers
        return rotate(self.addresses[cluster_index], rotation[rotation_index % len(rotation)], limit)

    def answer_limit(self, cluster_count: int) -> int:
        """Return the most addresses of an answer, given the number of clusters that have a share."""
        if not self.multivalue:
            return self.max_answers
        return max(self.max_answers, min(cluster_count, _MAX_LISTED_CLUSTERS))

    def reasons_of(self, locality_index: int) -> dict[int, str]:
        """Return the reason for steering a locality's clients to each cluster, by cluster index."""
        index = self.by_locality[locality_index]
        if index < 0 or not self.words:
            return {}
        if not self.reasons:
            return {cluster: self.words[0] for cluster, _ in self.shares[index]}
        pairs = zip(self.shares[index], self.reasons[index], strict=True)
        return {cluster: self.words[reason_index] for (cluster, _), reason_index in pairs}

    def caveat_of(self, locality_index: int) -> DegradedAnswerReason:
        return (
            DegradedAnswerReason(self.caveats[locality_index]) if self.caveats else DegradedAnswerReason.NONE
        )

    def shares_of(self, locality_index: int) -> Shares | None:
        """Return the shares of a locality, or None if it gets no addresses."""
        index = self.by_locality[locality_index]
        return self.shares[index] if index >= 0 else None


def with_cnames(
    cnames: SteeredSet, address_set: SteeredSet | None, locality_index: int
) -> tuple[SteeredSet, Shares]:
    """Combine a name's CNAME set with its set for the queried type, for a locality that gets a CNAME.

    CNAME targets have the same share for every type, because a cached CNAME applies to all of them. The other
    clusters' share goes to those that answer the type. If none does, it stays with them and gets NODATA.
    """
    shares = cnames.shares_of(locality_index) or ()
    family_shares = address_set.shares_of(locality_index) if address_set is not None else None
    if address_set is None or family_shares is None:
        return cnames, shares
    addresses = {address_set.clusters[index]: address_set.addresses[index] for index, _ in family_shares}
    rdatas = tuple(
        [
            targets or addresses.get(name, ())
            for name, targets in zip(cnames.clusters, cnames.addresses, strict=True)
        ]
    )
    non_cname_weights = {index: weight for index, weight in shares if not cnames.addresses[index]}
    total, answering_weight = (
        sum(non_cname_weights.values()),
        sum(weight for index, weight in non_cname_weights.items() if rdatas[index]),
    )
    scaled = [
        (index, round(weight * total / answering_weight) if index in non_cname_weights else weight)
        for index, weight in shares
        if rdatas[index]
    ]
    weights = {address_set.clusters[index]: address_set.weights_of(index) for index, _ in family_shares}
    address_weights = tuple(
        [cnames.weights_of(index) or weights.get(name, ()) for index, name in enumerate(cnames.clusters)]
    )
    combined = msgspec.structs.replace(cnames, addresses=rdatas, address_weights=address_weights)
    return combined, reduce_weights(scaled)


def main_cname(weights_and_cnames: Sequence[tuple[int, tuple[bytes, ...]]]) -> bytes | None:
    """Return the CNAME that represents a name in static data, given each cluster's weight and CNAME targets.

    That is the heaviest CNAME target, or None unless CNAME targets hold most of the weight.
    """
    aliased = [(weight, targets[0]) for weight, targets in weights_and_cnames if targets]
    if 2 * sum(weight for weight, _ in aliased) <= sum(weight for weight, _ in weights_and_cnames):
        return None
    return max(aliased, key=lambda share: share[0])[1]


def reduce_weights(index_weight_pairs: Sequence[tuple[int, int]]) -> Shares:
    """Return the positive weights divided by their greatest common divisor, in the given order."""
    positive = [share for share in index_weight_pairs if share[1] > 0]
    divisor = math.gcd(*[weight for _, weight in positive])
    if divisor > 1:
        return tuple([(cluster, weight // divisor) for cluster, weight in positive])
    return tuple(positive)


def interleave(shares: Shares) -> tuple[int, ...]:
    """Return one cycle of smooth weighted round robin, where each cluster appears `weight` times.

    Each turn adds every cluster's weight to its credit, picks the cluster with the most credit, and subtracts
    the total weight from that cluster. Ties go to the first name.
    """
    total = sum(weight for _, weight in shares)
    credit = [0] * len(shares)
    order = []
    for _ in range(total):
        for index, (_, weight) in enumerate(shares):
            credit[index] += weight
        best = max(range(len(shares)), key=credit.__getitem__)
        credit[best] -= total
        order.append(shares[best][0])
    return tuple(order)


@lru_cache(maxsize=4096)
def _weighted_rotation(weights: tuple[int, ...]) -> tuple[int, ...]:
    return interleave(tuple(enumerate(weights)))


def rotate(rdatas: tuple[bytes, ...], positions: int, max_records: int | None = None) -> tuple[bytes, ...]:
    """Rotate the records left by `positions` and return at most `max_records` of them."""
    if len(rdatas) > 1:
        positions %= len(rdatas)
        rdatas = rdatas[positions:] + rdatas[:positions]
    return rdatas if max_records is None else rdatas[:max_records]


def draw_addresses(
    steered: SteeredSet, cluster_index_cycle: Sequence[int], draw: int
) -> tuple[int, tuple[bytes, ...]]:
    """Return the cluster of variant `draw` mod n, and its addresses for turn `draw` div n."""
    turn, position = divmod(draw, len(cluster_index_cycle))
    cluster = cluster_index_cycle[position]
    if not steered.multivalue:
        return cluster, steered.answer_of(cluster, turn)
    listed = _listed_clusters(tuple(cluster_index_cycle))
    # While shares differ, a cluster with more addresses would draw more than its share.
    has_equal_shares = len(listed[position]) == len(cluster_index_cycle)
    limit = steered.answer_limit(len(listed[position])) if has_equal_shares else len(listed[position])
    rounds = zip_longest(*(steered.answer_of(index, turn) for index in listed[position]))
    addresses = dict.fromkeys(filter(None, chain.from_iterable(rounds)))
    return cluster, tuple(islice(addresses, min(limit, _MAX_LISTED_CLUSTERS)))


@lru_cache(maxsize=1024)
def _listed_clusters(cluster_index_cycle: tuple[int, ...]) -> tuple[tuple[int, ...], ...]:
    """Return the clusters of a multivalue answer for each position of a cycle, the drawn cluster first.

    A cluster's nth answer lists the clusters whose weight is at least n. With equal weights, that is all of
    them. Otherwise each cluster gets exactly its share, whether clients take the first address or any.
    """
    weights, drawn = Counter(sorted(cluster_index_cycle)), Counter[int]()
    listed = []
    for cluster in cluster_index_cycle:
        drawn[cluster] += 1
        clusters = [index for index, weight in weights.items() if weight >= drawn[cluster]]
        first = clusters.index(cluster)
        listed.append((*clusters[first:], *clusters[:first]))
    return tuple(listed)


def draw_with_affinity(
    steered: SteeredSet, shares: Shares, client_prefix: bytes
) -> tuple[int, tuple[bytes, ...]]:
    """Return the cluster and addresses for all clients in a packed network prefix.

    This is weighted rendezvous hashing on cluster names. Across many prefixes the shares match the weights,
    and adding or removing a cluster moves only that cluster's clients. The same holds for weighted addresses.
    """

    def score(cluster_or_address: bytes, weight: int) -> float:
        hash_value = int.from_bytes(
            blake2b(client_prefix + b"/" + cluster_or_address, digest_size=6).digest(), "big"
        )
        return -math.log((hash_value + 1) / (1 << 48)) / weight

    cluster, _ = min(
        shares, key=lambda share: (score(steered.clusters[share[0]].encode(), share[1]), share[0])
    )
    if weights := steered.weights_of(cluster):
        address, _ = min(zip(steered.addresses[cluster], weights, strict=True), key=lambda pair: score(*pair))
        return cluster, (address,)
    turn = int.from_bytes(blake2b(client_prefix, digest_size=4).digest(), "big")
    return cluster, steered.answer_of(cluster, turn)


@dataclass(frozen=True, slots=True)
class VariantCycle:
    """The distinct variants of an answer and the order in which they are served.

    `draw_by_variant[i]` is a draw that produces variant i. `metric_labels[i]` is its metric label: the
    cluster (empty for static data), a space and the reason. `variant_by_draw[k]` is the variant for draw k,
    over one full cycle.
    """

    draw_by_variant: tuple[int, ...]
    metric_labels: tuple[str, ...]
    variant_by_draw: tuple[int, ...]


def answer_label(cluster: str, reason: str | None) -> str:
    return f"{cluster} {reason}" if reason else cluster


def steered_cycle(
    steered: SteeredSet, cluster_index_cycle: Sequence[int], reason_by_cluster_index: Mapping[int, str]
) -> VariantCycle:
    """Return a cycle that covers each variant with each rotation of its gateways equally often.

    If that cycle would be too long, the rotations are uneven, but the cluster shares stay exact.
    """
    if steered.multivalue:
        return _multivalue_cycle(steered, cluster_index_cycle, reason_by_cluster_index)
    rotations = {cluster: steered.rotation_of(cluster) for cluster in set(cluster_index_cycle)}
    counts = {cluster: len(rotation) for cluster, rotation in rotations.items()}
    turns = math.lcm(*counts.values())
    if turns * len(cluster_index_cycle) > _MAX_CYCLE_LENGTH:
        turns = max(counts.values())
    draws: list[int] = []
    labels: list[str] = []
    variant_indices: dict[tuple[int, int], int] = {}
    order = []
    for draw in range(turns * len(cluster_index_cycle)):
        cluster = cluster_index_cycle[draw % len(cluster_index_cycle)]
        variant_key = (cluster, rotations[cluster][draw // len(cluster_index_cycle) % counts[cluster]])
        if variant_key not in variant_indices:
            variant_indices[variant_key] = len(draws)
            draws.append(draw)
            labels.append(answer_label(steered.clusters[cluster], reason_by_cluster_index.get(cluster)))
        order.append(variant_indices[variant_key])
    return VariantCycle(tuple(draws), tuple(labels), tuple(order))


def _multivalue_cycle(
    steered: SteeredSet, cluster_index_cycle: Sequence[int], reason_by_cluster_index: Mapping[int, str]
) -> VariantCycle:
    """Return the cycle of a multivalue set. An answer counts for the cluster that it lists first."""
    counts = [len(steered.rotation_of(cluster)) for cluster in set(cluster_index_cycle)]
    turns = math.lcm(*counts)
    if turns > _MAX_ROTATIONS:
        turns = max(counts)
    listed = _listed_clusters(tuple(cluster_index_cycle))
    variants: dict[tuple[int, int, int], int] = {}
    draws, labels, order = [], [], []
    for draw in range(turns * len(listed)):
        turn, position = divmod(draw, len(listed))
        cluster = cluster_index_cycle[position]
        key = (cluster, len(listed[position]), turn)
        if key not in variants:
            variants[key] = len(variants)
            draws.append(draw)
            labels.append(answer_label(steered.clusters[cluster], reason_by_cluster_index.get(cluster)))
        order.append(variants[key])
    return VariantCycle(tuple(draws), tuple(labels), tuple(order))


@lru_cache(maxsize=256)
def static_cycle(record_count: int) -> VariantCycle:
    """Return the rotations of an RRset of `record_count` records.

    Large RRsets skip some, to bound the cache.
    """
    record_count = max(1, record_count)
    draws = tuple(range(0, record_count, 1 + (record_count - 1) // _MAX_ROTATIONS))
    return VariantCycle(draws, ("",) * len(draws), tuple(range(len(draws))))
