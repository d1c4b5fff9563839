# SPDX-License-Identifier: Apache-2.0
"""Adds the weights of a service's targets to its steered sets, as small integers. Pure."""

import math
from collections.abc import Mapping, Sequence
from fractions import Fraction
from ipaddress import ip_address

import msgspec

from gtm.dns.answer_table.provenance import Outside
from gtm.dns.answer_table.steering import SteeredSet
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_from_text
from gtm.model.plan import ServicePlan
from gtm.model.syntax.ip_prefix import is_address

MAX_TOTAL_WEIGHT = 256
"""Larger totals are scaled down, because a worker keeps a cycle as long as the total for each name."""


def with_address_weights(
    steered_sets: dict[int, SteeredSet], plan: ServicePlan, flattened_cnames: Mapping[bytes, Outside]
) -> dict[int, SteeredSet]:
    """Return the sets with weights.

    `flattened_cnames` maps CNAME targets to the addresses that replace them.
    """
    weighted = {name: cluster.weights for name, cluster in plan.clusters.items() if cluster.weights}
    if not weighted:
        return steered_sets
    weighted_sets = {}
    for rtype, steered in steered_sets.items():
        by_rdata = {
            name: _weights_by_rdata(weights, rtype, flattened_cnames) for name, weights in weighted.items()
        }
        address_weights = tuple(
            integer_weights([by_rdata[name][rdata] for rdata in rdatas]) if name in by_rdata else ()
            for name, rdatas in zip(steered.clusters, steered.addresses, strict=True)
        )
        weighted_sets[rtype] = msgspec.structs.replace(steered, address_weights=address_weights)
    return weighted_sets


def _weights_by_rdata(
    weight_by_address: Mapping[str, float], rtype: int, flattened_cnames: Mapping[bytes, Outside]
) -> dict[bytes, float]:
    """Return a cluster's weights by RDATA. The addresses of a flattened CNAME share its weight."""
    rdata_weights: dict[bytes, float] = {}
    for value, weight in weight_by_address.items():
        rdata = ip_address(value).packed if is_address(value) else name_from_text(value + ".").lower()
        rdatas: tuple[bytes, ...] = (rdata,)
        if rdata in flattened_cnames:
            rdatas = flattened_cnames[rdata].v6 if rtype == RRType.AAAA else flattened_cnames[rdata].v4
        for rdata in rdatas:
            rdata_weights[rdata] = rdata_weights.get(rdata, 0) + weight / len(rdatas)
    return rdata_weights


def integer_weights(weights: Sequence[float]) -> tuple[int, ...]:
    """Return the smallest integers in the ratio of these positive weights. Rounding never makes one 0."""
    fractions = [Fraction(weight).limit_denominator() for weight in weights]
    total = sum(fractions)
    shares = [fraction / total for fraction in fractions]
    scale = min(MAX_TOTAL_WEIGHT, math.lcm(*(share.denominator for share in shares)))
    return tuple(max(1, round(share * scale)) for share in shares)
