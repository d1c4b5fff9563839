# SPDX-License-Identifier: Apache-2.0
"""The clients of one `http` probe: one for each client locality, and one that uses the system resolver."""

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from gtm.drill.clients.name_servers import (
    LocalityCaches,
    NameServerAddress,
    SteeredAnswer,
    ask_name_server,
    find_name_servers,
)
from gtm.drill.clients.network import ClientNetwork, ProbeResult, http_provider
from gtm.drill.clients.plan import DrillProbePlan
from gtm.drill.clients.probed_services import host_of
from gtm.drill.clients.sites import SiteAddresses
from gtm.drill.report.measurements import SYSTEM_RESOLVER, SampledRequest
from gtm.model.document.drill_plan import ProbePart
from gtm.model.plan import Source, SourceKind
from gtm.model.route_key import RouteKey

_TRIAL_REQUESTS = 3
_UNREACHABLE = "its addresses cannot be reached from here"
_FOREIGN_ADDRESS = "the address does not belong to the service"


@dataclass(frozen=True, slots=True)
class ProbeClient:
    """`label` is the label of its samples. The system resolver's client has no locality and no caches."""

    label: str
    locality: str = ""
    caches: LocalityCaches | None = None
    source: str = ""
    """The source, or the probe's name if the service is unknown."""


