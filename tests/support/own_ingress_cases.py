# SPDX-License-Identifier: Apache-2.0
"""The table of cases for DNS in front of a team's own ingress. Each case takes a running fleet.

A case changes what a team or an outage would change, and asserts on what clients and kubectl see.
Unless it says otherwise, an application runs in eu and us, and fails over from eu to us.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial

import yaml

from tests.support.own_ingress_app import AT_ONCE, EU_FIRST, EXPORT, App, until_checked, until_processed
from tests.support.own_ingress_fleet import ZONE, Fleet, eventually, resource, zone
from tests.support.own_ingress_load_balancer import HTTP, HTTPS
from tests.support.pki import cluster_trust_domain

CASES: dict[str, Callable[[Fleet], Awaitable[None]]] = {}
FIREWALL = 403
"""A load balancer that responds with this status reveals nothing about its pods."""
HEALTH_CHECK = {"path": "/healthz", "interval": "1s", "timeout": "900ms", "fall": 4}
PER_HOST, SPRAYED = "per-host.test", "sprayed.test"
ZONES = (
    zone(PER_HOST, servicePerHost=True, defaultRouting=EU_FIRST),
    zone(SPRAYED, servicePerHost=True, defaultRouting={"strategy": "spray", "ramp": AT_ONCE}),
)
"""The zones that the cases need besides `ZONE`, in which each exported object is a service."""
TO_WEB = {"backendRefs": [{"name": "web", "port": 80}]}


def case(**variants: dict):
    """Add a function to the table: once, or once for each variant's keyword arguments."""

    def add(function):
        for name, arguments in (variants or {"": {}}).items():
            CASES[f"{function.__name__}-{name}".rstrip("-")] = partial(function, **arguments)
        return function

    return add


# Checks of the load balancer


@case()
async def a_closed_port_fails_over_despite_ready_pods(fleet):
    async with App(fleet) as app:
        eu, us = await app.deploy()
        await until_checked(eu.balancer)
        await eu.balancer.stop()
        await app.until_answered(us)


@case()
async def an_ingress_without_tls_fails_over_when_its_only_port_443_closes(fleet):
    async with App(fleet) as app:
        eu, us = await app.deploy(ports=[HTTPS])
        await until_checked(eu.balancer)
        await app.until_answered(eu)
        await eu.balancer.stop()
        await app.until_answered(us)


@case(
    http={"port": HTTP}, private_certificate={"port": HTTPS}, application_error={"port": HTTP, "status": 500}
)
async def a_host_that_responds_502_fails_over_without_its_neighbour(fleet, port, status=502):
    async with App(fleet) as app, App(fleet) as neighbour:
        eu, us = await app.deploy(ports=[port], tls=port == HTTPS)
        await neighbour.deploy([eu.balancer, us.balancer], tls=port == HTTPS)
        await app.until_requested(eu)
        async with neighbour.staying_at(eu):
            eu.balancer.routes[app.host] = lambda: status
            await app.until_answered(us)


@case()
async def a_host_with_an_idle_path_fails_over_when_it_responds_503(fleet):
    async with App(fleet, zone=PER_HOST) as app:
        eu, us = await app.deploy()
        for site in (us, eu):
            await site.backend("idle", pods=0)
            await site.change_ingress("web", {app.host: "web", f"{app.host}/old": "idle"})
        await until_processed(fleet)
        await app.until_requested(eu)
        eu.balancer.status = 503
        await app.until_answered(us)


@case()
async def a_dead_ingress_controller_moves_all_of_its_hosts(fleet):
    """Five hosts share the address, which is more than a witness requests in one turn."""
    async with AsyncExitStack() as stack:
        first, *others = [await stack.enter_async_context(App(fleet)) for _ in range(5)]
        eu, us = await first.deploy()
        await asyncio.gather(*(app.deploy([eu.balancer, us.balancer]) for app in others))
        await until_processed(fleet)
        eu.balancer.status = 502
        for app in (first, *others):
            await app.until_answered(us)


