# SPDX-License-Identifier: Apache-2.0
"""Each condition of the rule for ingresses, in tables."""

import pytest

from gtm.health.ingress_hosts import CheckedHost, Ingress
from gtm.health.ingress_rule import (
    NO_RESPONSE,
    Departures,
    Grade,
    PortResult,
    Trend,
    apply_rule,
    grade_response,
)
from gtm.model.ids import ServiceKey
from gtm.model.vote import IngressCause


def gives(status, best=Grade.SUCCESS, **headers):
    return PortResult(grade_response(status, **headers), best)


OK, CACHED, OTHER = gives(200), gives(200, has_age_header=True), gives(302, Grade.OTHER)
ERROR, CLOSED = gives(503), PortResult(NO_RESPONSE, Grade.SUCCESS)
UNREACHED, ALWAYS_503 = PortResult(NO_RESPONSE), gives(503, Grade.UNAVAILABLE)
HANGS = PortResult(NO_RESPONSE._replace(hangs=True))
HOST, ADDRESS, CLUSTER = IngressCause.HOST, IngressCause.ADDRESS, IngressCause.CLUSTER
TCP_SERVICE = ServiceKey("shop", "tcp")


def old(result):
    return result._replace(is_recent=False)


def without_history(result):
    return result._replace(lacks_history=True)


def checked(name, cluster="eu"):
    """The first letter of a name is its application."""
    ports = {80: False, 443: True}
    return CheckedHost(
        host=name, namespace="shop", cluster=cluster, application=name[0], uses_tls_by_port=ports
    )


def decide(hosts_by_address, silent=(), before=None, service_of=lambda host: host):
    """An address such as `eu+us/1` names its clusters. A single result is that of port 443."""
    ingresses, results = {}, {}
    for address, hosts in hosts_by_address.items():
        clusters = address.partition("/")[0].split("+")
        by_service = {}
        for name in hosts:
            by_service.setdefault(ServiceKey("shop", service_of(name)), []).append(name)
        ingresses[address] = Ingress(
            address=address,
            clusters=frozenset(clusters),
            hosts={name: checked(name, clusters[0]) for name in hosts if name != "unready"},
            services=frozenset(by_service),
            hosts_by_service=by_service | {TCP_SERVICE: ()},
        )
        for name, ports in hosts.items():
            if ports:
                results.setdefault(name, {})[address] = ports if isinstance(ports, dict) else {443: ports}
    return apply_rule(ingresses, results, silent, before)


@pytest.mark.parametrize(
    ("statuses", "grade"),
    [
        ((200, 204, 299), 5),
        ((300, 302, 401), 4),
        ((403, 429), 3),
        ((404,), 2),
        ((500, 501, 505), 1),
        ((502, 503, 504), 0),
    ],
)
def test_a_response_is_graded_by_its_status(statuses, grade):
    assert {grade_response(status).grade for status in statuses} == {grade}


@pytest.mark.parametrize(
    ("eu", "us", "silent", "is_down"),
    [
        # An error beside another cluster's 2xx
        (gives(500, Grade.ERROR), OK, "", True),
        (ALWAYS_503, OK, "", True),
        (PortResult(NO_RESPONSE, Grade.UNAVAILABLE), OK, "", True),
        (gives(404), OK, "", True),
        (gives(404, Grade.OTHER), OK, "", False),
        (gives(404), CACHED, "", False),
        (gives(404), OK, "us", False),
        (gives(404), OTHER, "", False),
        (gives(404), None, "", False),
        (UNREACHED, OK, "eu", False),
        # A witness that has never seen the cluster with its agent
        (without_history(HANGS), OK, "eu", True),
        (without_history(HANGS), None, "eu", False),
        (without_history(UNREACHED), OK, "eu", False),
        (HANGS, OK, "eu", False),
        (gives(404, Grade.NOT_FOUND), OK, "eu", False),
        # A fall from the best grade
        (ERROR, None, "", True),
        (CLOSED, OTHER, "", True),
        (gives(500, Grade.OTHER), OTHER, "", True),
        (gives(500, Grade.ERROR), OTHER, "eu", False),
        (gives(302), OK, "", False),
        (gives(429), OK, "", False),
        (gives(302), OK, "eu", True),
        (gives(302), None, "eu", True),
        (gives(404, Grade.OTHER), OTHER, "eu", True),
        (gives(429, Grade.OTHER), OTHER, "eu", True),
        (gives(404), gives(429), "eu", True),
        (gives(429), gives(403), "eu", False),
        (OTHER, OK, "eu", False),
        (CACHED, OK, "eu", False),
        # The waiver
        (ERROR, CLOSED, "", False),
        (ERROR, ALWAYS_503, "", False),
        (ERROR, gives(500), "", True),
        (ERROR, UNREACHED, "", True),
        (ERROR, ERROR, "eu", True),
        (gives(500), gives(500), "eu", False),
        (gives(302), gives(302), "eu", False),
        ({80: OTHER, 443: ERROR}, {80: OTHER, 443: ERROR}, "", False),
        ({80: ERROR}, {443: OTHER}, "", True),
        # Two ports
        ({80: OK, 443: ERROR}, OK, "eu", False),
        ({80: ERROR, 443: OK}, OK, "eu", False),
        ({80: CACHED, 443: ERROR}, OK, "", True),
        ({80: OTHER, 443: CLOSED}, OK, "", True),
        ({80: ERROR, 443: OTHER}, OK, "", True),
        ({80: CLOSED, 443: OTHER}, OK, "", False),
        ({80: CLOSED, 443: gives(404, Grade.OTHER)}, OK, "", True),
        ({80: OTHER, 443: UNREACHED}, OK, "", False),
    ],
)
def test_a_host_is_down(eu, us, silent, is_down):
    assert (("eu/1", "a") in decide({"eu/1": {"a": eu}, "us/1": {"a": us}}, {silent}).hosts) == is_down


