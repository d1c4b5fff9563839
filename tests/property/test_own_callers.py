# SPDX-License-Identifier: Apache-2.0
"""An ingress listener admits every caller that the first gateway has admitted and reported."""

import re

from hypothesis import given
from hypothesis import strategies as st

from gtm.model.caller_checks import (
    ADDRESS_HEADER,
    REPORT_MARK,
    for_egress,
    for_external,
    for_ingress,
    needs_first_gateway,
)
from gtm.model.security import (
    AccessPolicy,
    All,
    AnyOf,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
)
from gtm.model.workload_identity import WorkloadTrust
from gtm.policy.translate.authorization_matchers import (
    match_header,
    match_namespace,
    match_principal,
    match_trust_domain,
)

GATEWAY, WORKLOAD = "spiffe://us.test/gtm/gateway/us", "spiffe://us.test/ns/shop/sa/orders"
CHECKS = (
    *map(match_principal, ("*", "us.test/*", "us.test/gtm/gateway/us", "eu.test/gtm/gateway/eu")),
    *map(match_trust_domain, ("*", "us.test")),
    match_namespace("shop"),
    *(match_header("x-gtm-source", cluster, admits=True) for cluster in ("eu", "us")),
    *(match_header(name, "*", admits=True) for name in ("x-gtm-hops", "x-forwarded-client-cert", "x-team")),
    *(AttributeMatch(RequestAttribute.PEER_ADDRESS, "exact", peer) for peer in ("caller", "gateway")),
)


def _nested(inner):
    parts = st.lists(inner, max_size=3).map(tuple)
    return st.one_of(inner.map(Not), parts.map(All), parts.map(AnyOf))


CONDITIONS = st.recursive(st.sampled_from(CHECKS), _nested, max_leaves=6)
POLICIES = st.lists(st.builds(AccessPolicy, st.just("one"), CONDITIONS), max_size=2).map(tuple)


def holds(condition, facts):
    """`facts` has the value of each header by its name, and of each other attribute."""
    if isinstance(condition, Not):
        return not holds(condition.condition, facts)
    if not isinstance(condition, AttributeMatch):
        combine = all if isinstance(condition, All) else any
        return combine(holds(part, facts) for part in condition.conditions)
    value = facts.get(next(iter(condition.header_or_claim_path), condition.attribute))
    literal = re.escape(condition.match_value)
    patterns = {"exact": literal, "suffix": f".*{literal}", "present": ".*", "regex": condition.match_value}
    return value is not None and re.fullmatch(patterns[condition.match_type], value) is not None


@given(POLICIES, st.none() | POLICIES, st.sampled_from(["external", "no trust", "plaintext", "workload"]))
def test_the_ingress_admits_whom_the_first_gateway_admits(deny, allow, caller):
    security = ServiceSecurity(deny=deny, allow=allow)
    trust = None if caller == "no trust" else WorkloadTrust(enforce=True)
    first = for_external(security) if caller == "external" else for_egress(security, trust)
    both = {RequestAttribute.WORKLOAD: WORKLOAD if caller == "workload" else None, "x-team": "red"}
    at_first = both | {RequestAttribute.GATEWAY: GATEWAY, RequestAttribute.PEER_ADDRESS: "caller"}
    at_ingress = both | {RequestAttribute.IDENTITY: GATEWAY, RequestAttribute.PEER_ADDRESS: "gateway"}
    at_ingress |= {"x-gtm-source": "us", "x-gtm-hops": "x", "x-forwarded-client-cert": f"URI={GATEWAY}"}
    if needs_first_gateway(security):
        at_ingress |= {"x-gtm-service": f"web.shop.global{REPORT_MARK}", ADDRESS_HEADER: "caller"}
    if holds(first.admission, at_first):
        assert holds(for_ingress(security, trust).admission, at_ingress)
