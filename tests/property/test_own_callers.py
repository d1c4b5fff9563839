# SPDX-License-Identifier: Apache-2.0
"""An egress listener denies only the requests that an ingress would deny for every caller."""

from collections.abc import Iterator
from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from gtm.model.security import (
    AccessCondition,
    AccessPolicy,
    All,
    AnyOf,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
)
from gtm.xds.resources.names import CALLER_HEADER

OF_CALLER = (
    AttributeMatch(RequestAttribute.HEADER, "present", "", (CALLER_HEADER,)),
    AttributeMatch(RequestAttribute.IDENTITY, "prefix", "spiffe://a"),
    AttributeMatch(RequestAttribute.PEER_ADDRESS, "exact", "10.0.0.0/8"),
    AttributeMatch(RequestAttribute.HEADER, "exact", "eu", ("x-gtm-source",)),
)
OF_REQUEST = (
    AttributeMatch(RequestAttribute.PATH, "prefix", "/admin"),
    AttributeMatch(RequestAttribute.HEADER, "exact", "red", ("x-team",)),
    AttributeMatch(RequestAttribute.CLAIM, "exact", "ann", ("sub",)),
    AttributeMatch(RequestAttribute.CLIENT_ADDRESS, "exact", "10.0.0.0/8"),
)
CALLERS = [set(each) for count in range(len(OF_CALLER) + 1) for each in combinations(OF_CALLER, count)]


def _nested(inner: st.SearchStrategy[AccessCondition]) -> st.SearchStrategy[AccessCondition]:
    parts = st.lists(inner, max_size=3).map(tuple)
    return st.one_of(inner.map(Not), parts.map(All), parts.map(AnyOf))


CONDITIONS = st.recursive(st.sampled_from(OF_CALLER + OF_REQUEST), _nested, max_leaves=6)
POLICIES = st.lists(st.builds(AccessPolicy, st.just("one"), CONDITIONS), max_size=2).map(tuple)


def fits(condition: AccessCondition, true: set[AttributeMatch]) -> bool:
    if isinstance(condition, AttributeMatch):
        return condition in true
    if isinstance(condition, Not):
        return not fits(condition.condition, true)
    return (all if isinstance(condition, All) else any)(fits(part, true) for part in condition.conditions)


def admission(held: ServiceSecurity) -> AccessCondition:
    allowed = All() if held.allow is None else AnyOf(tuple(each.condition for each in held.allow))
    return All((allowed, *(Not(each.condition) for each in held.deny)))


def signs(condition: AccessCondition, sign: int = 1) -> Iterator[tuple[AttributeMatch, int]]:
    if isinstance(condition, AttributeMatch):
        yield condition, sign
    elif isinstance(condition, Not):
        yield from signs(condition.condition, -sign)
    else:
        for part in condition.conditions:
            yield from signs(part, sign)


@given(POLICIES, st.none() | POLICIES, st.sets(st.sampled_from(OF_REQUEST)))
def test_egress_admits_a_request_if_the_ingress_would_admit_it_from_some_caller(
    deny: tuple[AccessPolicy, ...], allow: tuple[AccessPolicy, ...] | None, asked: set[AttributeMatch]
) -> None:
    held = ServiceSecurity(deny=deny, allow=allow)
    ingress, egress = admission(held), admission(held.for_unknown_caller())
    assert not any(check in OF_CALLER for check, _ in signs(egress))
    if any(fits(ingress, asked | caller) for caller in CALLERS):
        assert fits(egress, asked)
    elif not any({(check, 1), (check, -1)} <= set(signs(ingress)) for check in OF_CALLER):
        # What speaks both for and against a caller is taken in his favour both times.
        assert not fits(egress, asked)
