# SPDX-License-Identifier: Apache-2.0
"""When a cluster that is out of rotation may still be used, as a last resort or when all are down."""

import pytest
from msgspec.structs import replace

from gtm.health.failing_gateways import has_failed_listener
from gtm.health.fleet import view_fleet
from gtm.health.overrides import ActiveOverrides
from gtm.health.rotation_status import (
    AccessPath,
    all_failing_status,
    evaluate_rotation,
    evaluate_targets,
    usable_gateways,
)
from gtm.health.target_quorum import INGRESS_KEY_SUFFIX, UNRESOLVED, ClusterDestinations, DnsDestination
from gtm.model.ids import Side
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, Withdrawal
from gtm.model.override import Action, Override
from gtm.model.reason import FAILED_INGRESS, Reason
from gtm.model.report import Served
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.fleet_records import cluster_document, profile, report

VOTED_OUT = Withdrawal(at=1.0, voters=("ap", "us"))
UNREACHABLE = {"sides": {"public": VOTED_OUT, "ingress": VOTED_OUT}}
SILENT = {"silent": HeartbeatLoss(at=1.0)}
LINK_DOWN = {"links": {"us": VOTED_OUT}}
OVERRIDE = Override(cluster="eu", action=Action.FORCE_DOWN, owner="kim", reason="test", created_at=0.0)
HEALTHY = report("eu")


def view(state="active", has_gateways=True, **ledger):
    document = cluster_document("eu", "eu", state)
    records = {
        keys.document(document.key): document,
        keys.heartbeat("eu"): WitnessHeartbeat(instance="one", sequence=1),
        keys.cluster_ledger("eu"): ClusterLedger(**ledger),
    }
    if has_gateways:
        records[keys.profile("eu")] = profile("eu")
    return view_fleet(restore_world(World(), records))["eu"]


def failing(**gateway_by_listener):
    gateways = {f"failing_{listener}": (name,) for listener, name in gateway_by_listener.items()}
    return replace(HEALTHY, served=Served(**gateways))


def overrides(*names):
    return ActiveOverrides(**dict.fromkeys(names, OVERRIDE))


@pytest.mark.parametrize(
    ("cluster", "service_report", "forced", "for_dns", "for_gateways"),
    [
        pytest.param(UNREACHABLE, HEALTHY, [], True, True, id="unreachable"),
        pytest.param(UNREACHABLE, HEALTHY, ["force_down"], False, False, id="forced down"),
        pytest.param(UNREACHABLE, HEALTHY, ["public_down"], False, True, id="public forced down"),
        pytest.param(UNREACHABLE, HEALTHY, ["east_west_down"], True, False, id="ingress forced down"),
        pytest.param({"lost": VOTED_OUT, **SILENT}, HEALTHY, [], True, False, id="lost"),
        pytest.param(LINK_DOWN, HEALTHY, [], False, True, id="link down"),
        pytest.param(LINK_DOWN, HEALTHY, ["force_down"], False, False, id="link down and forced down"),
        pytest.param(UNREACHABLE | {"state": "leaving"}, HEALTHY, [], False, False, id="leaving"),
        pytest.param(UNREACHABLE | {"has_gateways": False}, HEALTHY, [], False, False, id="no gateway"),
        pytest.param(UNREACHABLE, None, [], False, False, id="not exported"),
        pytest.param(UNREACHABLE, report("eu", 0, 0), [], False, False, id="no endpoints"),
        pytest.param({}, replace(HEALTHY, served=Served()), [], False, False, id="routes not acknowledged"),
        pytest.param({}, report("eu", 4, 0), [], False, False, id="no healthy endpoint"),
        pytest.param({}, failing(public="eu-gw-1"), [], True, False, id="public fails its agent's check"),
        pytest.param({}, failing(ingress="eu-gw-1"), [], False, True, id="ingress fails its agent's check"),
        pytest.param({}, failing(public="removed"), [], False, False, id="failing gateway was removed"),
        pytest.param({}, failing(public="eu-gw-1"), ["force_down"], False, False, id="failing, forced down"),
    ],
)
def test_a_cluster_is_a_last_resort_only_if_probes_alone_keep_it_out(
    cluster, service_report, forced, for_dns, for_gateways
):
    local, ingress, public = (
        evaluate_rotation(view(**cluster), service_report, access, overrides(*forced), "us")
        for access in AccessPath
    )
    assert (public.is_dns_last_resort, public.is_gateway_last_resort) == (for_dns, False)
    assert (ingress.is_dns_last_resort, ingress.is_gateway_last_resort) == (False, for_gateways)
    assert (local.is_dns_last_resort, local.is_gateway_last_resort) == (False, False)


