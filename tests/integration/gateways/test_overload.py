# SPDX-License-Identifier: Apache-2.0
"""Slow, failing and overloaded backends behind real gateways, each beside a plain Envoy without retries.

The cases of a sweep are separate services, which run at the same time. Use `pytest -s` to see the figures.
"""

import asyncio
import statistics
from collections import Counter

import pytest

from gtm.lab.backend import BackendBehavior
from tests.integration.gateways.load import Service, beside_control, recovered_at, successes
from tests.integration.gateways.mesh import apply
from tests.support.envoy import eventually

pytestmark = [pytest.mark.integration, pytest.mark.faults]

SPLIT, LOCAL, REMOTE = {"eu": 50, "us": 50}, {"eu": 100}, {"us": 100}


def queueing(service_time_s, concurrency):
    return (BackendBehavior(service_time_s=service_time_s, concurrency=concurrency),)


def capacity(service):
    return len(service.shares) * service.behaviors[0].concurrency / service.behaviors[0].service_time_s


async def compare(ours, plain, send):
    """Run `send(key, target)` for all services behind both proxies; yield key, our results, the control's."""
    results = await asyncio.gather(*(send(key, each[key]) for key in ours for each in (ours, plain)))
    return list(zip(ours, results[::2], results[1::2], strict=True))


async def test_a_surge_ends_as_soon_as_behind_a_plain_proxy(tmp_path, pki):
    cases = {
        "s/quick": (Service(queueing(0.02, 1), REMOTE), 2.0),
        "s/medium": (Service(queueing(0.3, 3), SPLIT), 3.0),
        "s/slow": (Service(queueing(1.2, 12), LOCAL), 2.0),
        "s/slowest": (Service(queueing(3.0, 30), SPLIT), 3.0),
        "s/timeout": (Service(queueing(0.3, 3), SPLIT, {"timeouts": {"request": "2300ms"}}), 3.0),
    }

    def send(key, target):
        service, surge = cases[key]
        phases = [(2, 0.7 * capacity(service)), (3, surge * capacity(service)), (22, 0.7 * capacity(service))]
        return target.send(phases, patience_s=service.behaviors[0].service_time_s + 2)

    async with beside_control(tmp_path, pki, {key: each[0] for key, each in cases.items()}) as (
        _,
        ours,
        plain,
    ):
        for key, found, control in await compare(ours, plain, send):
            print(key, "recovered at", recovered_at(found), "control", recovered_at(control), end="; ")
            print(f"backends saw {ours[key].seen / len(found):.2f}x")
            assert successes(control) < len(control), f"{key}: the surge did not overload the control"
            assert recovered_at(control) < 27, f"{key}: the control did not recover"
            assert recovered_at(found) <= recovered_at(control) + 5, key
            assert ours[key].seen <= 1.05 * len(found), key


async def test_slow_responses_add_no_load_by_default_and_a_bounded_load_with_hedging(tmp_path, pki):
    hedging = {"timeouts": {"perTry": "1s"}}
    services = {
        f"s/{name}-{round(1000 * seconds)}": Service(queueing(seconds, 0), LOCAL, spec)
        for name, spec, times in (("plain", None, [2.5]), ("hedged", hedging, [1.1, 1.3, 2.5, 3.0]))
        for seconds in times
    }
    async with beside_control(tmp_path, pki, services) as (mesh, ours, plain):
        for key, found, control in await compare(ours, plain, lambda _, target: target.send([(8, 60)])):
            ratio = ours[key].seen / len(found)
            print(key, f"backends saw {ratio:.2f}x, control {plain[key].seen / len(control):.2f}x")
            assert successes(found) == len(found), key
            assert 1.0 < ratio <= 1.25 if "hedged" in key else ratio == 1.0, (key, ratio)
        metrics = await mesh.sites["eu"].envoy.get("/stats/prometheus?usedonly")
    assert (
        'envoy_vhost_route_upstream_rq_retry{envoy_virtual_host="s/hedged-2500",envoy_route="hedged"}'
        in metrics
    )
    assert 'envoy_cluster_upstream_rq_retry_overflow{envoy_cluster_name="s/hedged-2500|egress"' in metrics


async def test_retries_that_a_route_asks_for_stay_within_the_budget(tmp_path, pki):
    failing = (BackendBehavior(service_time_s=0.5, error_rate=1.0),)
    services = {
        "s/default": Service(failing, LOCAL),
        "s/half": Service(failing, LOCAL, {"retryBudget": {"percent": 50}}),
    }
    routes = "\n---\n".join(
        "apiVersion: networking.istio.io/v1\nkind: VirtualService\n"
        f"metadata: {{namespace: s, name: {name}}}\nspec: {{hosts: [{name}], http: [{{route: "
        f"[{{destination: {{host: {name}}}}}], retries: {{attempts: 3, retryOn: 5xx}}}}]}}"
        for name in ("default", "half")
    )
    async with beside_control(tmp_path, pki, services) as (mesh, ours, _):
        await apply(mesh, routes)
        default, half = await asyncio.gather(*(each.send([(6, 60)]) for each in ours.values()))
        ratios = ours["s/default"].seen / len(default), ours["s/half"].seen / len(half)
    print(f"backends saw {ratios[0]:.2f}x by default and {ratios[1]:.2f}x with a budget of 50 %")
    assert 1.05 < ratios[0] <= 1.3 < ratios[1] <= 2.1


