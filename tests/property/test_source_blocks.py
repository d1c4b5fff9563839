# SPDX-License-Identifier: Apache-2.0
"""The block that Envoy selects for an address admits it exactly if the policy does."""

from ipaddress import ip_network

from hypothesis import given
from hypothesis import strategies as st

from gtm.model.security import (
    AccessPolicy,
    All,
    AnyOf,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
)
from gtm.xds.resources.http_filters.jwt_authn_rbac import build_network_rbac
from gtm.xds.resources.listener._source_blocks import read_admission, source_blocks

CIDRS = (
    *("0.0.0.0/0", "0.0.0.0/1", "10.0.0.0/7", "10.0.0.0/8", "10.1.0.0/16", "10.1.2.3/32", "11.0.0.0/8"),
    *("172.0.0.0/8", "172.16.0.0/13", "203.0.113.0/24", "::/0", "2001:db8::1/128", "fd00::1/128"),
)
ADDRESS = RequestAttribute.PEER_ADDRESS
conditions = st.recursive(
    st.sampled_from([AttributeMatch(ADDRESS, "exact", cidr) for cidr in CIDRS]),
    lambda part: part.map(Not) | st.tuples(part, part).map(All) | st.tuples(part, part).map(AnyOf),
    max_leaves=3,
)
policies = st.lists(st.builds(AccessPolicy, st.just("policy"), conditions), max_size=2).map(tuple)


def matches(condition, address):
    if isinstance(condition, AttributeMatch):
        return address in ip_network(condition.match_value)
    if isinstance(condition, Not):
        return not matches(condition.condition, address)
    return (all if isinstance(condition, All) else any)(
        matches(part, address) for part in condition.conditions
    )


@given(
    st.lists(st.builds(ServiceSecurity, deny=policies, allow=st.none() | policies), min_size=1, max_size=2)
)
def test_blocks_agree_with_each_destinations_policy(destinations):
    admissions = tuple(read_admission(build_network_rbac(security).matcher) for security in destinations)
    blocks = dict(source_blocks(admissions, frozenset({ADDRESS})))
    for address in (ip_network(cidr)[index] for cidr in CIDRS for index in (0, -1)):
        selected = max((block for block in blocks if address in block), key=lambda block: block.prefixlen)
        for security, remaining in zip(destinations, blocks[selected], strict=True):
            allow = security.allow
            is_allowed = allow is None or any(matches(policy.condition, address) for policy in allow)
            is_denied = any(matches(policy.condition, address) for policy in security.deny)
            assert matches(remaining, address) == (is_allowed and not is_denied)