@pytest.mark.parametrize(
    ("cluster", "forced", "reason", "is_only_link_down"),
    [
        (LINK_DOWN, [], Reason.LINK_DOWN, True),
        (LINK_DOWN | SILENT, [], Reason.LINK_DOWN, False),
        (LINK_DOWN, ["force_down"], Reason.FORCED_DOWN, False),
        (LINK_DOWN | UNREACHABLE, [], Reason.UNREACHABLE, False),
        (UNREACHABLE, ["force_down"], Reason.UNREACHABLE, False),
    ],
)
def test_a_failed_link_is_the_only_fault_if_the_agent_is_alive_and_no_override_applies(
    cluster, forced, reason, is_only_link_down
):
    status = evaluate_rotation(view(**cluster), HEALTHY, AccessPath.INGRESS, overrides(*forced), "us")
    assert (status.because.reason, status.is_only_link_down) == (reason, is_only_link_down)


@pytest.mark.parametrize(
    ("cluster", "service_report", "forced"),
    [({}, report("eu", 1, 1), []), (SILENT, HEALTHY, []), ({}, report("eu", 4, 0), ["force_up"])],
    ids=["one endpoint", "silent agent", "forced up"],
)
def test_a_cluster_in_rotation_is_also_usable_when_all_are_down(cluster, service_report, forced):
    status = evaluate_rotation(view(**cluster), service_report, AccessPath.PUBLIC, overrides(*forced))
    assert (status.is_in_rotation, status.is_usable_when_all_down) == (True, True)


@pytest.mark.parametrize(
    ("lists", "expected"),
    [
        ({"failing_public": ("eu-gw-1",)}, [None, None, 9.0]),
        ({"failing_ingress": ("eu-gw-1",)}, [None, 7.0, None]),
        ({"failing_public": ("eu-gw-1",), "public": ("eu-gw-2",)}, [None, None, None]),
        ({"failing_ingress": ("eu-gw-1",), "ingress": ("eu-gw-2",)}, [None, None, None]),
    ],
)
def test_the_failure_time_applies_only_to_a_listener_without_a_healthy_gateway(lists, expected):
    service_report = replace(HEALTHY, served=Served(ingress_failed_at_s=7.0, public_failed_at_s=9.0, **lists))
    statuses = [
        evaluate_rotation(view(), service_report, access, overrides("force_down")) for access in AccessPath
    ]
    assert [status.failing_since_s for status in statuses] == expected


@pytest.mark.parametrize("side", list(Side))
def test_a_cluster_without_a_report_has_no_failed_listener(side):
    assert not has_failed_listener(None, side)


def test_a_gateway_is_usable_only_after_it_has_acknowledged_the_routes():
    partly_served = replace(HEALTHY, served=Served(public=("eu-gw-2", "removed")))
    assert usable_gateways(view(), partly_served, Side.PUBLIC) == ("eu-gw-2",)


def target(address="192.0.2.1", key="origin", **fields):
    return DnsDestination(target_key=key, address_or_cname=address, **fields)


