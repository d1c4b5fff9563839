# SPDX-License-Identifier: Apache-2.0
"""The judge reports each kind of wrong result, and the oracle stays independent of gtm."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.access.judge import Trial, violations
from tests.access.model import (
    CANARY_HEADER,
    ISSUER,
    ROLE_HEADER,
    SECOND_ISSUER,
    Application,
    Authentication,
    Call,
    Condition,
    Configuration,
    Delivery,
    Destination,
    Endpoint,
    Policy,
    Port,
    Result,
    Route,
    RouteRule,
    Service,
)
from tests.access.oracle.calls import expect

WEB = Service("shop", "web", (Port(80, "HTTP"), Port(9090, "HTTP")), has_hosts=True)
NO_ADMIN = Policy("DENY", ((Condition("paths", ("/admin*",)),),))
TOKENS = Authentication("shop", (), ISSUER, "unset")
SHOP = Application("shop", (WEB,), {"shop": (NO_ADMIN,)}, (), authentications=(TOKENS,))
CALL = Call("eu", "public", "203.0.113.9", WEB, WEB.ports[0], host=WEB.public_host, path="/a//b", token="ann")
CALL = replace(CALL, authority=CALL.host)


def served(call, cluster, **changes):
    return Result(
        200, (replace(Delivery(WEB.key, call.port.number, cluster, call.path, call.token), **changes),)
    )


def kinds(call, before, after, application=SHOP):
    trial = Trial(Configuration("c0", "none", (application,)), application, call, before, after)
    return {each.partition(":")[0] for each in violations(trial)}


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        (served(CALL, "us"), set()),
        (served(CALL, "eu"), {"wrong cluster"}),
        (served(CALL, "us", token=""), {"wrong token"}),
        (served(CALL, "us", path="/a/b"), {"wrong path"}),
        (served(CALL, "us", version="v9"), {"wrong version"}),
        (served(CALL, "us", headers=(("x-user-role", "admin"),)), {"wrong headers"}),
        (served(CALL, "us", forgeries=("x-gtm-caller",)), {"wrong forgeries"}),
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
        *({"path": path} for path in ("/ADMIN", "/;x/admin")),
        {"token": "eve"},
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


def demand(application, call=CALL):
    expected = expect(Configuration("c0", "none", (application,)), application, call, "eu")
    return "deny" if not expected.deliveries else "either" if expected.may_deny else "admit"


def guarded(action, condition, selector=()):
    return replace(SHOP, policies={"shop": (Policy(action, ((condition,),), selector),)})


@pytest.mark.parametrize(
    ("suffix", "if_denied", "if_allowed"),
    [("", "deny", "admit"), (":80", "deny", "admit"), (".", "deny", "either"), (":", "deny", "deny")],
)
def test_spellings_of_a_host(suffix, if_denied, if_allowed):
    call, hosts = replace(CALL, authority=CALL.host.upper() + suffix), Condition("hosts", (CALL.host,))
    assert [demand(guarded(action, hosts), call) for action in ("DENY", "ALLOW")] == [if_denied, if_allowed]


@pytest.mark.parametrize(
    ("headers", "if_denied", "if_allowed"),
    [
        ((("X-User-Role", "admin"),), "deny", "admit"),
        ((("x-user-role", "guest"),), "admit", "deny"),
        ((("x_user_role", "admin"),), "deny", "deny"),
        ((("x-user-role", "guest, admin"),), "deny", "deny"),
        ((("x-user-role", "admin"), ("x-user-role", "guest")), "deny", "deny"),
    ],
)
def test_spellings_of_a_header(headers, if_denied, if_allowed):
    call, role = replace(CALL, headers=headers), Condition(ROLE_HEADER, ("admin",))
    assert [demand(guarded(action, role), call) for action in ("DENY", "ALLOW")] == [if_denied, if_allowed]


V1, V2 = ((("version", version),) for version in ("v1", "v2"))
MIXED = replace(WEB, endpoints=(Endpoint("eu", V1), Endpoint("us", V2, port_offset=8000)))


@pytest.mark.parametrize(
    "application",
    [
        guarded("DENY", Condition("paths", ("*",)), V2),
        guarded("DENY", Condition("ports", ("8080",))),
        replace(SHOP, authentications=(replace(TOKENS, selector=V2, issuer=SECOND_ISSUER),)),
    ],
    ids=["label", "port", "issuer"],
)
def test_an_endpoint_of_another_cluster_denies_unless_a_subset_excludes_it(application):
    call = replace(CALL, service=MIXED)
    to_v1 = Route("VirtualService", MIXED, "HTTP", (), (RouteRule((Destination(MIXED, 80, subset="v1"),)),))
    assert demand(application, call) == "deny"
    assert demand(replace(application, routes=(to_v1,)), call) == "admit"


def test_a_canary_has_the_policies_of_its_service_at_any_weight():
    canary = Destination(replace(WEB, name="web-canary", has_hosts=False), 80)
    split = RouteRule((Destination(WEB, 80, weight=0), canary))
    route = Route("VirtualService", WEB, "HTTP", (), (RouteRule((canary,), needs_header=True), split))
    application = replace(
        guarded("DENY", Condition("paths", ("/admin",)), (("app", "web"),)), routes=(route,)
    )
    for call in (CALL, replace(CALL, headers=(CANARY_HEADER,))):
        assert demand(application, call) == "admit"
        assert demand(application, replace(call, path="/admin")) == "deny"


def test_the_oracle_imports_nothing_from_gtm():
    code = "import sys; sys.modules.update(gtm=None, gtm_agent=None); import tests.access.judge"
    subprocess.run([sys.executable, "-c", code], check=True, cwd=Path(__file__).parents[2])