@case()
async def a_cluster_with_tcp_checks_gets_no_requests_and_fails_over(fleet):
    """No other case depends on the checks of ap."""
    spec = {"locality": {"region": "ap-region"}, "trustDomain": cluster_trust_domain("ap"), "state": "active"}
    await fleet.apply(resource("Cluster", "ap", ingressCheck="TCP", **spec))
    async with App(fleet) as app:
        ap, us = await app.deploy(["ap", "us"], routing=EU_FIRST | {"order": ["ap", "us"]})
        await app.until_requested(us)
        await until_checked(ap.balancer)
        assert not ap.balancer.requests, f"ap got {ap.balancer.requests}"
        await ap.balancer.stop()
        await app.until_answered(us)


@case(login_page={"status": 302}, firewall={"status": FIREWALL})
async def other_statuses_move_nothing(fleet, status):
    async with App(fleet) as app:
        eu, _ = await app.deploy()
        await app.until_requested(eu)
        async with app.staying_at(eu):
            eu.balancer.status = status
            await app.until_requested(eu)
        paths = {request.path for request in eu.balancer.requests}
        assert "/login" not in paths, "a check followed the redirect"


@case()
async def a_host_that_has_always_responded_503_moves_because_it_is_up_elsewhere(fleet):
    async with App(fleet) as app:
        balancer = await fleet.load_balancer("eu")
        balancer.status = 503
        _, us = await app.deploy([balancer, "us"])
        await app.until_answered(us)


@case()
async def a_host_that_routes_only_v1_is_checked_there(fleet):
    async with App(fleet) as app:
        eu, us = await app.deploy()
        for site in (eu, us):
            await site.change_ingress("web", {f"{app.host}/v1": "web"})
        await until_processed(fleet)
        await app.until_requested(eu)
        assert eu.balancer.requests[-1].path == "/v1"
        eu.balancer.status = 503
        await app.until_answered(us)


@case()
async def a_replacement_address_that_never_responds_fails_over(fleet):
    async with App(fleet) as app:
        eu, us = await app.deploy()
        await app.until_requested(eu)
        replacement = await fleet.load_balancer("eu")
        await replacement.stop()
        await eu.publish(replacement)
        await app.until_answered(us)


@case()
async def a_neighbour_without_tls_does_not_break_an_https_health_check(fleet):
    # The load balancers share the tests' event loop, so a handshake can take seconds.
    check = HEALTH_CHECK | {"protocol": "HTTPS", "tls": {"insecureSkipVerify": True}, "timeout": "30s"}
    async with App(fleet) as app, App(fleet, "neighbour") as neighbour:
        eu, _ = await app.deploy(ports=[HTTP, HTTPS], tls=True, healthCheck=check)
        await app.until_requested(eu)
        async with app.staying_at(eu):
            await neighbour.deploy([eu.balancer])
            await app.until_requested(eu)


@case()
async def ten_checked_applications_get_no_stray_requests(fleet):
    async with AsyncExitStack() as stack:
        apps = [await stack.enter_async_context(App(fleet)) for _ in range(10)]
        sites = [(await app.deploy(["eu"], healthCheck=HEALTH_CHECK))[0] for app in apps]
        await asyncio.gather(*(app.until_requested(site) for app, site in zip(apps, sites, strict=True)))
        for app, site in zip(apps, sites, strict=True):
            requests = {(request.host, request.path) for request in site.balancer.requests}
            assert (app.host, "/healthz") in requests, f"{app.host} is not checked: {requests}"
            assert {host for host, _ in requests} == {app.host}, f"stray requests at {app.host}: {requests}"


# Pods


@case()
async def scaling_to_zero_fails_over_and_causes_an_event(fleet):
    async with App(fleet) as app:
        eu, us = await app.deploy()
        eu.balancer.status = FIREWALL
        await eu.scale_to_zero()
        await app.until_answered(us)
        await eu.until_event("web", f"{app.namespace}/web", "no pods")


