# SPDX-License-Identifier: Apache-2.0
"""Tells a load balancer that has outlived its cluster from a cluster that still serves."""

import asyncio
from collections.abc import Mapping
from contextlib import closing, suppress
from itertools import islice

from gtm.health.ingress_evidence import stored_results
from gtm.health.ingress_hosts import CheckedHost, Ingress, find_ingresses
from gtm.health.ingress_rule import Grade, HostAtAddress, PortResult, failed_ports, is_up
from gtm.health.ingress_schedule import IngressRequest
from gtm.health.target_checks import WantedCheck, service_checks
from gtm.model.document.health_check import HealthCheck, HealthCheckTls
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.world import World
from gtm.monitor.checks.checker import USER_AGENT, HttpRequester, HttpResult, SharedCheckResources
from gtm.monitor.checks.resolver import Resolver
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget, LocalCheckError
from gtm.monitor.witness.ingress_requests import TIMEOUT_S, check_of, outcome_of

_MAX_HOSTS = 24
"""The most hosts, and the most health checks, to request at one address."""
_WEB_PORTS = (80, 443)
_MIN_APPLICATIONS = 2
_NOT_SENT = HttpResult(None)


class _Client:
    """Sends requests to one address or host name, as a witness does."""

    def __init__(self, address: str) -> None:
        self.address = address
        self._resources = SharedCheckResources(CheckSettings(), USER_AGENT)
        self._resolver = Resolver()

    async def request(self, check: HealthCheck, port: int) -> HttpResult:
        """Return the first response of the name's addresses."""
        target = CheckTarget(check.model_copy(update={"timeout": TIMEOUT_S}), self.address, port)
        addresses = [self.address] if is_address(self.address) else await self._lookup()
        result = _NOT_SENT
        for address in addresses:
            with suppress(LocalCheckError), closing(HttpRequester(self._resources, target, address)) as http:
                result = await http.request()
            if not _is_refused(result):
                break
        return result

    async def _lookup(self) -> list[str]:
        with suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S):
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
    results, is_down = await asyncio.gather(asyncio.gather(*requests), _is_down(client, world, ingress))
    replies = list(map(outcome_of, results))
    if is_down is False or any(each.is_up for each in replies):
        return set()
    if not is_down and (not any(each.status for each in replies) or any(each.responds for each in replies)):
        return set()
    ports = {port for host in ingress.hosts.values() for port in host.uses_tls_by_port} if ingress else set()
    return {*_WEB_PORTS, *ports, *(wanted.port for wanted in checks.values() if wanted.port)}


async def _is_down(client: _Client, world: World, ingress: Ingress | None) -> bool | None:
    """Return whether the address is down now, or None if it has no host to request.

    A takeover needs more proof than a failover. Only 502 to 504 and silence count, and one application is
    enough only if no other responds.
    """
    if ingress is None or not ingress.hosts:
        return None
    votes = (vote for by_witness in world.target_votes.values() for vote in by_witness.values())
    stored = stored_results({ingress.address: ingress}, votes)
    earlier = {name: stored.get(name, {}).get(ingress.address, {}) for name in ingress.hosts}

    def is_unproven(host: CheckedHost) -> bool:
        return all(each.best is not Grade.SUCCESS for each in earlier[host.host].values())

    hosts = sorted(ingress.hosts.values(), key=is_unproven)[:_MAX_HOSTS]
    down, responding = set(), set()
    for each in await asyncio.gather(*(_check_host(client, host, earlier[host.host]) for host in hosts)):
        if is_up(each):
            return False
        if any(not result.reply.responds for result in failed_ports(each).values()):
            down.add(each.host.application)
        elif any(result.reply.responds for result in each.ports.values()):
            responding.add(each.host.application)
    return len(down - responding) >= (_MIN_APPLICATIONS if responding else 1)


async def _check_host(client: _Client, host: CheckedHost, earlier: Mapping[int, PortResult]) -> HostAtAddress:
    """A port that gives no response counts only if it has responded to a witness."""

    async def check(port: int, *, uses_tls: bool) -> tuple[int, PortResult]:
        result = _NOT_SENT
        with suppress(LocalCheckError):
            request = IngressRequest(client.address, port, host.host, host.path, uses_tls)
            result = await client.request(check_of(request), port)
        return port, PortResult(outcome_of(result), earlier[port].best if port in earlier else None)

    ports = host.uses_tls_by_port.items()
    results = await asyncio.gather(*(check(port, uses_tls=uses_tls) for port, uses_tls in ports))
    return HostAtAddress(client.address, host, dict(results), is_silent=True)


def _is_refused(result: HttpResult) -> bool:
    return result.status is None and not (result.is_timeout or result.demands_client_certificate)


async def _run_check(client: _Client, wanted: WantedCheck) -> HttpResult:
    """Send the check's request. A takeover has no `checks.secrets_dir`, so it omits headers from files."""
    assert wanted.check is not None
    assert wanted.port is not None
    headers = tuple(header for header in wanted.check.headers if not header.value_file)
    check = wanted.check.model_copy(update={"headers": headers})
    result = await client.request(check, wanted.port)
    if not (_is_refused(result) and check.uses_tls):
        return result
    # A server with an unverified certificate may still serve, but it must not get the headers.
    unverified = HealthCheckTls(
        insecure_skip_verify=True, server_name=check.tls.server_name if check.tls else None
    )
    return await client.request(check.model_copy(update={"headers": (), "tls": unverified}), wanted.port)
