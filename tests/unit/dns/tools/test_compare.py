# SPDX-License-Identifier: Apache-2.0
"""`gtm dns compare` for services whose targets are addresses or CNAMEs."""

from types import SimpleNamespace

import msgspec
import pytest

from gtm.cli.commands.dns.compare import resolve_and_compare
from gtm.dns.tools.compare import planned_addresses
from gtm.model.ids import Position
from gtm.model.plan import (
    ClusterVerdict,
    Fallback,
    Liveness,
    Route,
    RoutingPlan,
    ServiceCluster,
    ServicePlan,
    Target,
)
from gtm.model.reason import Because, Reason
from tests.support.fleet_records import CLIENTS

BECAUSE = Because(reason=Reason.FALLBACK)


def plan_with(**eu_targets) -> RoutingPlan:
    """Return a plan that routes clients to eu, with us as the fallback."""
    route = Route(
        source=CLIENTS,
        targets=(Target(cluster="eu", weight=100, because=BECAUSE),),
        fallbacks=(Fallback(cluster="us", because=BECAUSE),),
    )
    clusters = {
        "eu": ServiceCluster(total=1, healthy=1, **eu_targets),
        "us": ServiceCluster(total=2, healthy=2, addresses=("192.0.2.2", "2001:db8::2")),
    }
    return RoutingPlan(
        position=Position(1, 1),
        plan_time=0,
        services={"shop/web": ServicePlan(hosts=("web.test",), routes=(route,), clusters=clusters)},
        clusters=dict.fromkeys(clusters, ClusterVerdict(liveness=Liveness.FRESH, active=True)),
    )


def test_target_addresses_are_planned():
    assert planned_addresses(plan_with(addresses=("192.0.2.1",)), "shop/web") == {"192.0.2.1": "eu"}


def test_target_addresses_replace_those_of_gateways():
    plan = plan_with(addresses=("192.0.2.1",), public_gateways=("gateway",))
    gateway = SimpleNamespace(name="gateway", addresses=("192.0.2.9",))
    plan.clusters["eu"] = msgspec.structs.replace(plan.clusters["eu"], gateways=(gateway,))
    assert planned_addresses(plan, "shop/web") == {"192.0.2.1": "eu"}


def test_a_failed_family_is_planned_from_the_next_cluster():
    plan = plan_with(addresses=("192.0.2.1",), failed_addresses=("2001:db8::1",))
    assert planned_addresses(plan, "shop/web") == {"192.0.2.1": "eu", "2001:db8::2": "us"}


def test_the_fallback_cname_is_planned_when_all_clusters_are_down():
    plan = plan_with()
    plan.services["shop/web"] = ServicePlan(
        hosts=("web.test",), routes=(Route(source=CLIENTS),), fallback_cname="Sorry.test."
    )
    assert planned_addresses(plan, "shop/web") == {"sorry.test": "fallback"}


@pytest.mark.parametrize(
    ("addresses", "cnames", "agreement"),
    [
        ({"192.0.2.8"}, {"LB.test."}, "same"),
        (set(), {"lb.test."}, "same"),
        ({"192.0.2.7"}, set(), "same"),
        ({"192.0.2.8"}, {"other.test."}, "different"),
        (set(), set(), "absent"),
    ],
)
async def test_a_cname_target_matches_by_name_or_by_its_addresses(addresses, cnames, agreement):
    async def resolve(host):
        return {"web.test": (addresses, cnames), "lb.test": ({"192.0.2.7"}, set())}[host]

    comparison = await resolve_and_compare(plan_with(cnames=("lb.test",)), "shop/web", "web.test", resolve)
    assert comparison.agreement == agreement
