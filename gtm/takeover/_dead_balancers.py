# SPDX-License-Identifier: Apache-2.0
"""Tells a load balancer that has outlived its cluster from a cluster that still serves."""

import asyncio
from collections.abc import Mapping
from itertools import islice

import aiohttp
from yarl import URL

from gtm.health.ingress_evidence import stored_results
from gtm.health.ingress_hosts import CheckedHost, Ingress, find_ingresses
from gtm.health.ingress_rule import (
    SLOW_RESPONSE_S,
    HostState,
    PortResult,
    apply_rule,
    classify_response,
    host_state,
)
from gtm.health.target_checks import WantedCheck, service_checks
from gtm.model.vote import Reply
from gtm.model.world import World

_MAX_HOSTS = 24
"""The most hosts, and the most health checks, to request at one address."""
_WEB_PORTS = (80, 443)

_ResultByPort = dict[int, PortResult]


async def dead_ports(world: World, cluster: str, address: str) -> set[int]:
    """Return the ports of an address whose responses do not come from the cluster.

    Some request must fail as it does without the cluster, and none may show that the cluster is up.
    """
    checks = {
        (wanted.check.host, wanted.check.path, wanted.port): wanted
        for service in world.global_services().values()
        if not service.spec.routing.single_active  # Its standby fails requests on purpose.
        for wanted in service_checks(world, service)
        if (wanted.cluster, wanted.address_or_host_name) == (cluster, address)
        if wanted.check is not None and wanted.check.protocol in ("HTTP", "HTTPS")
    }
    ingress = find_ingresses(world, {cluster} & world.clusters().keys()).get(address)
    async with aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(ssl=False, force_close=True),
        timeout=aiohttp.ClientTimeout(total=SLOW_RESPONSE_S),
        cookie_jar=aiohttp.DummyCookieJar(),
    ) as session:
        requests = (_run_check(session, wanted) for wanted in islice(checks.values(), _MAX_HOSTS))
        replies, is_down = await asyncio.gather(asyncio.gather(*requests), _is_down(session, world, ingress))
    if is_down is False or Reply.SUCCESS in replies:
        return set()
    if not is_down and (Reply.GATEWAY_ERROR not in replies or Reply.OTHER in replies):
        return set()
    ports = {port for host in ingress.hosts.values() for port in host.uses_tls_by_port} if ingress else set()
    return {*_WEB_PORTS, *ports, *(wanted.port for wanted in checks.values() if wanted.port)}


async def _is_down(session: aiohttp.ClientSession, world: World, ingress: Ingress | None) -> bool | None:
    """Return whether the ingress rule removes the address now, or None if it has no host to request."""
    if ingress is None or not ingress.hosts:
        return None
    ingresses = {ingress.address: ingress}
    votes = (vote for by_witness in world.target_votes.values() for vote in by_witness.values())
    earlier = stored_results(ingresses, votes).get(ingress.address, {})

    def is_unproven(host: CheckedHost) -> bool:
        return host_state(host, earlier.get(host.host, {})) in (HostState.UNKNOWN, HostState.IGNORED)

    hosts = sorted(ingress.hosts.values(), key=is_unproven)[:_MAX_HOSTS]
    results = await asyncio.gather(
        *(_check_host(session, ingress.address, host, earlier.get(host.host, {})) for host in hosts)
    )
    if any(result.reply is Reply.SUCCESS for ports in results for result in ports.values()):
        return False
    by_host = {host.host: ports for host, ports in zip(hosts, results, strict=True)}
    departures = apply_rule(ingresses, {ingress.address: by_host}, ingress.clusters)
    return bool(departures.addresses or departures.clusters)


async def _check_host(
    session: aiohttp.ClientSession, address: str, host: CheckedHost, earlier: Mapping[int, PortResult]
) -> _ResultByPort:
    """A port that gives no response counts only if it has responded to a witness."""

    async def check(port: int, *, uses_tls: bool) -> tuple[int, PortResult]:
        url = URL.build(scheme="https" if uses_tls else "http", host=address, port=port)
        reply = await _request(session, url, host.host, host.path)
        before = earlier.get(port, PortResult(None, has_responded=False))
        has_responded = before.has_responded or reply is Reply.GATEWAY_ERROR
        return port, before._replace(reply=reply, has_responded=has_responded)

    ports = host.uses_tls_by_port.items()
    return dict(await asyncio.gather(*(check(port, uses_tls=uses_tls) for port, uses_tls in ports)))


async def _run_check(session: aiohttp.ClientSession, wanted: WantedCheck) -> Reply:
    assert wanted.check is not None
    address = wanted.address_or_host_name
    url = URL.build(scheme=wanted.check.protocol.lower(), host=address, port=wanted.port)
    return await _request(session, url, wanted.check.host or address, wanted.check.path)


async def _request(session: aiohttp.ClientSession, origin: URL, host: str, path: str) -> Reply:
    host = host.replace("*", "gtm-health-check")
    try:
        async with session.get(
            URL(f"{origin}{path}", encoded=True),
            headers={"Host": host},
            server_hostname=host.partition(":")[0] if origin.scheme == "https" else None,
            allow_redirects=False,
        ) as response:
            return classify_response(response.status, has_age_header="Age" in response.headers)
    except TimeoutError:
        return Reply.TIMEOUT
    except (aiohttp.ClientError, OSError, ValueError):
        return Reply.NO_RESPONSE