@case(
    one_starting={"starting": 1},
    one_starting_one_terminating={"starting": 1, "terminating": 1},
    four_starting={"starting": 4},
)
async def deploying_and_scaling_move_nothing(fleet, starting, terminating=0):
    async with App(fleet) as app:
        eu, _ = await app.deploy()
        old_pods = await eu.start_pods(terminating)
        async with app.staying_at(eu):
            await eu.start_pods(starting, ready=False)
            for pod in old_pods:
                await eu.terminate_pod(pod)


@case()
async def pods_that_were_ready_and_fail_move_some_clients(fleet):
    async with App(fleet) as app:
        eu, us = await app.deploy()
        await eu.fail_pods(eu.pods()[:1])
        await app.until_answered(eu, us)


@case()
async def a_cluster_with_only_starting_pods_fails_over(fleet):
    async with App(fleet) as app:
        eu, us = await app.deploy()
        eu.balancer.status = FIREWALL
        old_pods = eu.pods()
        await eu.start_pods(2, ready=False)
        for pod in old_pods:
            await eu.terminate_pod(pod)
        await app.until_answered(us)


@case(per_object={"origin": ZONE}, per_host={"origin": PER_HOST})
async def a_host_fails_over_when_one_of_its_two_backends_dies(fleet, origin):
    async with App(fleet, zone=origin) as app:
        eu, us = await app.deploy()
        for site in (us, eu):
            await site.backend("api")
            await site.change_ingress("web", {app.host: "web", f"{app.host}/api": "api"})
        await eu.fail_pods(eu.pods("api"), "api")
        await app.until_answered(us)


@case(
    scaled_to_zero={"backend": "idle", "origin": ZONE},
    alb_action={"backend": "action", "origin": ZONE},
    scaled_to_zero_per_host={"backend": "idle", "origin": PER_HOST},
    alb_action_per_host={"backend": "action", "origin": PER_HOST},
)
async def a_backend_that_is_empty_everywhere_prevents_no_failover(fleet, backend, origin):
    async with App(fleet, zone=origin) as app:
        eu, us = await app.deploy()
        async with app.staying_at(eu):
            for site in (us, eu):
                await site.backend("idle", pods=0)
                backends = {app.host: "web", f"{app.host}/old": backend, f"old.{app.host}": backend}
                await site.change_ingress("web", backends)
        eu.balancer.status = FIREWALL
        await eu.fail_pods(eu.pods())
        await app.until_answered(us)


# Addresses and routes


@case()
async def a_changed_address_is_answered(fleet):
    async with App(fleet) as app:
        eu, _ = await app.deploy()
        replacement = await fleet.load_balancer("eu")
        replacement.routes = eu.balancer.routes
        await eu.publish(replacement)
        await fleet.until_answered(app.host, replacement)


@case()
async def an_emptied_status_moves_nothing(fleet):
    async with App(fleet) as app:
        eu, _ = await app.deploy()
        async with app.staying_at(eu):
            await eu.publish()


@case()
async def weights_split_the_answers(fleet):
    routing = {"strategy": "weighted", "weights": {"eu": 75, "us": 25}, "ramp": AT_ONCE}
    async with App(fleet) as app:
        eu, us = await app.deploy(routing=routing)
        await eventually(
            partial(fleet.answers, app.host, 400),
            lambda counts: 260 < counts[eu.balancer] == 400 - counts[us.balancer] < 340,
            "three quarters of the answers for eu",
        )


