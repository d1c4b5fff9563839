# SPDX-License-Identifier: Apache-2.0
"""Alerts and doctor findings for services with targets."""

from msgspec.structs import replace

from gtm.control.diagnostics.service_health import all_down_problems, unhealthy_target_problems
from tests.support.dns import plan
from tests.support.dns_targets import targets


def test_a_service_on_its_all_down_fallback_is_reported():
    up, down = targets("a.test", fra=100), targets("b.test", fallbacks=["fra"], all_down="sorry.test")
    (problem,) = all_down_problems(plan(up=up, down=down))
    assert (
        "down is down: no cluster is in rotation, so DNS answers with its allDown fallback" in problem.message
    )
    many = all_down_problems(plan(**{f"s{n}": down for n in range(13)}))
    assert (len(many), many[-1].message) == (11, "3 more services are down")


def test_unhealthy_targets_are_counted_by_cluster():
    up = targets("a.test", fra=50, nyc=50)
    failing = replace(up, clusters=up.clusters | {"fra": replace(up.clusters["fra"], total=3)})
    (problem,) = unhealthy_target_problems(plan(up=up, web=failing))
    assert problem.message.endswith("web has unhealthy targets: 2 of 3 in fra")