@pytest.mark.parametrize("was_down", [False, True])
@pytest.mark.parametrize(
    ("eu", "us"), [(ERROR, OK._replace(trend=Trend.FAILING)), (ERROR._replace(trend=Trend.RECOVERING), OK)]
)
def test_a_host_neither_leaves_nor_returns_while_the_comparison_is_about_to_change(eu, us, was_down):
    before = Departures(hosts=frozenset([("eu/1", "a")] * was_down))
    assert decide({"eu/1": {"a": eu}, "us/1": {"a": us}}, (), before).hosts == before.hosts


def test_a_second_address_is_no_other_cluster():
    departures = decide({"eu/1": {"a": ERROR}, "eu/2": {"a": ERROR}})
    assert (len(departures.hosts), departures.failing_everywhere) == (2, set())


def test_a_host_that_fails_in_every_other_cluster_still_leaves_for_a_working_address_of_its_own():
    departures = decide({"eu/1": {"a": ERROR}, "eu/2": {"a": OK}, "us/1": {"a": ERROR}})
    assert departures.hosts == {("eu/1", "a"), ("us/1", "a")}


@pytest.mark.parametrize(("result", "named"), [(ERROR, {"a"}), (gives(500), {"a"}), (gives(404), set())])
def test_a_host_that_has_fallen_to_an_error_everywhere_is_named(result, named):
    departures = decide({"eu/1": {"a": result}, "us/1": {"a": result}})
    uncompared = frozenset(() if named else [("eu/1", "a"), ("us/1", "a")])
    assert departures == Departures(failing_everywhere=frozenset(named), uncompared=uncompared)


@pytest.mark.parametrize(
    ("hosts", "is_silent", "has_left", "leaves"),
    [
        ({"a": ERROR, "b": ERROR}, False, False, True),
        ({"a": ERROR, "b": ERROR, "c": OTHER, "d": None}, False, False, True),
        ({"a1": ERROR, "a2": ERROR}, False, False, False),
        ({"a": ERROR, "b": OTHER}, True, False, True),
        ({"a": ALWAYS_503}, True, False, False),
        ({"a": None}, True, False, False),
        ({"unready": ERROR, "b": ERROR}, False, False, False),
        ({"unready": OK, "b": ERROR}, True, False, True),
        ({"a": ERROR, "b": ERROR, "c": OK}, False, False, False),
        ({"a": ERROR, "b": ERROR, "c": OK}, True, False, True),
        ({"a": ERROR, "c": OK}, True, False, False),
        ({"a": ERROR, "b": ERROR, "c": old(OK)}, False, False, True),
        ({"a": ERROR, "b": ERROR, "c": {80: OTHER, 443: old(OK)}}, False, False, True),
        ({"a": ERROR, "b": ERROR, "c": {80: old(CLOSED), 443: OK}}, False, False, False),
        ({"a": ERROR, "b": old(ERROR)}, False, False, False),
        ({"a": {80: OTHER, 443: old(ERROR)}}, True, False, False),
        ({"a": {80: old(CLOSED), 443: ERROR}}, True, False, True),
        ({"a": old(ERROR), "b": old(OK)}, False, True, True),
        ({"a": old(ERROR), "b": old(ERROR), "c": OTHER}, False, True, True),
        ({"a": None}, False, True, True),
        ({"a": ALWAYS_503}, False, True, True),
        ({"a": ERROR, "b": OTHER}, False, True, False),
        ({"a": old(ERROR), "b": OTHER}, True, True, True),
        ({"a": ERROR, "b": OK}, True, True, False),
    ],
)
def test_an_address_leaves(hosts, is_silent, has_left, leaves):
    before = Departures(addresses=frozenset({"eu/1"} if has_left else {"us/1"}))
    departures = decide({"eu/1": hosts}, {"eu" if is_silent else "us"}, before)
    assert departures.addresses == ({"eu/1"} if leaves else set())


