# SPDX-License-Identifier: Apache-2.0
"""The failures that an edit cannot cause."""

from gtm.control.writes.change_scope import change_scope
from gtm.control.writes.ruled_out import ruled_out
from gtm.model.document import VirtualService
from gtm.model.world import World
from tests.support.gateway_world import service_document
from tests.support.tables import rows

ALL = {"unrouted", "denied", "redirected", "backend"}


def rule(prefix="", host="web", subset=None, **fields):
    match = {"match": [{"uri": {"prefix": prefix}}]} if prefix else {}
    destination = {"host": host} | ({"subset": subset} if subset else {})
    is_routed = not fields.keys() & {"redirect", "directResponse"}
    return match | ({"route": [{"destination": destination}]} if is_routed else {}) | fields


def routes(*rules, hosts=("web",)):
    spec = {"hosts": list(hosts), "http": list(rules)}
    return VirtualService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})


def web(*hosts, **spec):
    return service_document("shop/web", list(hosts), spec=spec)


@rows(
    ("old", "new", "possible"),
    {
        "a timeout": (None, routes(rule(timeout="1s")), set()),
        "a route is added": (routes(rule("/a")), routes(rule("/b"), rule("/a")), set()),
        "a route is removed": (routes(rule("/b"), rule("/a")), routes(rule("/a")), {"unrouted"}),
        "the default route is removed": (routes(rule("/a"), rule()), routes(rule("/a")), {"unrouted"}),
        "a first list has no default route": (None, routes(rule("/a")), {"unrouted"}),
        "a canary": (None, routes(rule(subset="v2")), {"backend"}),
        "a rewrite": (None, routes(rule(rewrite={"uri": "/b"})), {"backend"}),
        "a request header": (None, routes(rule(headers={"request": {"remove": ["cookie"]}})), {"backend"}),
        "another service": (None, routes(rule(host="cart")), {"denied", "backend"}),
        "a direct response": (None, routes(rule(directResponse={"status": 403})), {"denied", "backend"}),
        "a redirect": (None, routes(rule("/a", redirect={"uri": "/b"}), rule()), {"denied"}),
        "a redirect is removed": (
            routes(rule("/a", redirect={"uri": "/b"}), rule()),
            routes(rule()),
            {"denied", "backend"},
        ),
        "a redirect may lead to no route": (
            routes(rule("/a")),
            routes(rule("/a/old", redirect={"uri": "/b"}), rule("/a")),
            {"unrouted", "denied"},
        ),
        "a loop": (None, routes(rule("/a", redirect={"uri": "/a/b"}), rule()), ALL - {"unrouted"}),
        "another host": (routes(rule()), routes(rule(), hosts=["cart"]), ALL),
        "a quota": (
            web(),
            web(rateLimits={"rules": [{"name": "a", "requests": 1, "per": "1s"}]}),
            {"redirected"},
        ),
        "a service loses a host": (web("web.example.org"), web(), ALL),
    },
)
def test_only_a_proof_rules_out_a_failure(old, new, possible):
    assert ALL - set(ruled_out(old, new)) == possible


def test_only_a_rate_limit_cannot_reject_calls_in_another_way():
    quota = web(rateLimits={"rules": [{"name": "a", "requests": 1, "per": "1s"}], "status": 500})
    assert "rejected" in set(ruled_out(web(), quota))
    assert "rejected" not in set(ruled_out(web(), web(adaptiveConcurrency={})))


def test_the_scope_lists_the_outcomes_by_resource():
    ((name, outcomes),) = change_scope(World(), [routes(rule()), web()], ()).ruled_out
    assert (name, set(outcomes)) == ("VirtualService/shop/web", ALL)
