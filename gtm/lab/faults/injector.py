# SPDX-License-Identifier: Apache-2.0
"""Injects lab faults: killed or frozen processes, cut links, wrong clocks or trust bundles, and overload.

The client and server talk over a private Unix socket. A fault lasts as long as the connection that requested
it, so a crashed drill leaves nothing broken.
"""

import asyncio
import signal
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Protocol

import aiohttp
import msgspec
import structlog

from gtm.drill.report.measurements import GatewayCounts
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.lab.envoy_admin import count_requests
from gtm.lab.faults.clock_skew import (
    clock_environment,
    clock_skew_unsupported_reason,
    remove_faketime_leftovers,
)
from gtm.lab.faults.drill_traffic import LabTraffic
from gtm.lab.faults.network_partition import NetworkPartitioner
from gtm.lab.faults.overload import BackendControl
from gtm.lab.faults.trust_bundles import replace_trust_bundle, stale_trust_bundle
from gtm.lab.process import LabError, ProcessSpec, ProcessTable
from gtm.lab.setup.config_files import LabPaths
from gtm.lab.topology import Topology
from gtm.model.document.drill_plan import (
    BackendFault,
    ClockFault,
    CutFault,
    DrainFault,
    DrillFault,
    DrillPlanSpec,
    LoadFault,
    ProcessFault,
    TrustFault,
    WithdrawFault,
    agent_fault_name,
)
from gtm.model.errors import GtmError, GuardRefused
from gtm.model.ids import GatewayName, Sentence
from gtm.runtime.waiting import cancel_and_wait

_log = structlog.get_logger()
_RESPONSE_TIMEOUT_S = 30.0
_READY_TIMEOUT_S = 20.0
"""How long to wait for a restarted process. Must be less than `_RESPONSE_TIMEOUT_S`."""
Undo = Callable[[], Awaitable[None]]


class FaultableLab(Protocol):
    """The parts of the lab that fault injection uses."""

    paths: LabPaths
    topology: Topology
    processes: ProcessTable
    links: NetworkPartitioner

    def names(self, *, site: str = "", role: str = "") -> list[str]:
        """Processes that run now, by site and role."""
        ...

    async def etcd_leader(self) -> str: ...


class LabFaultRequest(msgspec.Struct, forbid_unknown_fields=True):
    """A request to inject a fault, or for gateway counters if `fault` is None. `only_check` is a dry run."""

    fault: dict[str, object] | None = None
    only_check: bool = False


class LabFaultResponse(msgspec.Struct):
    done: Sentence = ""
    """A description of the injected fault."""
    error: str = ""
    left: Sentence = ""
    """The faults that could not be undone, sent when the connection closes."""
    counts: dict[GatewayName, GatewayCounts] = {}
    """The request counts of each gateway, by its name."""


