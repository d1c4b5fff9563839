# SPDX-License-Identifier: Apache-2.0
"""Two clusters with their own ingress, and the DNS answers for their hosts."""

import pytest
from msgspec.structs import replace

from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.table import compile_table
from gtm.manager.outputs.dns import compile_zones
from gtm.model.report import Exposure, LocalityHealth
from tests.support.dns import addresses, ask
from tests.support.ingress_clusters import (
    EU_FIRST,
    IngressCluster,
    first_cycle,
    fleet_world,
    zone,
)

EU, US = "192.0.2.1", "198.51.100.1"
SHOP, ADMIN = "shop.example.com", "admin.example.com"
BY_OBJECT, BY_HOST = zone(defaultRouting=EU_FIRST), zone(defaultRouting=EU_FIRST, servicePerHost=True)
both_modes = pytest.mark.parametrize("rules", [BY_OBJECT, BY_HOST], ids=["by-object", "by-host"])


class Fleet:
    def __init__(self) -> None:
        self.eu, self.us = self.clusters = IngressCluster(EU), IngressCluster(US)
        for cluster in self.clusters:
            cluster.pods("web", "ready", "ready")
            cluster.pods("admin", "ready")

    def ingress(self, name, backends_by_host) -> None:
        for cluster in self.clusters:
            cluster.ingress(name, backends_by_host)

    def world(self, *documents):
        return fleet_world({"eu": self.eu.reports(), "us": self.us.reports()}, *documents)

    def answers(self, host, *documents) -> set[str]:
        return answers(self.world(*documents), host)

    def services(self, *documents) -> set[str]:
        return set(first_cycle(self.world(*documents)).plan.services)


def answers(world, host) -> set[str]:
    cycle = first_cycle(world)
    services = service_dns(cycle.world.global_services().values())
    table = compile_table(compile_zones(cycle.world)[0], cycle.plan, services=services)
    return {address for draw in range(12) for address in addresses(ask(table, host, "A", draw=draw))}


def stored_old_reports(cluster, healthy=0, total=1):
    """etcd keeps a dead cluster's reports. Old ones list no backends, and have one health for all hosts."""
    return {
        key: replace(
            report,
            localities=(LocalityHealth(total=total, healthy=healthy),),
            exposure=Exposure(since=report.exposure.since, hosts=report.hosts),
        )
        for key, report in cluster.reports().items()
    }


def shares(rules, **reports_by_cluster):
    plans = first_cycle(fleet_world(reports_by_cluster, rules)).plan.services
    (plan,) = (plan for plan in plans.values() if SHOP in plan.hosts)
    return plan.client_routes()[0].weights
