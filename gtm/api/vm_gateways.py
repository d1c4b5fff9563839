# SPDX-License-Identifier: Apache-2.0
"""Reads from a manager's API which clusters run gtm's gateways outside Kubernetes, and at which addresses."""

import msgspec

from gtm.api.client import ApiClient
from gtm.model.ids import ClusterName
from gtm.model.report import ServiceReport
from gtm.model.syntax.ip_prefix import is_address
from gtm.policy.closed_access.private_ranges import is_from_kubernetes

_TIMEOUT_S = 300.0


async def read_vm_gateway_addresses(client: ApiClient) -> dict[ClusterName, set[str]]:
    """Return the gateway addresses of each cluster that does not report a Kubernetes service.

    An agent has one source, so one of its reports shows where it runs.
    """
    addresses = {row["cluster"]: set[str]() for row in await client.get("gateways", _TIMEOUT_S)}
    undecided = set(addresses)
    for name, plan in (await client.get("plan", _TIMEOUT_S))["services"].items():
        if undecided.isdisjoint(plan.get("clusters", ())):
            continue
        reports = (await client.get(f"services/{name}", _TIMEOUT_S))["reports"]
        for cluster in undecided.intersection(reports):
            undecided.remove(cluster)
            if is_from_kubernetes(msgspec.convert(reports[cluster], ServiceReport)):
                del addresses[cluster]
    for row in await client.get("checks", _TIMEOUT_S):
        if not row["service"] and row["cluster"] in addresses:
            addresses[row["cluster"]].update(filter(is_address, row["address"].split(", ")))
    return addresses