class FaultServer:
    """Serves fault requests on a Unix socket in the lab's directory."""

    def __init__(self, lab: FaultableLab) -> None:
        self._lab = lab
        self._backends = BackendControl(lab.paths, lab.processes, lab.topology)
        self._server: asyncio.Server | None = None
        self._connection_tasks: set[asyncio.Task[None]] = set()
        self._is_closing = False

    async def start(self, socket_path: Path) -> None:
        """Listen at `socket_path`, which must be in a private directory."""
        self._server = await asyncio.start_unix_server(self._accept, socket_path)

    async def close(self) -> None:
        """Close all connections without undoing their faults, because the lab is stopping."""
        self._is_closing = True
        if self._server is not None:
            self._server.close()
        await cancel_and_wait(*self._connection_tasks)

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._connection_tasks.add(task)
        undo_steps: list[Undo] = []
        try:
            while line := await reader.readline():
                response = await self._handle_request(line, undo_steps)
                writer.write(msgspec.json.encode(response) + b"\n")
                await writer.drain()
        except asyncio.CancelledError, ConnectionError:
            pass
        finally:
            self._connection_tasks.discard(task)
            errors = [] if self._is_closing else await _undo(undo_steps)
            if errors:
                writer.write(msgspec.json.encode(LabFaultResponse(left="; ".join(errors))) + b"\n")
            writer.close()

    async def _handle_request(self, request_line: bytes, undo_steps: list[Undo]) -> LabFaultResponse:
        try:
            request = msgspec.json.decode(request_line, type=LabFaultRequest)
            if request.fault is None:
                return LabFaultResponse(counts=await self._gateway_counts())
            spec = {"title": "t", "method": [{"name": "f", "provider": request.fault}]}
            fault = DrillPlanSpec.model_validate(spec).method[0].provider
            if isinstance(fault, ProcessFault):
                return LabFaultResponse(
                    done=await self._kill_or_freeze(fault, undo_steps, dry_run=request.only_check)
                )
            if isinstance(fault, CutFault):
                return LabFaultResponse(
                    done=await self._cut_links(fault, undo_steps, dry_run=request.only_check)
                )
            if isinstance(fault, ClockFault):
                return LabFaultResponse(
                    done=await self._skew_clocks(fault, undo_steps, dry_run=request.only_check)
                )
            if isinstance(fault, TrustFault):
                return LabFaultResponse(
                    done=await self._replace_trust_bundle(fault, undo_steps, dry_run=request.only_check)
                )
            if isinstance(fault, BackendFault):
                return LabFaultResponse(
                    done=await self._degrade_backends(fault, undo_steps, dry_run=request.only_check)
                )
            if isinstance(fault, LoadFault):
                return LabFaultResponse(done=self._describe_load(fault))
            return LabFaultResponse(error=f"{fault.fault}: the lab cannot inject this fault")
        except (GtmError, ValueError, OSError, aiohttp.ClientError, TimeoutError) as error:
            return LabFaultResponse(error=str(error) or type(error).__name__)

    async def _kill_or_freeze(self, fault: ProcessFault, undo_steps: list[Undo], *, dry_run: bool) -> str:
        if fault.service:
            raise LabError("a lab's backends serve all services: leave `service` out")
        names = self._selected_processes(fault)
        if fault.count == "leader":
            names = [name for name in names if name == await self._lab.etcd_leader()]
        if dry_run:
            return ""
        processes = self._lab.processes

        async def restart() -> None:
            for name in names:
                if processes.pid(name) is None:
                    await processes.restart(name)

        async def thaw() -> None:
            for name in names:
                processes.signal(name, signal.SIGCONT, with_descendants=True)

        if fault.fault == "kill":
            undo_steps.append(restart)
            await processes.kill(*names, with_descendants=True)
            return f"killed {', '.join(names)}"
        undo_steps.append(thaw)
        for name in names:
            processes.signal(name, signal.SIGSTOP, with_descendants=True)
        return f"froze {', '.join(names)}"

    async def _degrade_backends(self, fault: BackendFault, undo_steps: list[Undo], *, dry_run: bool) -> str:
        names = self._lab.names(site=fault.cluster or "", role="backend")
        if not names:
            raise LabError(f"no backend runs{f' in {fault.cluster}' if fault.cluster else ''}")
        if dry_run:
            return ""
        for name in names:
            undo_steps.append(partial(self._backends.remove, name, fault))
            await self._backends.add(name, fault)
        effects = [
            (fault.service_time, f"{fault.service_time:g} s per request"),
            (fault.concurrency, f"{fault.concurrency} at a time"),
            (fault.error_rate, f"HTTP {fault.status} for {100 * fault.error_rate:g} %"),
        ]
        described = ", ".join(text for value, text in effects if value)
        version = f" ({fault.subset} only)" if fault.subset else ""
        requests = " ".join(filter(None, (fault.service, fault.path))) or "every path"
        return f"backends {', '.join(names)}{version} serve {requests}: {described}"

    def _describe_load(self, fault: LoadFault) -> str:
        """The drill sends the load itself, so the lab only validates the source."""
        sources = [site.name for site in self._lab.topology.clusters if fault.source in {None, site.name}]
        if not sources:
            raise LabError(f"this lab has no site named {fault.source}")
        return (
            f"sending {fault.requests_per_second:g} requests/s to {fault.service} {fault.path} from "
            f"{'each of ' if len(sources) > 1 else ''}{', '.join(sources)}"
            f"{f' for {fault.duration:g} s' if fault.duration else ''}"
        )

    def _selected_processes(self, fault: ProcessFault | ClockFault) -> list[str]:
        """Return the processes that the fault selects. Raise LabError if there are none."""
        names = self._lab.names(site=fault.cluster or "", role=fault.process)
        if not names:
            raise LabError(f"no {fault.process} runs{f' in {fault.cluster}' if fault.cluster else ''}")
        return names[:1] if fault.count == "one" else names

    async def _skew_clocks(self, fault: ClockFault, undo_steps: list[Undo], *, dry_run: bool) -> str:
        if unsupported_reason := clock_skew_unsupported_reason():
            raise LabError(unsupported_reason)
        names = self._selected_processes(fault)
        processes = self._lab.processes
        if dry_run:
            return ""
        original_specs = [processes.specs[name] for name in names]
        skewed_specs = [
            replace(spec, environment={**spec.environment, **clock_environment(fault.ahead)})
            for spec in original_specs
        ]

        async def start(specs: Sequence[ProcessSpec]) -> None:
            await processes.kill(*names, with_descendants=True)
            remove_faketime_leftovers()
            for spec in specs:
                await processes.start(spec)

        undo_steps.append(partial(start, original_specs))
        await start(skewed_specs)
        await asyncio.gather(*map(self._wait_until_ready, names))
        return f"the clock of {', '.join(names)} is {fault.ahead:.0f} s ahead"

    async def _wait_until_ready(self, process_name: str) -> None:
        """Wait up to `_READY_TIMEOUT_S` for an agent, manager or DNS node to become ready."""
        topology = self._lab.topology
        health_addresses = {
            node.name: node.health_address for node in (*topology.managers, *topology.dns_nodes)
        }
        health_addresses |= {f"agent-{site.name}": site.agent_api_address for site in topology.clusters}
        deadline = time.monotonic() + _READY_TIMEOUT_S
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=1)) as session:
            while time.monotonic() < deadline:
                with suppress(aiohttp.ClientError, TimeoutError):
                    async with session.get(f"http://{health_addresses[process_name]}/readyz") as response:
                        if response.status == 200:
                            return
                await asyncio.sleep(0.1)

    async def _replace_trust_bundle(self, fault: TrustFault, undo_steps: list[Undo], *, dry_run: bool) -> str:
        sites = {site.name: site for site in self._lab.topology.clusters}
        if fault.cluster not in sites:
            raise LabError(f"this lab has no site named {fault.cluster}")
        if dry_run:
            return ""
        paths = self._lab.paths
        domain = sites[fault.cluster].trust_domain
        identity_dir = paths.identity(f"agent-{fault.cluster}") / "cluster"
        identity = IdentityFiles(identity_dir).load()

        async def write_bundle(bundle_pem: bytes) -> None:
            await asyncio.to_thread(replace_trust_bundle, identity_dir, identity, bundle_pem)

        undo_steps.append(partial(write_bundle, identity.bundle_pem))
        await write_bundle(stale_trust_bundle(paths.ca_dir(domain), fault.anchors))
        return f"the agent of {fault.cluster} now has an {fault.anchors} trust bundle"

    async def _cut_links(self, fault: CutFault, undo_steps: list[Undo], *, dry_run: bool) -> str:
        if self._lab.links.unsupported_reason:
            raise LabError(self._lab.links.unsupported_reason)
        sites = [site.name for site in self._lab.topology.clusters]
        peers = [fault.peer] if fault.peer else [name for name in sites if name != fault.cluster]
        unknown = {fault.cluster, *peers} - set(sites)
        if unknown:
            raise LabError(f"this lab has no site named {', '.join(sorted(unknown))}")
        if dry_run:
            return ""
        undo_steps.append(await self._lab.links.cut(fault.cluster, peers))
        return f"cut {fault.cluster} off from {', '.join(peers)}"

    async def _gateway_counts(self) -> dict[str, GatewayCounts]:
        """Return the counters of each gateway that responds."""
        all_gateways = (gateway for site in self._lab.topology.clusters for gateway in site.gateways)
        gateways = [gateway for gateway in all_gateways if self._lab.processes.pid(gateway.name) is not None]
        results = await asyncio.gather(
            *(count_requests(f"{gateway.address}:{gateway.admin_port}") for gateway in gateways),
            return_exceptions=True,
        )
        pairs = zip(gateways, results, strict=True)
        return {gateway.name: counts for gateway, counts in pairs if isinstance(counts, GatewayCounts)}