@pytest.mark.parametrize(
    ("state", "destination", "forced", "expected"),
    [
        ("active", target(), [], (True, True, None)),
        ("active", target(), ["east_west_down"], (True, True, None)),
        ("active", target(), ["public_down", "force_up"], (False, False, Reason.FORCED_DOWN)),
        ("leaving", target(), ["force_up"], (False, False, Reason.NOT_ACTIVE)),
        ("active", target(healthy=False), [], (False, True, Reason.NO_HEALTHY)),
        ("active", target(healthy=False), ["force_up"], (True, True, Reason.FORCED_UP)),
        ("active", target(UNRESOLVED, healthy=False), ["force_up"], (False, False, Reason.UNRESOLVED)),
        (
            "active",
            target(UNRESOLVED, healthy=False, voting_site_count=2),
            ["force_up"],
            (False, False, Reason.NO_HEALTHY),
        ),
    ],
)
def test_overrides_decide_before_the_health_of_targets_that_have_an_address(
    state, destination, forced, expected
):
    status = evaluate_targets(view(state), ClusterDestinations((destination,)), overrides(*forced))
    reason = status.because and status.because.reason
    assert (status.is_in_rotation, status.is_usable_when_all_down, reason) == expected


@pytest.mark.parametrize(
    ("key", "cluster", "expected"),
    [
        ("origin", SILENT, (None, False, False)),
        (f"origin{INGRESS_KEY_SUFFIX}", {}, ("192.0.2.1", True, False)),
        (f"origin{INGRESS_KEY_SUFFIX}", SILENT, ("192.0.2.1", True, True)),
    ],
)
def test_a_silent_agent_is_reported_only_with_a_failed_ingress_check(key, cluster, expected):
    status = all_failing_status(view(**cluster), ClusterDestinations((target(key=key, healthy=False),)))
    failed_ingress = status.because.values.get(FAILED_INGRESS)
    assert (failed_ingress, status.fails_ingress_check, status.is_agent_silent) == expected


@pytest.mark.parametrize(("are_targets", "expected"), [(True, False), (False, True)])
def test_failing_targets_do_not_count_as_a_failing_load_balancer(are_targets, expected):
    destinations = ClusterDestinations((target(healthy=False),), are_targets=are_targets)
    assert all_failing_status(view(), destinations).is_down_behind_load_balancer is expected


@pytest.mark.parametrize(("voters", "text"), [(("ap", "us"), "ap, us"), ((), "nobody")])
def test_the_reason_for_an_unreachable_listener_names_its_voters(voters, text):
    cluster_view = view(sides={"public": Withdrawal(at=1.0, voters=voters)})
    assert (
        evaluate_rotation(cluster_view, HEALTHY, AccessPath.PUBLIC, overrides()).because.values["voters"]
        == text
    )


@pytest.mark.parametrize(
    ("forced", "out_of_rotation"),
    [
        ("force_down", set(AccessPath)),
        ("public_down", {AccessPath.PUBLIC}),
        ("east_west_down", {AccessPath.INGRESS}),
    ],
)
def test_a_force_down_of_one_listener_takes_only_that_listener_out_of_rotation(forced, out_of_rotation):
    for access in AccessPath:
        status = evaluate_rotation(view(), HEALTHY, access, overrides(forced), "us")
        assert status.is_in_rotation is (access not in out_of_rotation)


def test_one_resolved_target_is_enough_to_fail_open_or_to_force_a_cluster_up():
    destinations = ClusterDestinations((target(healthy=False), target(UNRESOLVED, "other", healthy=False)))
    assert evaluate_targets(view(), destinations, overrides()).is_usable_when_all_down
    assert evaluate_targets(view(), destinations, overrides("force_up")).is_in_rotation


def test_a_cluster_is_unresolved_only_while_no_witness_has_voted_on_any_target():
    failed = target(UNRESOLVED, healthy=False, voting_site_count=2)
    destinations = ClusterDestinations((failed, target(UNRESOLVED, "other", healthy=False)))
    assert evaluate_targets(view(), destinations, overrides()).because.reason is Reason.NO_HEALTHY
