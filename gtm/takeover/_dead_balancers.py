# SPDX-License-Identifier: Apache-2.0
"""Tells a load balancer that has outlived its cluster from a cluster that still serves."""

import asyncio
from collections.abc import Mapping
from contextlib import closing, suppress
from itertools import islice

from gtm.health.ingress_evidence import stored_results
from gtm.health.ingress_hosts import CheckedHost, Ingress, find_ingresses
from gtm.health.ingress_rule import (
    SLOW_RESPONSE_S,
    HostState,
    PortResult,
    apply_rule,
    host_state,
)
from gtm.health.ingress_schedule import IngressRequest
from gtm.health.target_checks import WantedCheck, service_checks
from gtm.model.document.health_check import HealthCheck, HealthCheckTls
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.vote import Reply
from gtm.model.world import World
from gtm.monitor.checks.checker import USER_AGENT, HttpRequester, SharedCheckResources
from gtm.monitor.checks.resolver import Resolver
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget, LocalCheckError
from gtm.monitor.witness.ingress_requests import check_of, outcome_of

_MAX_HOSTS = 24
"""The most hosts, and the most health checks, to request at one address."""
_WEB_PORTS = (80, 443)

_ResultByPort = dict[int, PortResult]


class _Client:
    """Sends requests to one address or host name, as a witness does."""

    def __init__(self, address: str) -> None:
        self.address = address
        self._resources = SharedCheckResources(CheckSettings(), USER_AGENT)
        self._resolver = Resolver()

    async def request(self, check: HealthCheck, port: int) -> Reply:
        """Return the first response of the name's addresses."""
        target = CheckTarget(check.model_copy(update={"timeout": SLOW_RESPONSE_S}), self.address, port)
        addresses = [self.address] if is_address(self.address) else await self._lookup()
        reply = Reply.NO_RESPONSE
        for address in addresses:
            with suppress(LocalCheckError), closing(HttpRequester(self._resources, target, address)) as http:
                reply = outcome_of(await http.request(), elapsed_s=0).reply
            if reply is not Reply.NO_RESPONSE:
                break
        return reply

    async def _lookup(self) -> list[str]:
        with suppress(TimeoutError):
            async with asyncio.timeout(SLOW_RESPONSE_S):
                return await self._resolver.lookup(self.address) or []
        return []


async def dead_ports(world: World, cluster: str, address: str) -> set[int]:
    """Return the ports of an address whose responses do not come from the cluster.

    Some request must fail as it does without the cluster, and none may show that the cluster is up.
    """
    checks = {
        (wanted.check.host, wanted.check.path, wanted.check.headers, wanted.port): wanted
        for service in world.global_services().values()
        if not service.spec.routing.single_active  # Its standby fails requests on purpose.
        for wanted in service_checks(world, service)
        if (wanted.cluster, wanted.address_or_host_name) == (cluster, address)
        if wanted.check is not None and wanted.check.protocol in ("HTTP", "HTTPS")
    }
    ingress = find_ingresses(world, {cluster} & world.clusters().keys()).get(address)
    client = _Client(address)
    requests = (_run_check(client, wanted) for wanted in islice(checks.values(), _MAX_HOSTS))
    replies, is_down = await asyncio.gather(asyncio.gather(*requests), _is_down(client, world, ingress))
    if is_down is False or Reply.SUCCESS in replies:
        return set()
    if not is_down and (Reply.GATEWAY_ERROR not in replies or Reply.OTHER in replies):
        return set()
    ports = {port for host in ingress.hosts.values() for port in host.uses_tls_by_port} if ingress else set()
    return {*_WEB_PORTS, *ports, *(wanted.port for wanted in checks.values() if wanted.port)}


async def _is_down(client: _Client, world: World, ingress: Ingress | None) -> bool | None:
    """Return whether the ingress rule removes the address now, or None if it has no host to request."""
    if ingress is None or not ingress.hosts:
        return None
    ingresses = {ingress.address: ingress}
    votes = (vote for by_witness in world.target_votes.values() for vote in by_witness.values())
    earlier = stored_results(ingresses, votes).get(ingress.address, {})

    def is_unproven(host: CheckedHost) -> bool:
        return host_state(host, earlier.get(host.host, {})) in (HostState.UNKNOWN, HostState.IGNORED)

    hosts = sorted(ingress.hosts.values(), key=is_unproven)[:_MAX_HOSTS]
    results = await asyncio.gather(*(_check_host(client, host, earlier.get(host.host, {})) for host in hosts))
    if any(result.reply is Reply.SUCCESS for ports in results for result in ports.values()):
        return False
    by_host = {host.host: ports for host, ports in zip(hosts, results, strict=True)}
    departures = apply_rule(ingresses, {ingress.address: by_host}, ingress.clusters)
    return bool(departures.addresses or departures.clusters)


async def _check_host(client: _Client, host: CheckedHost, earlier: Mapping[int, PortResult]) -> _ResultByPort:
    """A port that gives no response counts only if it has responded to a witness."""

    async def check(port: int, *, uses_tls: bool) -> tuple[int, PortResult]:
        reply = Reply.NO_RESPONSE
        with suppress(LocalCheckError):
            request = IngressRequest(client.address, port, host.host, host.path, uses_tls)
            reply = await client.request(check_of(request), port)
        before = earlier.get(port, PortResult(None, has_responded=False))
        has_responded = before.has_responded or reply is Reply.GATEWAY_ERROR
        return port, before._replace(reply=reply, has_responded=has_responded)

    ports = host.uses_tls_by_port.items()
    return dict(await asyncio.gather(*(check(port, uses_tls=uses_tls) for port, uses_tls in ports)))


async def _run_check(client: _Client, wanted: WantedCheck) -> Reply:
    """Send the check's request. A takeover has no `checks.secrets_dir`, so it omits headers from files."""
    assert wanted.check is not None
    assert wanted.port is not None
    headers = tuple(header for header in wanted.check.headers if not header.value_file)
    check = wanted.check.model_copy(update={"headers": headers})
    reply = await client.request(check, wanted.port)
    if reply is not Reply.NO_RESPONSE or not check.uses_tls:
        return reply
    # A server with an unverified certificate may still serve, but it must not get the headers.
    unverified = HealthCheckTls(
        insecure_skip_verify=True, server_name=check.tls.server_name if check.tls else None
    )
    return await client.request(check.model_copy(update={"headers": (), "tls": unverified}), wanted.port)
