# SPDX-License-Identifier: Apache-2.0
"""Which destinations of a TCP filter chain are denied, and what is left for RBAC."""

import pytest

from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessPolicy,
    All,
    AnyOf,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
)
from gtm.xds.resources.listener._tcp_admission import FirstGateway, decide, for_route

OFFICE = AttributeMatch(RequestAttribute.PEER_ADDRESS, "exact", "192.0.2.0/24")
CLIENT = AttributeMatch(RequestAttribute.CLIENT_ADDRESS, "exact", "2001:db8::/32")
GATEWAY = AttributeMatch(RequestAttribute.IDENTITY, "exact", "spiffe://eu/gtm/gateway/eu")


def security(**conditions_by_action):
    return ServiceSecurity(
        **{
            action: tuple(AccessPolicy("shop/db", condition) for condition in conditions)
            for action, conditions in conditions_by_action.items()
        }
    )


@pytest.mark.parametrize(
    ("policies", "public", "local"),
    [
        (security(), ALWAYS, ALWAYS),
        (security(audit=[OFFICE, ALWAYS]), ALWAYS, ALWAYS),
        (security(allow=[]), NEVER, NEVER),
        (security(allow=[NEVER]), NEVER, NEVER),
        (security(allow=[NEVER, ALWAYS]), ALWAYS, ALWAYS),
        (security(deny=[NEVER]), ALWAYS, ALWAYS),
        (security(deny=[NEVER, ALWAYS]), NEVER, NEVER),
        (security(deny=[ALWAYS], allow=[ALWAYS]), NEVER, NEVER),
        (security(allow=[OFFICE]), OFFICE, OFFICE),
        (security(allow=[CLIENT]), CLIENT, CLIENT),
        (security(allow=[OFFICE, CLIENT]), AnyOf((OFFICE, CLIENT)), AnyOf((OFFICE, CLIENT))),
        (security(deny=[OFFICE, CLIENT]), Not(AnyOf((OFFICE, CLIENT))), Not(AnyOf((OFFICE, CLIENT)))),
        (security(deny=[Not(CLIENT)]), CLIENT, CLIENT),
        (security(deny=[OFFICE], allow=[CLIENT]), All((Not(OFFICE), CLIENT)), All((Not(OFFICE), CLIENT))),
        (security(allow=[GATEWAY]), NEVER, ALWAYS),
        (security(deny=[GATEWAY]), NEVER, NEVER),
        (security(deny=[Not(GATEWAY)]), NEVER, ALWAYS),
    ],
)
def test_the_first_gateway_checks_addresses_and_lends_its_identity_to_local_callers(policies, public, local):
    for is_public_listener, expected in ((True, public), (False, local)):
        gateway = FirstGateway(GATEWAY.match_value, None, is_public_listener)
        assert gateway.bind(policies).admission == expected


@pytest.mark.parametrize(
    ("dialled_port", "destination", "expected"),
    [
        (ALWAYS, ALWAYS, ALWAYS),
        (ALWAYS, OFFICE, OFFICE),
        (OFFICE, ALWAYS, OFFICE),
        (OFFICE, OFFICE, OFFICE),
        (OFFICE, CLIENT, All((OFFICE, CLIENT))),
        (NEVER, ALWAYS, NEVER),
        (ALWAYS, NEVER, NEVER),
        (OFFICE, NEVER, NEVER),
    ],
)
def test_a_route_needs_both_ports_to_admit_the_caller(dialled_port, destination, expected):
    assert for_route(dialled_port, destination) == expected


@pytest.mark.parametrize(
    ("conditions", "denied", "for_rbac"),
    [
        ({"a": ALWAYS}, "", ALWAYS),
        ({"a": OFFICE}, "", OFFICE),
        ({"a": NEVER}, "a", NEVER),
        ({"a": NEVER, "b": NEVER}, "ab", NEVER),
        ({"a": NEVER, "b": ALWAYS}, "a", ALWAYS),
        ({"a": OFFICE, "b": NEVER}, "b", OFFICE),
        ({"a": ALWAYS, "b": OFFICE}, "", OFFICE),
        ({"a": OFFICE, "b": OFFICE}, "", OFFICE),
        ({"a": OFFICE, "b": NEVER, "c": CLIENT}, "b", All((OFFICE, CLIENT))),
        ({}, "", NEVER),
    ],
)
def test_only_certain_denials_go_to_the_black_hole_and_rbac_enforces_the_rest(conditions, denied, for_rbac):
    admission = decide(conditions)
    assert (admission.denied_clusters, admission.condition) == (set(denied), for_rbac)
