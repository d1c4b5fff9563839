# SPDX-License-Identifier: Apache-2.0
"""The lab's overload faults: slow or failing backends, and extra load. Drills and the demo share them."""

import asyncio
import math
from collections import defaultdict
from typing import TextIO

import aiohttp
import msgspec
from msgspec.structs import replace

from gtm.lab.backend import BackendBehavior, RequestCounters
from gtm.lab.load import LoadConfig, LoadGenerator
from gtm.lab.process import LabError, ProcessTable
from gtm.lab.setup.config_files import LabPaths
from gtm.lab.topology import Topology
from gtm.model.document.drill_plan import BackendFault, LoadFault

_CONTROL_TIMEOUT_S = 10.0


class BackendControl:
    """Applies faults to running backend processes through their control sockets."""

    def __init__(self, paths: LabPaths, processes: ProcessTable, topology: Topology) -> None:
        self._paths = paths
        self._processes = processes
        self._topology = topology
        # By name and PID, because a restarted backend has no faults.
        self._faults: defaultdict[tuple[str, int | None], list[BackendFault]] = defaultdict(list)

    async def add(self, backend_name: str, fault: BackendFault) -> None:
        """Apply a fault. It hides earlier faults for the same requests until it is removed."""
        faults = self._faults[backend_name, self._processes.pid(backend_name)]
        faults.append(fault)
        await self._configure(backend_name, faults)

    async def remove(self, backend_name: str, fault: BackendFault) -> None:
        """Remove a fault, unless the backend has exited or restarted since it was added."""
        faults = self._faults[backend_name, self._processes.pid(backend_name)]
        if fault in faults:
            faults.remove(fault)
            await self._configure(backend_name, faults)

    async def counters(self, backend_name: str) -> RequestCounters:
        """The requests that a backend has seen since it started."""
        return msgspec.json.decode(
            await self._request(backend_name, "GET", "/counters"), type=RequestCounters
        )

    async def _configure(self, backend_name: str, faults: list[BackendFault]) -> None:
        behaviors = [
            BackendBehavior(
                service_time_s=fault.service_time,
                concurrency=fault.concurrency or 0,
                error_rate=fault.error_rate,
                error_status=fault.status,
                path=fault.path or "",
                endpoint=self._topology.backend(backend_name).address_by_version[fault.subset]
                if fault.subset
                else "",
                # The internal and the public host name of a lab service both start with `name.namespace`.
                host_prefix=".".join(reversed(fault.service.split("/"))),
            )
            for fault in faults
        ]
        await self._request(backend_name, "PUT", "/behaviors", msgspec.json.encode(behaviors))

    async def _request(self, backend_name: str, method: str, path: str, body: bytes | None = None) -> bytes:
        connector = aiohttp.UnixConnector(str(self._paths.backend_control(backend_name)))
        timeout = aiohttp.ClientTimeout(total=_CONTROL_TIMEOUT_S)
        try:
            async with (
                aiohttp.ClientSession(connector=connector, timeout=timeout, raise_for_status=True) as session,
                session.request(method, f"http://backend{path}", data=body) as response,
            ):
                return await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise LabError(f"backend {backend_name} does not respond: {str(error) or 'timed out'}") from error


class ExtraLoadGenerator:
    """Sends the requests of a load fault, starting at once, and writes one line to `request_log` for each.

    `lab_load` is the configuration of the lab's own load, which names each cluster's gateways.
    """

    def __init__(self, fault: LoadFault, lab_load: LoadConfig, request_log: TextIO) -> None:
        namespace, _, name = fault.service.partition("/")
        callers = tuple(
            replace(
                caller,
                authorities=(f"{name}.{namespace}.global",),
                per_second=fault.requests_per_second,
                path=fault.path,
                timeout_s=fault.timeout,
                expected_status=fault.expected_status,
            )
            for caller in lab_load.callers
            if fault.source in {None, caller.source}
        )
        # The limit leaves room for every request to time out, so that a slow service never lowers the rate.
        in_flight = 2 * len(callers) * math.ceil(fault.requests_per_second * (fault.timeout + 1))
        config = replace(lab_load, callers=callers, clients=(), dns_per_second=0.0, max_pending=in_flight)
        self._task = asyncio.create_task(LoadGenerator(config, request_log).run())
        if fault.duration is not None:
            asyncio.get_running_loop().call_later(fault.duration, self.stop)

    def stop(self) -> None:
        """Send no more requests. Requests in flight continue."""
        if not self._task.cancelling():  # A second cancellation would abort them.
            self._task.cancel()

    async def wait(self) -> None:
        """Return when the load has stopped and all of its requests are recorded."""
        await asyncio.wait({self._task})
        if not self._task.cancelled():
            self._task.result()
