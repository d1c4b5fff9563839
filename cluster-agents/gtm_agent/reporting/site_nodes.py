# SPDX-License-Identifier: Apache-2.0
"""Sends the cluster's reports to the managers and DNS nodes at its own site while etcd does not take them."""

import asyncio
import io
from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import count

import aiohttp
import msgspec
import structlog

from gtm.identity.mtls.ssl_context import client_ssl_context
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import DNS, MANAGER, allow_kinds
from gtm.model.ids import HostPortText
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.world import World
from gtm.monitor.checks.resolver import Resolver
from gtm.monitor.witness.site_reports import REPORT_INTERVAL_S, SITE_REPORT_PATH, SentReport, is_site_record
from gtm.runtime.waiting import until_tick_s
from gtm_agent.saved_file import json_file
from gtm_agent.settings import AgentSettings

_log = structlog.get_logger()

_TIMEOUT_S = 5.0


class SiteNodes:
    """The addresses of the site's nodes: those of `site_nodes`, and those of its Witness resources.

    The latter are saved in `state_dir`, because an etcd member that has restarted without a quorum serves no
    reads.
    """

    def __init__(self, settings: AgentSettings) -> None:
        self._cluster = settings.cluster
        self._configured = [str(address) for address in settings.site_nodes]
        self._file = json_file(settings.state_dir / "site-nodes.json", list[str])
        self._declared = self._file.load() or []

    @property
    def addresses(self) -> set[HostPortText]:
        return {*self._configured, *self._declared}

    async def follow(self, get_world: Callable[[], World]) -> None:
        """Keep the addresses current until cancelled. A standby needs them too once it takes over."""
        while True:
            await self._update(get_world())
            await asyncio.sleep(until_tick_s(REPORT_INTERVAL_S))

    async def _update(self, world: World) -> None:
        cluster = world.clusters().get(self._cluster)
        if cluster is None or not world.planners():
            return
        witnesses = world.witnesses().values()
        declared = sorted({each.ready for each in witnesses if each.ready and each.site == cluster.site})
        if declared != self._declared:
            self._declared = declared
            await asyncio.to_thread(self._file.try_write, declared)


class SiteReportSender:
    """Sends the records that `unwritten_records` returns, which are none while etcd takes them.

    Every address of a host name gets each report, so one headless Service reaches all replicas.
    """

    def __init__(
        self,
        nodes: SiteNodes,
        identity: IdentityFiles,
        instance: str,
        unwritten_records: Callable[[], Mapping[str, bytes]],
    ) -> None:
        self._nodes = nodes
        self._identity = identity
        self._instance = instance
        self._unwritten_records = unwritten_records
        self._sequence = count()
        self._resolver = Resolver()
        self._resolved: dict[str, list[str]] = {}
        self._errors: dict[HostPortText, str] = {}

    async def run(self) -> None:
        """Send until cancelled. A node that does not respond delays no other node."""
        sending: dict[HostPortText, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                sending = {address: task for address, task in sending.items() if not task.done()}
                if records := self._unwritten_records():
                    body = self._encode(records)
                    for address in self._nodes.addresses - sending.keys():
                        sending[address] = group.create_task(self._send_to_all(address, body))
                await asyncio.sleep(until_tick_s(REPORT_INTERVAL_S))

    def _encode(self, records: Mapping[str, bytes]) -> bytes:
        selected = {key: msgspec.Raw(value) for key, value in records.items() if is_site_record(key)}
        message = SentReport(instance=self._instance, sequence=next(self._sequence), records=selected)
        return msgspec.json.encode(message)

    async def _send_to_all(self, address: HostPortText, body: bytes) -> None:
        host, _, port = address.rpartition(":")
        targets = [
            f"[{each}]:{port}" if ":" in each else f"{each}:{port}" for each in await self._resolve(host)
        ]
        authorizer = allow_kinds(self._identity.current().spiffe_id.trust_domain, MANAGER, DNS)
        # A new connection may reach another replica behind the same address.
        connector = aiohttp.TCPConnector(ssl=client_ssl_context(self._identity, authorizer=authorizer))
        timeout = aiohttp.ClientTimeout(total=_TIMEOUT_S)
        async with aiohttp.ClientSession(connector=connector, timeout=timeout) as session:
            errors = await asyncio.gather(*(_send(session, target, body) for target in targets))
        error = max(errors, default="the name has no address")
        if error and error != self._errors.get(address):
            _log.warning("site_report_not_sent", node=address, reason=error)
        self._errors[address] = error

    async def _resolve(self, host: str) -> list[str]:
        """A failed lookup keeps the last addresses."""
        if is_address(literal := host.strip("[]")):
            return [literal]
        with suppress(TimeoutError):
            async with asyncio.timeout(_TIMEOUT_S):
                if addresses := await self._resolver.lookup(host):
                    self._resolved[host] = sorted(set(addresses))
        return self._resolved.get(host, [])


async def _send(session: aiohttp.ClientSession, address: HostPortText, body: bytes) -> str:
    """Return why the node did not take the report, or ''."""
    url, headers = f"https://{address}{SITE_REPORT_PATH}", {"Content-Type": "application/json"}
    try:
        async with session.put(
            url, data=io.BytesIO(body), headers=headers, allow_redirects=False
        ) as response:
            return "" if response.ok else f"HTTP {response.status}"
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return str(error) or "no response"