@pytest.mark.parametrize(
    ("first", "second", "is_silent", "has_left", "leaves"),
    [
        ({"a": ERROR, "c": OTHER}, {}, True, False, True),
        ({"a": ERROR, "b": ERROR}, {}, False, False, False),
        ({"a1": ERROR, "a2": ERROR}, {"c": OK}, True, False, False),
        ({"a": old(ERROR)}, {}, True, False, False),
        ({"a": ERROR, "b": ERROR}, {"c1": OK, "c2": OK}, True, False, True),
        ({"a": ERROR, "b": ERROR}, {"c": OK, "d": OK}, True, False, False),
        ({"a": ERROR, "b": ERROR}, {"c": OK, "d": old(OK)}, True, False, True),
        ({"b": ERROR}, {"b": OTHER}, True, False, False),
        ({"a": ERROR, "b1": ERROR, "b2": OK}, {}, True, False, False),
        ({"a": ERROR, "b": ERROR}, {"b": old(OK), "c": OK}, True, False, False),
        ({"a": ERROR, "b": ERROR}, {"b": old(OK), "c": OTHER}, True, False, True),
        ({"a": ERROR}, {}, False, True, False),
        ({"a": old(ERROR), "c": OTHER}, {}, True, True, True),
        ({"a": old(ERROR), "b": old(ERROR), "c": OK}, {}, True, True, False),
    ],
)
def test_a_cluster_leaves(first, second, is_silent, has_left, leaves):
    before = Departures(clusters=frozenset({"eu"} if has_left else ()))
    addresses = {"eu/1": first, "eu/2": second, "us/1": {"a": OK, "b": OK}}
    assert decide(addresses, {"eu", "us"} if is_silent else {"us"}, before).clusters == (
        {"eu"} if leaves else set()
    )


def test_each_service_gets_the_causes_that_apply_to_it():
    departures = decide({"eu/1": {"a": ERROR, "b": ERROR, "c": None}, "eu/2": {"d": OTHER}}, {"eu"})
    assert departures.hosts == {("eu/1", "a"), ("eu/1", "b")}
    assert {(service.name, address): causes for (service, address), causes in departures.causes.items()} == {
        ("a", "eu/1"): (HOST, ADDRESS, CLUSTER),
        ("b", "eu/1"): (HOST, ADDRESS, CLUSTER),
        ("c", "eu/1"): (ADDRESS, CLUSTER),
        ("tcp", "eu/1"): (CLUSTER,),
        ("d", "eu/2"): (CLUSTER,),
        ("tcp", "eu/2"): (CLUSTER,),
    }


def test_a_host_stays_away_when_its_result_grows_old():
    assert decide({"eu/1": {"a": old(ERROR), "b": OK}}).causes == {(ServiceKey("shop", "a"), "eu/1"): (HOST,)}


def test_a_cluster_that_leaves_does_not_take_an_address_that_another_cluster_shares():
    departures = decide({"eu/1": {"a": ERROR, "b": ERROR}, "eu+us/2": {"c": OTHER}}, {"eu"})
    assert (departures.clusters, {address for _, address in departures.causes}) == ({"eu"}, {"eu/1"})


def test_hosts_that_give_500_everywhere_do_not_move_a_cluster_whose_agent_falls_silent():
    hosts = {"a": gives(500), "b": gives(500), "c": OK}
    assert not decide({"eu/1": hosts, "us/1": hosts}, {"eu"}).causes


@pytest.mark.parametrize(("silent", "stays_down"), [(["eu"], True), ([], False)])
def test_a_fall_elsewhere_brings_a_host_back_only_with_its_agent(silent, stays_down):
    before = Departures(hosts=frozenset({("eu", "a")}))
    after = decide({"eu": {"a": gives(500)}, "us": {"a": gives(500)}}, silent, before)
    assert (("eu", "a") in after.hosts) == stays_down