@case(
    internal_parent={"route_labels": {}, "label": "false", "is_answered": False},
    internal_parent_of_labelled_route={"route_labels": EXPORT, "label": "false", "is_answered": False},
    unlabelled_parent={"route_labels": {}, "label": None, "is_answered": False},
    unlabelled_parent_of_labelled_route={"route_labels": EXPORT, "label": None, "is_answered": True},
)
async def a_route_is_answered_with_its_exported_gateways(fleet, route_labels, label, is_answered):
    async with App(fleet) as app:
        eu, second = await app.site("eu"), await fleet.load_balancer("eu")
        await eu.gateway("second", second, label)
        await eu.gateway("public", eu.balancer, "true")
        await until_processed(fleet)
        await eu.route("web", app.host, ["public", "second"], TO_WEB, route_labels)
        await fleet.until_answered(app.host, eu.balancer, *([second] if is_answered else []))


@case(redirect={"is_redirect": True}, external_name={"is_redirect": False})
async def a_host_without_pods_is_served_while_its_load_balancer_works(fleet, is_redirect):
    redirect = {"filters": [{"type": "RequestRedirect", "requestRedirect": {"hostname": f"www.{ZONE}"}}]}
    external = {"type": "ExternalName", "externalName": "interceptor.keda.svc.cluster.local"}
    async with App(fleet) as app:
        await app.global_service()
        eu, us = await app.site("eu", pods=0), await app.site("us", pods=0)
        for site in (eu, us):
            if is_redirect:
                site.balancer.routes[app.host] = lambda: 301
                await site.gateway("public", site.balancer, None)
                await site.route("web", app.host, ["public"], redirect, EXPORT)
            else:
                await site.cluster.post(
                    site.path("services"), {"metadata": {"name": "keda"}, "spec": external}
                )
                await site.ingress("web", {app.host: "keda"})
            await app.until_answered(eu)
        await until_checked(eu.balancer)
        await eu.balancer.stop()
        await app.until_answered(us)


# Hosts as services


@case()
async def ingresses_with_different_names_fail_over_with_only_the_label(fleet):
    async with App(fleet, zone=PER_HOST) as app:
        eu, us = await app.site("eu"), await app.site("us")
        await eu.ingress("eu-web", {app.host: "web"})
        await app.until_answered(eu)
        await us.ingress("us-web", {app.host: "web"})
        await eu.scale_to_zero()
        await app.until_answered(us)


@case()
async def a_host_that_only_us_has_is_answered_with_us(fleet):
    async with App(fleet, zone=PER_HOST) as app:
        eu, us = await app.deploy()
        async with app.staying_at(eu):
            await us.change_ingress("web", {app.host: "web", f"new.{app.host}": "web"})
            await app.until_answered(us, host=f"new.{app.host}")


@case()
async def each_host_of_an_ingress_fails_over_by_itself(fleet):
    async with App(fleet, zone=PER_HOST) as app:
        eu, us = await app.deploy()
        for site in (eu, us):
            await site.backend("api")
            await site.change_ingress("web", {app.host: "web", f"api.{app.host}": "api"})
        await app.until_answered(eu, host=f"api.{app.host}")
        async with app.staying_at(eu):
            await eu.fail_pods(eu.pods("api"), "api")
            await app.until_answered(us, host=f"api.{app.host}")


@case()
async def default_routing_spreads_clients_without_a_client_map(fleet):
    async with App(fleet, zone=SPRAYED) as app:
        await app.until_answered(*await app.deploy(["eu", "us", "ap"]))


@case()
async def a_publication_without_a_zone_publishes_hosts_only_if_it_allows_them(fleet):
    directory = fleet.directory / "published"
    directory.mkdir()
    target = {"owner": "test", "dnsEndpoint": {"folder": str(directory), "weights": "none"}}
    await fleet.apply(
        resource("DnsPublication", "open", zone="open.test", clusterHosts=True, **target),
        resource("DnsPublication", "closed", zone="closed.test", **target),
    )

    async def published() -> dict[str, list[str]]:
        manifests = [yaml.safe_load(path.read_text()) for path in directory.glob("*.yaml")]
        endpoints = [endpoint for manifest in manifests for endpoint in manifest["spec"]["endpoints"]]
        return {endpoint["dnsName"]: endpoint["targets"] for endpoint in endpoints}

    async with App(fleet, zone="open.test") as app:
        eu = await app.site("eu")
        await eu.ingress("web", {app.host: "web", "www.closed.test": "web"})
        await until_processed(fleet)
        expected = {app.host: [eu.balancer.address]}
        await eventually(published, lambda found: found == expected, str(expected))