class ProbeClients:
    """Sends single requests for each client, and tells when the probe has failed."""

    def __init__(self, probe: ProbePart, plan: DrillProbePlan, network: ClientNetwork) -> None:
        self.probe = probe
        self.plan = plan
        self.sites = SiteAddresses(plan.sites)
        source = SYSTEM_RESOLVER if plan.service else probe.name
        label = str(RouteKey(plan.service, source)) if plan.service else source
        self._system_client = ProbeClient(label, source=source)
        self.clients = [self._system_client]
        self.name_servers: list[NameServerAddress] = []
        self.not_tested: list[str] = []
        self._network = network
        self._host = host_of(http_provider(probe).url)
        self._ports = {
            address: port
            for site in plan.sites
            if plan.is_steered
            for address, port in site.lab_ports.items()
        }
        self._targets = {target for site in plan.sites for target in (*site.addresses, *site.answered)}
        # Unlike `sites`, this learns nothing from the zone's name servers, which another team may choose.
        self._own_addresses = SiteAddresses(())
        self._own_addresses.add("", self._targets)
        self.is_rate_limited = False
        """Whether a request has failed with HTTP 429."""
        self._latest_errors: dict[str, str] = {}
        self._misses: Counter[str] = Counter()

    async def choose_clients(self, slots: asyncio.Semaphore) -> str:
        """Keep the clients that succeed now. If none does, return the reason."""
        self.name_servers, self.not_tested = await find_name_servers(
            self._network, self.plan.name_servers, self._host
        )
        problems = defaultdict[str, list[str]](list)
        candidates = []
        for locality in self.plan.localities:
            sites = [site for site in self.plan.sites if site.cluster in locality.sites_during]
            addresses = [address for site in sites for address in site.answered]
            if not self.name_servers:
                problems["no name server answers here"].append(locality.name)
            elif addresses and all(map(self.sites.is_unreachable, addresses)):
                problems["the surviving sites cannot be reached from here"].append(locality.name)
            else:
                caches = LocalityCaches(self.name_servers, self._host, locality.subnets)
                key = RouteKey(self.plan.service, str(Source(SourceKind.CLIENTS, locality.name)))
                candidates.append(ProbeClient(str(key), locality.name, caches, key.source))
        candidates.append(self._system_client)
        errors = await asyncio.gather(*(self._trial_error(client, slots) for client in candidates))
        self.clients = [client for client, error in zip(candidates, errors, strict=True) if not error]
        for client, error in zip(candidates, errors, strict=True):
            if error and client.locality:
                problems[error].append(client.locality)
        reasons = [f"clients in {', '.join(names)}: {problem}" for problem, names in problems.items()]
        if errors[-1]:
            reasons.append(f"the {SYSTEM_RESOLVER}'s client: {errors[-1]}")
        self.not_tested += [f"{self._host} could not be requested by {reason}." for reason in reasons]
        if self.clients:
            return ""
        return "; ".join(reasons) if problems else errors[-1]

    async def _trial_error(self, client: ProbeClient, slots: asyncio.Semaphore) -> str:
        """Return why a client cannot succeed, or an empty string if it can."""
        error = ""
        for _ in range(_TRIAL_REQUESTS):
            async with slots:
                await self._network.wait_for_turn()
                result, address = await self._request(client)
            if result.error:
                error = result.error
            elif self.plan.is_steered and not result.cluster and not self.sites.is_known(address):
                return _FOREIGN_ADDRESS
            else:
                return ""
        return error

    async def request(self, client: ProbeClient) -> SampledRequest | None:
        """Send one request. Return None if DNS has sent the client to a site that is not tested."""
        started = time.monotonic()
        result, address = await self._request(client)
        if result.error == _UNREACHABLE:
            return None
        site = result.cluster or self.sites.site_of(address)
        self._latest_errors[site] = result.error
        return SampledRequest(
            at=started,
            kind="visit",
            label=client.label,
            service=self.plan.service,
            source=client.source,
            ok=not result.error,
            answered=bool(result.status),
            took_ms=round(1000 * (time.monotonic() - started), 1),
            clusters=(site,) if site else (),
            error=result.error,
            status=result.status,
        )

    async def _request(self, client: ProbeClient) -> tuple[ProbeResult, str]:
        """Return the result and the dialled address."""
        if client.caches:
            answer = await client.caches.look_up()
            addresses = await self._addresses_of(answer)
            error = f"DNS failed ({answer.error})" if answer.error else "the DNS answer has no address"
        else:
            addresses = await self._network.resolve(self._host)
            error = "the name does not resolve"
        result, dialled = ProbeResult(_UNREACHABLE if addresses else error), ""
        for address in addresses:
            if not await self._may_send_to(address):
                result = ProbeResult(_FOREIGN_ADDRESS)
            elif not self.sites.is_unreachable(address):
                result, dialled = (
                    await self._network.send(self.probe, address, self._ports.get(address)),
                    address,
                )
                if result.has_connected:
                    break  # Like a browser, a client tries the next address only if it cannot connect.
        self.is_rate_limited |= result.is_rate_limited
        return result, dialled

    async def _may_send_to(self, address: str) -> bool:
        """A steered probe's secret goes only to the service's own addresses, whatever a resolver answers."""
        if not (self.plan.is_steered and http_provider(self.probe).secret_headers):
            return True
        if not self._own_addresses.is_known(address):
            for addresses in await asyncio.gather(*map(self._network.resolve, self._targets)):
                self._own_addresses.add("", addresses)
        return self._own_addresses.is_known(address)

    async def _addresses_of(self, answer: SteeredAnswer) -> Sequence[str]:
        """Follow a CNAME target. Its addresses may change, and always belong to its site."""
        if not answer.cnames:
            return answer.addresses
        addresses = answer.addresses or await self._network.resolve(answer.cnames[-1])
        if site := self.sites.site_of(answer.cnames[0]):
            self.sites.add(site, addresses)
        return addresses

    async def ask(self, client: ProbeClient, server: NameServerAddress, turn: int) -> SampledRequest:
        """Sample what one name server answers a client's locality now, without the caches."""
        assert client.caches is not None
        started = time.monotonic()
        answer = await ask_name_server(server, self._host, client.caches.subnet(turn))
        sites = {self.sites.site_of(value) for value in answer.cnames[:1] or answer.addresses}
        took_ms = round(1000 * (time.monotonic() - started), 1)
        # A real resolver has other users, who keep its cache filled. With only a slow client's requests,
        # most answers would be fresh, and traffic would seem to move sooner than the TTL allows.
        await client.caches.look_up()
        return SampledRequest(
            at=started,
            kind="dns",
            label=client.label,
            service=self.plan.service,
            source=client.source,
            ok=bool(sites),
            answered=not answer.error,
            took_ms=took_ms,
            clusters=tuple(sorted(sites - {""})),
            error=answer.error,
            name_server=str(server),
        )

    def failure(self) -> str:
        """Return why the probe has failed, or an empty string. Call this once a second.

        Each call judges the latest request to each site, so healthy sites cannot hide a broken one.
        """
        latest_errors, self._latest_errors = self._latest_errors, {}
        failures = []
        for site, error in sorted(latest_errors.items()):
            self._misses[site] = self._misses[site] + 1 if error else 0
            if self._misses[site] >= self.probe.misses:
                failures.append(f"{error} at {site}" if site else error)
        if not any(latest_errors.values()) and latest_errors:
            del self._misses[""]  # A failed lookup has no site, and so no success of its own to end it.
        return ", ".join(failures)
