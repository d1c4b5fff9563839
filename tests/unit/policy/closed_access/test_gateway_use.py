# SPDX-License-Identifier: Apache-2.0
"""`gtm apply` and `gtm analyze` warn of closed access only where gtm's gateways get the calls."""

import pytest

from gtm.api.handlers.analyze import analysis_of
from gtm.control.writes.plan_change import prepare
from gtm.model.report import ClusterProfile, GatewayStatus
from gtm.model.world import World
from gtm.policy.load import load_documents
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.closed_access import CASES, edited, text_of

ROUTE = CASES["private-route"]
WITHOUT_GATEWAYS = restore_world(World(), {keys.profile("eu"): ClusterProfile()})
WITH_GATEWAYS = restore_world(
    WITHOUT_GATEWAYS, {keys.gateway_status("eu", "gw"): GatewayStatus(connected=True)}
)
WITH_TARGETS = edited(ROUTE.others[0], targets=[{"cluster": "fra", "address": "192.0.2.1"}])


@pytest.mark.parametrize(
    ("world", "service", "is_reported"),
    [
        (WITH_GATEWAYS, ROUTE.others[0], True),
        (World(), ROUTE.others[0], True),
        (WITHOUT_GATEWAYS, ROUTE.others[0], False),
        (WITH_GATEWAYS, WITH_TARGETS, False),
        (World(), WITH_TARGETS, False),
    ],
)
def test_a_skipped_route_rule_is_reported_only_if_gateways_serve_its_service(world, service, is_reported):
    text = text_of(service, ROUTE.others[1], ROUTE.affected)
    applied = prepare(world, load_documents(text)[0], ()).findings
    for findings in (applied, analysis_of(world, text, etcd_connected=True).findings):
        skipped = [each for each in findings if "external clients of route/web skip rule" in each.message]
        assert [each.severity for each in skipped] == ["warning"] * is_reported


@pytest.mark.parametrize(("world", "is_rejected"), [(WITH_GATEWAYS, True), (World(), False)])
def test_a_restriction_is_no_error_if_all_clusters_have_targets(world, is_rejected):
    case = CASES["unmet-tls"]
    documents, _ = load_documents(text_of(WITH_TARGETS, *case.others, case.affected))
    assert bool(prepare(world, documents, ()).failed_checks) == is_rejected