# Ownership of a host


@case(per_object={"origin": ZONE}, per_host={"origin": PER_HOST})
async def an_older_application_cannot_take_a_host_and_gets_an_event(fleet, origin):
    async with App(fleet, "a-rival", origin) as rival, App(fleet, zone=origin) as app:
        rival_eu, _ = await rival.deploy()
        eu, us = await app.deploy()
        async with app.staying_at(eu):
            await rival_eu.change_ingress("web", {rival.host: "web", app.host: "web"})
        await rival_eu.until_event("web", app.host, app.namespace)
        await eu.scale_to_zero()
        await app.until_answered(us)


@case()
async def a_synced_global_service_cannot_take_a_host_and_its_status_says_so(fleet):
    async with App(fleet) as app, App(fleet, "a-rival") as rival:
        eu, _ = await app.deploy()
        async with app.staying_at(eu):
            await (await rival.site("eu")).ingress("web", {app.host: "web"})
            await rival.global_service(hosts=[app.host])
        await until_host_status(rival, app.host, is_served=False, reason=app.namespace)
        await until_host_status(app, app.host, is_served=True)


@case()
async def a_host_does_not_go_to_a_rival_as_soon_as_its_ingresses_are_deleted(fleet):
    async with App(fleet) as app, App(fleet, "a-rival") as rival:
        sites = await app.deploy()
        await rival.deploy(["eu"], more={app.host: "web"})
        for site in sites:
            await site.unexport()
        await until_processed(fleet)
        answers = await fleet.answers(app.host, 20)
        assert answers.keys() <= {"NXDOMAIN", "NOERROR", "SERVFAIL"}, f"the rival has the host: {answers}"


@case()
async def an_administrator_hands_a_host_over_by_listing_it(fleet):
    async with App(fleet) as app, App(fleet, "successor") as successor:
        await app.deploy()
        site = await successor.site("eu")
        await site.ingress("web", {app.host: "web"})
        service = resource("GlobalService", "web", hosts=[app.host], ports=[{"name": "http", "port": HTTP}])
        service["metadata"]["namespace"] = successor.namespace
        await fleet.apply(service)
        await app.until_answered(site)


# What kubectl shows


async def until_host_status(app: App, host: str, *, is_served: bool, reason: str = "") -> None:
    def is_listed(status: dict) -> bool:
        entry = next((entry for entry in status.get("hosts", ()) if entry["name"] == host), None)
        return entry is not None and entry["served"] == is_served and reason in entry["message"]

    await app.until_status(is_listed, f"{host}, served: {is_served}, reason: {reason!r}")


@case()
async def a_host_in_no_zone_is_reported_as_not_served(fleet):
    async with App(fleet) as app:
        eu, _ = await app.deploy(more={"www.elsewhere.test": "web"})
        await fleet.until_answered("www.elsewhere.test", "REFUSED")
        await eu.until_event("web", "www.elsewhere.test", "Zone")
        await until_host_status(app, "www.elsewhere.test", is_served=False, reason="Zone")
        await until_host_status(app, app.host, is_served=True)


@case()
async def a_route_of_another_controller_gets_no_false_condition(fleet):
    async with App(fleet) as app:
        eu = await app.site("eu")
        await eu.gateway("public", eu.balancer, "true")
        await eu.route("shop", app.host, ["public"], TO_WEB, EXPORT)
        await app.until_answered(eu)
        await until_processed(fleet)
        parents = (await eu.cluster.api.get(eu.path("httproutes", "shop"), dict))["status"]["parents"]
        statuses = {condition["status"] for parent in parents for condition in parent["conditions"]}
        assert "False" not in statuses, f"the route has a false condition: {parents}"