async def test_a_slow_write_runs_exactly_once_unless_its_method_is_named(tmp_path, pki):
    slow = queueing(3.5, 0)
    services = {
        "s/local": Service(slow, LOCAL),
        "s/remote": Service(slow, REMOTE),
        "s/hedged": Service(slow, LOCAL, {"timeouts": {"perTry": "500ms"}}),
        "s/named": Service(slow, LOCAL, {"timeouts": {"perTry": "500ms", "hedgeMethods": ["PUT"]}}),
    }
    methods = ("PUT", "DELETE", "POST", "PATCH")
    async with beside_control(tmp_path, pki, services) as (_, ours, plain):
        targets = [*ours.values(), plain["s/local"]]
        sent = await asyncio.gather(*(each.send([(1, 1)], method=m) for each in targets for m in methods))
    assert {each.status for found in sent for each in found} == {200}
    for target in targets:
        runs = sum((Counter(each.counters.by_method) for each in target.endpoints), Counter())
        assert runs == dict.fromkeys(methods, 1) | ({"PUT": 3} if target is ours["s/named"] else {})


async def test_a_failing_url_moves_no_other_request(tmp_path, pki):
    services = {
        f"s/{name}-{status}": Service(
            (BackendBehavior(path="/report", error_rate=1, error_status=status),), shares
        )
        for name, shares in (("eu", LOCAL), ("us", REMOTE))
        for status in (500, 502, 503, 504)
    }

    def send(_, target):
        reports = target.send([(4, 20)], path="/report")
        return asyncio.gather(reports, target.send([(4, 5)], method="POST", path="/pay"))

    async with beside_control(tmp_path, pki, services) as (_, ours, plain):
        for key, (reports, payments), control in await compare(ours, plain, send):
            cluster, status = key.removeprefix("s/").split("-")
            assert {(each.status, each.cluster) for each in reports} == {(int(status), cluster)}
            assert {(each.status, each.cluster) for each in payments} == {(200, cluster)}
            assert ours[key].seen == plain[key].seen == sum(map(len, control))


async def test_adaptive_concurrency_keeps_goodput_at_twice_the_capacity(tmp_path, pki):
    on = {"adaptiveConcurrency": {}}
    services = {
        "s/quick": Service(queueing(0.04, 1), REMOTE, on),
        "s/medium": Service(queueing(0.3, 6), LOCAL, on),
        "s/slow": Service(queueing(1.0, 20), REMOTE, on),
        "s/known": Service(queueing(1.5, 30), LOCAL, {"adaptiveConcurrency": {"baselineLatency": "1500ms"}}),
    }
    seconds = 30

    def send(key, target):
        return target.send([(seconds, 2 * capacity(services[key]))], patience_s=8)

    async with beside_control(tmp_path, pki, services) as (mesh, ours, plain):
        for key, found, control in await compare(ours, plain, send):
            goodput, without = (
                successes(each) / seconds / capacity(services[key]) for each in (found, control)
            )
            shed = [each for each in found if each.status == 503]
            print(key, f"goodput {goodput:.0%} of capacity, control {without:.0%}")
            assert goodput >= 0.8 > without, key
            served_s = statistics.median(each.latency_s for each in found if each.status == 200)
            assert statistics.median(each.latency_s for each in shed) < served_s / 4, key
            assert {each.cluster for each in found if each.status} == services[key].shares.keys(), key
            assert ours[key].seen + len(shed) == len(found), key
        metrics = await mesh.sites["us"].envoy.get("/stats/prometheus?usedonly")
    assert 'controller_rq_blocked{envoy_http_conn_manager_prefix="s/quick|limiter"}' in metrics


async def test_impatient_callers_of_one_service_fail_no_request_of_another(tmp_path, pki):
    """Both services share connections, and Envoy closes one on which many requests are cancelled early."""
    services = {"s/hung": Service(queueing(5, 0), REMOTE), "s/pay": Service(queueing(0.5, 0), REMOTE)}
    async with beside_control(tmp_path, pki, services) as (_, ours, _):
        _, payments = await asyncio.gather(
            ours["s/hung"].send([(6, 200)], patience_s=0.3), ours["s/pay"].send([(6, 10)], method="POST")
        )
        assert ours["s/hung"].seen > 500
    assert Counter((each.status, each.cluster) for each in payments) == {(200, "us"): len(payments)}


@pytest.mark.parametrize("fault", ["gateway killed", "gateway frozen", "local backends killed"])
async def test_no_get_fails_with_many_requests_in_flight(tmp_path, pki, fault):
    shares = LOCAL if fault == "local backends killed" else REMOTE
    services = {
        "s/web": Service(queueing(0.8, 0), shares),
        "s/limited": Service(queueing(0.1, 0), shares, {"adaptiveConcurrency": {"minConcurrency": 500}}),
    }
    async with beside_control(tmp_path, pki, services) as (mesh, ours, _):
        sending = asyncio.gather(*(each.send([(7, 100)]) for each in ours.values()))
        await eventually(
            lambda: all(
                each.endpoints[fault != "local backends killed"].counters.completed > 100
                for each in ours.values()
            ),
            "traffic",
        )
        if fault == "gateway killed":
            await mesh.sites["us"].envoy.kill()
        elif fault == "gateway frozen":
            mesh.sites["us"].envoy.stop()
        else:
            await asyncio.gather(*(each.endpoints[0].close() for each in ours.values()))
        for found in await sending:
            print(fault, f"slowest request {max(each.latency_s for each in found):.1f} s")
            assert Counter(each.status for each in found) == {200: len(found)}
            assert {found[0].cluster} == shares.keys() != {found[-1].cluster}
