# SPDX-License-Identifier: Apache-2.0
"""Which losses keep the managers from undoing a change."""

import pytest

from gtm.control.preview.undo import losses_in_use
from gtm.control.writes.plan_change import with_changes_applied
from gtm.model.document.dns.zone import TransferPart
from gtm.model.persistent_map import Map
from gtm.model.report import GatewayStatus, LoadReport, ServiceLoad
from gtm.model.signals import RESPONSES_SHARD
from gtm.model.vote import WitnessHeartbeat
from tests.golden.render import world_of
from tests.support.tables import rows
from tests.unit.control.preview.test_warnings import SERVICE, ZONE, resource
from tests.unit.incidents.test_undo_machine import responses

BASE = world_of("base").evolve(gateways=Map(), loads=Map())
ORIGINAL = BASE.documents[SERVICE]
ORIGIN = BASE.documents[ZONE].spec.origin.rstrip(".")
NEW_HOST = f"new.{ORIGIN}"
AGENT = {"eu": WitnessHeartbeat(instance="eu", sequence=1)}
SUCCESSES = {"signal_reports": Map({"eu": Map({RESPONSES_SHARD: responses(1, failing=False)})})}
FAILURES = {"signal_reports": Map({"eu": Map({RESPONSES_SHARD: responses(1, failing=True)})})}
LOAD = LoadReport(loads=(ServiceLoad(service="shop/web", source="cluster:eu", requests_per_second=2),))


def with_host(host):
    spec = ORIGINAL.spec.model_copy(update={"hosts": (*ORIGINAL.spec.hosts, host)})
    return with_changes_applied(BASE, [ORIGINAL.model_copy(update={"spec": spec})])


def with_nodes(world, *unqueried_by_node):
    nodes = {
        f"dns{index}": WitnessHeartbeat(instance="dns", sequence=1, roles=("dns",), unqueried_names=names)
        for index, names in enumerate(unqueried_by_node)
    }
    return world.evolve(heartbeats=Map(AGENT | nodes))


@rows(
    ("unqueried_by_node", "is_in_use"),
    {
        "no node was asked": ([(NEW_HOST,), (NEW_HOST,)], False),
        "one node was asked, or does not count": ([(NEW_HOST,), ()], True),
        "no node reports": ([], True),
    },
)
def test_a_new_name_stays_unless_no_client_asked_for_it(unqueried_by_node, is_in_use):
    world = with_nodes(with_host(NEW_HOST), *unqueried_by_node).evolve(**SUCCESSES)
    losses = losses_in_use(world, 1, [ORIGINAL], [])
    assert bool(losses) is is_in_use
    assert (f"{NEW_HOST} would lose its DNS answers" in str(losses)) is is_in_use


@pytest.mark.parametrize("server", ["secondary", "provider"])
def test_a_name_that_other_servers_answer_too_may_be_in_use(server):
    zone = BASE.documents[ZONE]
    transfer = TransferPart.model_validate({"allow": [{"address": "192.0.2.0/24"}]})
    other = {
        "secondary": zone.model_copy(update={"spec": zone.spec.model_copy(update={"transfer": transfer})}),
        "provider": resource(
            "DnsPublication", f"zone: {ORIGIN}, owner: test, cloudflare: {{tokenFile: /token}}"
        ),
    }[server]
    world = with_nodes(with_changes_applied(with_host(NEW_HOST), [other]), (NEW_HOST,))
    assert NEW_HOST in str(losses_in_use(world, 1, [ORIGINAL], []))


@rows(
    ("state", "is_in_use"),
    {
        "its calls succeed": (SUCCESSES, True),
        "all of its calls fail": (FAILURES, False),
        "it has no calls": ({}, False),
        "it has calls with unknown results": ({"loads": Map({"eu": Map({"0": LOAD})})}, True),
        "a gateway cannot count": (
            {"gateways": Map({"eu": Map({"gw": GatewayStatus(connected=True)})})},
            True,
        ),
    },
)
def test_a_new_destination_stays_if_its_service_may_serve_calls(state, is_in_use):
    world = with_nodes(with_host("web.elsewhere.test")).evolve(**state)
    assert ("would lose its destination" in str(losses_in_use(world, 1, [ORIGINAL], []))) is is_in_use


def test_an_undo_that_takes_nothing_away_is_safe():
    route = resource(
        "VirtualService", "hosts: [web], http: [{timeout: 1ms, route: [{destination: {host: web}}]}]"
    )
    world = with_nodes(with_changes_applied(BASE, [route])).evolve(**SUCCESSES)
    assert losses_in_use(world, 1, [], [route.key]) == []