async def _undo(undo_steps: Sequence[Undo]) -> list[str]:
    """Undo the steps in reverse order, continuing after failures. Return the errors."""
    errors = []
    for step in reversed(undo_steps):
        try:
            await step()
        except (GtmError, OSError, aiohttp.ClientError) as error:
            errors.append(str(error))
            _log.error("fault_not_undone", reason=str(error))
    return errors


class LabFaults:
    """The client of `FaultServer`. Implements gtm.drill.probes.RunnerFaultInjector.

    `traffic` sends the requests of load faults.
    """

    lab = True

    def __init__(self, socket_path: Path, traffic: LabTraffic | None = None) -> None:
        self._socket_path = socket_path
        self._traffic = traffic
        self._connection: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._pending_response_count = 0

    async def check(self, faults: Sequence[DrillFault]) -> None:
        """Raise GuardRefused, listing each fault that cannot be injected."""
        lab_faults = [
            fault
            for fault in faults
            if not isinstance(fault, DrainFault | WithdrawFault)
            and agent_fault_name(fault, in_lab=True) is None
        ]
        rejections = []
        for fault in lab_faults:
            response = await self._send_request(
                LabFaultRequest(fault=fault.model_dump(mode="json", by_alias=True), only_check=True)
            )
            if response.error:
                rejections.append(f"{fault.fault}: {response.error}")
        if rejections:
            raise GuardRefused("\n".join(rejections))

    async def inject(self, fault: DrillFault) -> str:
        """Inject and describe the fault. Raise LabError on failure."""
        response = await self._send_request(
            LabFaultRequest(fault=fault.model_dump(mode="json", by_alias=True))
        )
        if response.error:
            raise LabError(f"{fault.fault}: {response.error}")
        if isinstance(fault, LoadFault):
            if self._traffic is None:
                raise LabError("load: this drill has no load generator")
            self._traffic.start_extra_load(fault)
        return response.done

    async def lift(self) -> None:
        """Half-close the connection. The lab undoes all faults and then closes its end."""
        if self._traffic is not None:
            self._traffic.stop_extra_load()
        if self._connection is None:
            return
        reader, writer = self._connection
        if not writer.is_closing():
            writer.write_eof()
        async with asyncio.timeout(_RESPONSE_TIMEOUT_S):
            lines = (await reader.read()).splitlines()
        writer.close()
        self._connection = None
        self._pending_response_count = 0
        # Responses to abandoned requests may come first.
        for response in (msgspec.json.decode(line, type=LabFaultResponse) for line in lines):
            if response.left:
                raise LabError(f"not everything was undone: {response.left}")

    async def gateway_counts(self) -> Mapping[str, GatewayCounts]:
        return (await self._send_request(LabFaultRequest())).counts

    async def _send_request(self, request: LabFaultRequest) -> LabFaultResponse:
        if self._connection is None:
            self._connection = await asyncio.open_unix_connection(self._socket_path)
        reader, writer = self._connection
        writer.write(msgspec.json.encode(request) + b"\n")
        self._pending_response_count += 1
        await writer.drain()
        line = b""
        while self._pending_response_count:  # skip responses to abandoned requests
            async with asyncio.timeout(_RESPONSE_TIMEOUT_S):
                line = await reader.readline()
            if not line:
                raise LabError("the lab closed the connection")
            self._pending_response_count -= 1
        return msgspec.json.decode(line, type=LabFaultResponse)
