# SPDX-License-Identifier: Apache-2.0
"""Compiles plans with gtm's DNS compiler and xDS translator, and reads the results as clients would."""

from collections import Counter
from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple

import dns.message
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from gtm.dns.answer import answer, respond
from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.table import compile_table
from gtm.manager.outputs.dns import compile_zones
from gtm.xds.resources import names
from gtm.xds.translator.load_assignments import load_assignments
from gtm.xds.translator.translation_input import prepare_translation
from tests.simulation import resources
from tests.simulation.resources import SERVICE

PUBLIC = "public "
"""Precedes the subset in the key of priorities that only public clients follow."""
_QUERIES = {
    family: dns.message.make_query(resources.HOST, record_type, id=0).to_wire()
    for family, record_type in ((4, "A"), (6, "AAAA"))
}
_WEIGHTED_ANSWERS = {}
"""Answers by TTL and weighted addresses. Each takes up to 100 queries, and most recur in other runs."""


class Answer(NamedTuple):
    """The responses to one query: each cluster's share of them, and their TTL. NODATA has no shares."""

    shares: tuple[tuple[str, float], ...]
    ttl_s: int


class Routes(NamedTuple):
    """Everything that decides where a request goes.

    `answers` is keyed by client region and IP version. `priorities` is keyed by the gateway's cluster and the
    subset, and lists the clusters and weights of each priority. `canary` is v2's percentage by gateway.
    """

    answers: dict[tuple[str, int], Answer]
    priorities: dict[tuple[str, str], tuple[tuple[tuple[str, int], ...], ...]]
    canary: dict[str, int]


class DnsCompiler:
    def __init__(self, scenario):
        self._scenario, self._owners = scenario, resources.addresses(scenario)
        self._zones = self._table = None
        self._answers = {}

    def answers(self, world, plan):
        self._zones = self._zones or compile_zones(world)[0]
        services = service_dns(world.global_services().values(), {str(SERVICE): 0}, world.endpoints, None)
        previous, client_map = self._table, world.client_map().spec
        self._table = compile_table(self._zones, plan, client_map, previous=previous, services=services)
        if self._table.digest not in self._answers:
            self._answers[self._table.digest] = {
                (region, family): self._resolve(region, family)
                for region in self._scenario.regions
                for family in _QUERIES
            }
        return self._answers[self._table.digest]

    def _resolve(self, region, family):
        client = ip_address(resources.resolver_address(self._scenario, region))
        selection = respond(_QUERIES[family], client, self._table).lookup_result.selection
        if not selection or len(selection.shares) < 2:
            return self._query(client, family, draws=1)
        steered = selection.steered
        key = steered.ttl, steered.clusters, steered.addresses, selection.shares
        if key not in _WEIGHTED_ANSWERS:
            # One cycle of the weighted round robin reaches every variant of an answer.
            draws = sum(weight for _, weight in selection.shares)
            _WEIGHTED_ANSWERS[key] = self._query(client, family, draws)
        return _WEIGHTED_ANSWERS[key]

    def _query(self, client, family, draws):
        responses = Counter(answer(_QUERIES[family], client, self._table, draw=draw) for draw in range(draws))
        shares, ttls = Counter(), []
        for response, count in responses.items():
            addresses, ttl_s = _parse_response(response)
            ttls.append(ttl_s)
            for address in addresses:
                shares[self._owners[address][0]] += count / draws / len(addresses)
        return Answer(tuple(sorted(shares.items())), max(ttls))


@lru_cache(maxsize=4096)
def _parse_response(wire):
    message = dns.message.from_wire(wire)
    records = (message.answer or message.authority)[0]
    return [record.address for record in records if message.answer], records.ttl


class XdsCompiler:
    def __init__(self):
        self._input = None

    def routes(self, world, plan, clusters):
        """Return the `priorities` and the `canary` of these clusters' gateways."""
        self._input = prepare_translation(world, plan, self._input)
        priorities = {}
        for cluster in clusters:
            assignments = load_assignments(self._input, cluster, None, {})
            for subset in ("", "v1", "v2"):
                name = names.egress_cluster(SERVICE, subset)
                for prefix, envoy_cluster in (("", name), (PUBLIC, names.public_cluster(name))):
                    if resource := assignments.get(envoy_cluster):
                        priorities[cluster, prefix + subset] = _parse_assignment(resource.body, cluster)
        split = self._input.splits.splits.get(SERVICE)
        return priorities, {name: split.weights[name] for name in clusters if split and name in split.weights}


@lru_cache(maxsize=4096)
def _parse_assignment(body, own_cluster):
    levels = {}
    for group in ClusterLoadAssignment.FromString(body).endpoints:
        is_local = group.locality.zone == names.LOCAL_ZONE
        cluster = own_cluster if is_local else group.locality.sub_zone.removeprefix("@")
        levels.setdefault(group.priority, []).append((cluster, group.load_balancing_weight.value))
    return tuple(tuple(levels[priority]) for priority in sorted(levels))
