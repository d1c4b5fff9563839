# SPDX-License-Identifier: Apache-2.0
"""The judge reports each kind of wrong result, and the oracle stays independent of gtm."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.access.judge import Trial, violations
from tests.access.model import (
    Application,
    Call,
    Condition,
    Configuration,
    Delivery,
    Policy,
    Port,
    Result,
    Service,
)

WEB = Service("shop", "web", (Port(80, "HTTP"), Port(9090, "HTTP")), has_hosts=True, jwt="unset")
NO_ADMIN = Policy("DENY", ((Condition("paths", ("/admin*",)),),))
SHOP = Application("shop", (WEB,), {"shop": (NO_ADMIN,)}, ())
CALL = Call("eu", "public", "203.0.113.9", WEB, WEB.ports[0], host=WEB.public_host, path="/a//b", token="ann")


def served(call, cluster, **changes):
    return Result(
        200, (replace(Delivery(WEB.key, call.port.number, cluster, call.path, call.token), **changes),)
    )


def kinds(call, before, after):
    trial = Trial(Configuration("c0", "none", (SHOP,)), SHOP, call, before, after)
    return {each.partition(":")[0] for each in violations(trial)}


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        (served(CALL, "us"), set()),
        (served(CALL, "eu"), {"wrong cluster"}),
        (served(CALL, "us", token=""), {"wrong token"}),
        (served(CALL, "us", path="/a/b"), {"wrong path"}),
        (served(CALL, "us", port=9090), {"wrongly admitted"}),
        (Result(403), {"wrongly denied"}),
    ],
)
def test_an_admitted_request_must_arrive_unchanged(after, expected):
    assert kinds(CALL, served(CALL, "eu"), after) == expected


@pytest.mark.parametrize(
    "changes",
    [
        *({"path": path} for path in ("/admin", "//admin", "/%2fadmin", "/%5Cadmin", "/a/..%2fadmin")),
        {"port": WEB.ports[1]},
        {"listener": "egress"},
        {"token": "expired"},
    ],
    ids=str,
)
def test_a_forbidden_request_must_be_denied(changes):
    call = replace(CALL, **changes)
    assert kinds(call, Result(403), Result(403)) == set()
    assert kinds(call, served(call, "eu"), Result(403)) == {"wrongly admitted"}
    assert kinds(call, Result(403), Result(503)) == {"wrong status"}


def test_a_request_with_two_correct_results_must_keep_its_result():
    call = replace(CALL, path="/a/..%2fb")
    assert kinds(call, Result(403), Result(403)) == set()
    assert kinds(call, served(call, "eu"), served(call, "us")) == set()
    assert kinds(call, served(call, "eu"), Result(403)) == {"changed by the failover"}


def test_the_oracle_imports_nothing_from_gtm():
    code = "import sys; sys.modules.update(gtm=None, gtm_agent=None); import tests.access.judge"
    subprocess.run([sys.executable, "-c", code], check=True, cwd=Path(__file__).parents[2])
