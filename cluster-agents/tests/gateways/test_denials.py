# SPDX-License-Identifier: Apache-2.0
"""A gateway's status lists the denials that repeat, and changes rarely."""

from gtm.model.denials import Denial
from gtm_agent.gateways.denials import RepeatedDenials


def test_a_port_is_listed_after_repeated_denials_and_until_they_have_ended():
    denied, history = RepeatedDenials(), []
    for ports in [{9080, 6432}, {9080}, set(), {9080}, *[set()] * 12]:
        denied.record(frozenset(ports), frozenset())
        history.append(denied.ports)
    assert history == [()] * 3 + [(9080,)] * 12 + [()]


def test_one_denied_call_a_minute_lists_its_service_with_one_write():
    denied, call = RepeatedDenials(), frozenset({(Denial.POLICY, "shop/web")})
    changes = [denied.record(frozenset(), frozenset() if index % 12 else call) for index in range(120)]
    assert [index for index, has_changed in enumerate(changes) if has_changed] == [12]
    assert denied.services == {"policy": ("shop/web",)}
    assert sum(denied.record(frozenset(), frozenset()) for _ in range(36)) == 1
    assert denied.services == {}
