# SPDX-License-Identifier: Apache-2.0
"""Starts, controls and stops the processes of a lab topology."""

import asyncio
import os
import secrets
import shutil
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Self

import aiohttp
import msgspec

from gtm.api.client import ApiClient, ApiUnreachable
from gtm.api.dashboard.proxy import serve_dashboard
from gtm.api.schemas.fleet import Status
from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.identity.mtls.ssl_context import client_ssl_context
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.lab.binaries import agent_environment, check_binaries, envoy_path
from gtm.lab.context import LabContext, UnexpectedExitRecord, process_start_time, record_exit
from gtm.lab.control import ControlServer
from gtm.lab.faults.injector import FaultServer
from gtm.lab.faults.network_partition import NetworkPartitioner
from gtm.lab.kept_logs import copy_logs
from gtm.lab.long_link import LongLink, check_round_trip
from gtm.lab.process import LabError, ProcessExit, ProcessSpec, ProcessTable, log_tail
from gtm.lab.readiness import is_cluster_serving, unsteady_reasons
from gtm.lab.reaper import LabCleanupProcess, data_dir, start_reaper
from gtm.lab.recovery import describe_members, override_flags
from gtm.lab.setup.config_files import (
    FreePorts,
    LabPaths,
    etcd_command,
    replace_services,
    write_gateway_bootstrap,
    write_lab,
)
from gtm.lab.setup.manifests import CHECKOUT, WEB
from gtm.lab.setup.sidecars import PAYMENTS_HOST
from gtm.lab.topology import (
    BackendLayout,
    ClusterLayout,
    GatewayLayout,
    Topology,
    make_topology,
    with_sidecars,
)
from gtm.model.errors import ConfigError, GtmError
from gtm.store.etcd.channel import EtcdChannel
from gtm.store.etcd.rbac import bootstrap_etcd

StartupMessageCallback = Callable[[str], None]
READY_TIMEOUT_S = 120.0
_RETRY_S = 0.25
_EXPLAIN_TIMEOUT_S = 5.0


class LabStartError(LabError):
    """The lab did not start. The message names the cause and the directory with the logs."""


class Lab:
    """A lab in `paths`. Use it as an async context manager, which stops and removes everything on exit.

    With `declare_service_capacity`, its services declare a capacity.
    With `add_sidecar_workloads`, it also runs three sidecars.
    With a `site_count` of 2, `has_tie_breaker` adds a third etcd member and a witness.
    """

    gateway_memory_bytes = 2 << 30
    """The limit for each gateway's overload manager. It equals the Helm chart's default."""
    ready_timeout_s = READY_TIMEOUT_S
    """How long each stage of the start may take."""
    round_trip_s = 0.0
    """The round trip between any two sites. Set it before the start. It needs root."""
    _process_table_type = ProcessTable

    def __init__(
        self,
        directory: Path,
        on_progress: StartupMessageCallback,
        *,
        declare_service_capacity: bool = False,
        add_sidecar_workloads: bool = False,
        site_count: int = 3,
        has_tie_breaker: bool = False,
    ) -> None:
        directory = directory.absolute()  # The processes run in other directories.
        self._with_capacity = declare_service_capacity
        self._token = secrets.token_hex(8)
        self.paths = LabPaths(root=directory, data_dir=data_dir(self._token))
        ports = FreePorts()
        self.topology: Topology = make_topology(ports, site_count=site_count, has_tie_breaker=has_tie_breaker)
        if add_sidecar_workloads:
            self.topology = with_sidecars(self.topology, ports)
        self.processes = self._process_table_type(
            self._token, pid_dir=directory / "pids", on_unexpected_exit=self._report_exit
        )
        self.explanation: list[dict[str, str]] = []
        """The lines of `gtm explain shop/web` at the last successful call of `explain`."""
        self.links = NetworkPartitioner(self.topology, self._token)
        self.long_link = LongLink(self.links.crossing_matches(), on_failure=self._report_link_exit)
        """Runs if the lab has a round trip. Tests use it to add loss and blackouts."""
        self.dashboard_link = ""
        """Logs a browser in. This process serves it, so it survives the loss of any site."""
        self._dashboard = AsyncExitStack()
        self._on_progress = on_progress
        self._reaper: LabCleanupProcess | None = None
        self._faults = FaultServer(self)
        self._control = ControlServer(self.processes, self.paths.data_dir / "control.sock")

    async def __aenter__(self) -> Self:
        check_round_trip(self.round_trip_s)
        check_binaries()
        _create_lab_dir(self.paths.root)
        self._reaper = start_reaper(self._token, self.paths.root)
        try:
            self.paths.data_dir.mkdir(mode=0o700)
            await self._start()
        except (LabError, OSError) as error:
            try:
                await self.explain()
                logs = await self.keep_logs()
            finally:
                await self._shut_down()
            raise LabStartError(f"{error}\nThe lab's logs are kept in {logs}") from error
        except BaseException:
            await self._shut_down()
            raise
        return self

    async def __aexit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            for process_exit in self.processes.unexpected_exits:
                error.add_note(str(process_exit))
        await self._shut_down()

    def client(self) -> ApiClient:
        """Return an API client with the operator's identity."""
        return ApiClient([manager.api_address for manager in self.topology.managers], self.paths.operator)

    async def explain(self) -> None:
        """Update `explanation`. It keeps its last value if no manager responds."""
        with suppress(GtmError, OSError):
            async with asyncio.timeout(_EXPLAIN_TIMEOUT_S), self.client() as api:
                self.explanation = await api.get(f"services/{WEB}/explain")

    async def keep_logs(self) -> Path:
        """Copy the logs, the request records and `explanation` to a new directory, and return it."""
        logs = [spec.log for spec in self.processes.specs.values()]
        directory = await asyncio.to_thread(copy_logs, [*logs, self.paths.request_log])
        if self.explanation:
            (directory / "explain.json").write_bytes(msgspec.json.encode(self.explanation))
        return directory

    def _report_exit(self, process_exit: ProcessExit) -> None:
        self._on_progress(process_exit.summary)
        record = UnexpectedExitRecord(
            name=process_exit.name,
            returncode=process_exit.returncode,
            summary=process_exit.summary,
            log=str(process_exit.log),
        )
        with suppress(FileNotFoundError):  # `gtm lab down` removes a starting lab from outside.
            record_exit(self.paths.root, record)

    def _report_link_exit(self, returncode: int) -> None:
        log = self.paths.log("long-link")
        process_exit = ProcessExit(name="long-link", returncode=returncode, log=log, last_lines=log_tail(log))
        self.processes.unexpected_exits.append(process_exit)
        self._report_exit(process_exit)

    def write_files(self) -> None:
        """Write the identities, settings and manifests, before any process starts."""
        write_lab(self.paths, self.topology, declare_service_capacity=self._with_capacity)

    async def _start(self) -> None:
        if self.round_trip_s:
            self.topology = replace(self.topology, round_trip_s=self.round_trip_s)
            await self.long_link.start(self.round_trip_s, self.paths.log("long-link"))
        self._on_progress("writing identities, settings and manifests")
        await asyncio.to_thread(self.write_files)
        member_count = len(self.topology.etcd_members)
        self._on_progress(f"starting etcd ({member_count} members, mutual TLS, one role per agent)")
        await asyncio.gather(*(self.start_etcd(member.name) for member in self.topology.etcd_members))
        for cluster in self.topology.clusters:  # Backends load while etcd elects a leader.
            for backend in cluster.backends:
                await self.start_backend(cluster, backend)
        await self._wait_until_ready("etcd", lambda: enable_etcd_auth(self.paths, self.topology))
        self._on_progress(f"starting {self.topology.describe_processes()}")
        for node in self.topology.nodes:
            await self.start_manager(node.name)
        await self._apply_documents()
        for cluster in self.topology.clusters:
            await self.start_agent(cluster)
            for gateway in cluster.gateways:
                await self.start_gateway(cluster, gateway)
            await self._start_sidecars(cluster)
        self._on_progress("waiting until every cluster serves every service")
        await self._wait_until_ready("the plan", self._all_served)
        if self.topology.clusters[0].sidecars:
            await self._wait_until_ready("the sidecars", self._sidecars_serve)
            for caller in self.topology.clusters[0].sidecars:
                self._on_progress(
                    f"call as {caller.workload}: curl -x {caller.proxy} http://{PAYMENTS_HOST}/"
                )
        await self.start_load()
        await self._faults.start(self.paths.fault_socket)
        await self._control.start()
        await self._wait_until_ready("the dashboard", self._start_dashboard)
        self._write_context()

    async def _start_dashboard(self) -> bool:
        client = await self._dashboard.enter_async_context(self.client())
        self.dashboard_link = await self._dashboard.enter_async_context(serve_dashboard(client))
        return True

    async def _shut_down(self) -> None:
        """Stop all processes and remove the directories. The reaper does so if this process dies first."""
        await self._dashboard.aclose()
        await self._control.close()
        await self._faults.close()
        members = self.names(role="etcd")
        await self.processes.stop(*(name for name in self.processes.specs if name not in members))
        await self.processes.kill(*members)  # A leader would spend seconds on looking for a successor.
        await self.long_link.stop()
        if self._reaper is not None:
            await asyncio.to_thread(self._reaper.end)
            self._reaper = None
        for directory in (self.paths.root, self.paths.data_dir):
            await asyncio.to_thread(shutil.rmtree, directory, True)

    # One process each.

    async def start_etcd(self, name: str) -> None:
        """Start an etcd member, with its existing data if it has run before."""
        member = {candidate.name: candidate for candidate in self.topology.etcd_members}[name]
        command = etcd_command(self.paths, self.topology, member)
        flags = partial(override_flags, self.paths.data_dir / name)
        await self._launch(name, member.site, "etcd", command, extra_arguments=flags)

    async def start_manager(self, name: str) -> None:
        """Start a manager, DNS node or witness."""
        node = {candidate.name: candidate for candidate in self.topology.nodes}[name]
        subcommand = ["dns", "node"] if node.dns_address else ["serve"]
        command = [
            sys.executable,
            "-m",
            "gtm.cli.app",
            *subcommand,
            "--config",
            str(self.paths.config(name)),
        ]
        await self._launch(name, node.site, node.role, command)

    async def start_agent(self, cluster: ClusterLayout) -> None:
        name = f"agent-{cluster.name}"
        command = [sys.executable, "-m", "gtm_agent.app", "--config", str(self.paths.config(name))]
        await self._launch(name, cluster.name, "agent", command, agent_environment())

    async def start_gateway(self, cluster: ClusterLayout, gateway: GatewayLayout) -> None:
        """Start an Envoy; its configuration comes from the cluster's agent."""
        bootstrap = write_gateway_bootstrap(self.paths, cluster, gateway, self.gateway_memory_bytes)
        await self._launch_envoy(gateway.name, cluster.name, "gateway", bootstrap)

    async def _start_sidecars(self, cluster: ClusterLayout) -> None:
        for sidecar in cluster.sidecars:
            bootstrap = self.paths.identity(sidecar.name) / "bootstrap.json"
            await self._launch_envoy(sidecar.name, cluster.name, "sidecar", bootstrap)
            if sidecar.inbound_port:
                port = sidecar.application_port
                app = BackendLayout(name=sidecar.workload, zone="a", addresses=("127.0.0.1",), port=port)
                await self.start_backend(cluster, app, process_role="workload")

    async def _launch_envoy(self, name: str, site: str, role: str, bootstrap: Path) -> None:
        command = [
            envoy_path(),
            *("--config-path", str(bootstrap)),
            *("--concurrency", "1"),
            "--enable-core-dump",  # a process that changes its group cannot dump core otherwise
            *("--log-level", "warning"),
            "--disable-hot-restart",
            # A gradual drain this short would cut clients off before Envoy asked them to close.
            *("--drain-time-s", "1", "--drain-strategy", "immediate"),
        ]
        await self._launch(name, site, role, command)

    async def start_backend(
        self, cluster: ClusterLayout, backend: BackendLayout, process_role: str = "backend"
    ) -> None:
        endpoints = [f"{address}:{backend.port}" for address in backend.addresses]
        command = [sys.executable, "-m", "gtm.lab.backend", "--cluster", cluster.name, "--zone", backend.zone]
        command += ["--control", str(self.paths.backend_control(backend.name))]
        await self._launch(backend.name, cluster.name, process_role, [*command, *endpoints])

    async def start_load(self) -> None:
        """Start the load process; it writes to the request log."""
        self.paths.request_log.touch()
        command = [sys.executable, "-m", "gtm.lab.load", str(self.paths.load_config)]
        await self._launch("load", "outside", "load", command)

    async def _launch(
        self,
        process_name: str,
        site: str,
        role: str,
        command: Sequence[str],
        environment: Mapping[str, str] | None = None,
        extra_arguments: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        log = self.paths.log(process_name)
        group = self.links.unix_group_id(site)
        await self.processes.start(
            ProcessSpec(
                name=process_name,
                site=site,
                role=role,
                command=command,
                log=log,
                unix_group_id=group,
                environment=environment or {},
                extra_arguments=extra_arguments,
            )
        )

    # Whole groups.

    def names(self, *, site: str = "", role: str = "") -> list[str]:
        """Processes that run now, by site and role."""
        return [
            name
            for name, spec in self.processes.specs.items()
            if (not site or spec.site == site)
            and (not role or spec.role == role)
            and self.processes.pid(name) is not None
        ]

    async def kill_site(self, site: str) -> list[str]:
        """SIGKILL every process at a site, including DNS workers, and return their names."""
        names = self.names(site=site)
        await self.processes.kill(*names, with_descendants=True)
        return names

    async def replace_backends(self, cluster: ClusterLayout, *, use_replacement_backends: bool) -> None:
        """Start the other set of backends and update the agent's services. The caller stops the old set."""
        backends = cluster.replacement_backends if use_replacement_backends else cluster.backends
        for backend in backends:
            await self.start_backend(cluster, backend)
        await asyncio.to_thread(
            replace_services, self.paths, cluster, use_replacement_backends=use_replacement_backends
        )

    def pause_callers(self, site: str, *, paused: bool) -> None:
        """Pause or resume a cluster's callers, to simulate that they fail with the cluster."""
        marker_file = self.paths.caller_pause_marker(site)
        if paused:
            marker_file.touch()
        else:
            marker_file.unlink(missing_ok=True)

    async def gateway_serves(self, gateway: GatewayLayout) -> bool:
        """Return whether the gateway's egress listener is ready."""
        url = f"http://{gateway.address}:{gateway.egress_port}/.gtm/ready"
        try:
            async with aiohttp.ClientSession() as session, session.get(url) as response:
                return response.status == 200
        except aiohttp.ClientError:
            return False

    async def backend_listens(self, name: str) -> bool:
        """Return whether a backend accepts connections. It opens its last address last."""
        backend = self.topology.backend(name)
        try:
            _, writer = await asyncio.open_connection(backend.addresses[-1], backend.port)
        except OSError:
            return False
        writer.close()
        return True

    async def etcd_leader(self) -> str:
        """Return the name of the etcd leader. Raise LabError if there is none."""
        context = client_ssl_context(IdentityFiles(self.paths.identity("root")))
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context)) as session:
            for member in self.topology.etcd_members:
                if self.processes.pid(member.name) is None:
                    continue
                url = f"https://{member.address}:{member.client_port}/metrics"
                try:
                    async with session.get(url, timeout=aiohttp.ClientTimeout(total=2)) as response:
                        if "\netcd_server_is_leader 1" in await response.text():
                            return member.name
                except aiohttp.ClientError, TimeoutError:
                    continue
        raise LabError("etcd has no leader")

    # Readiness.

    async def _apply_documents(self) -> None:
        async def apply() -> bool:
            async with self.client() as api:
                body = {"text": self.paths.documents.read_text(), "reason": "the lab's documents"}
                await api.post("documents", body)
                return True

        await self._wait_until_ready("a manager", apply)

    async def _all_served(self) -> bool:
        async with self.client() as api:
            status_json = await api.get("status")
            plan = await api.get("plan")
        status = msgspec.convert(status_json, type=Status)
        problems = []
        for service, service_plan in plan["services"].items():
            if service in {WEB, CHECKOUT}:
                problems += [
                    f"{cluster.name} has no gateway for {service}"
                    for cluster in self.topology.clusters
                    if not is_cluster_serving(service_plan["clusters"].get(cluster.name))
                ]
        problems += unsteady_reasons(status)
        if problems:
            raise LabError("; ".join(problems[:3]))
        return bool(plan["services"]) and status.settled

    async def _sidecars_serve(self) -> bool:
        proxy = f"http://{self.topology.clusters[0].sidecars[0].proxy}"
        async with (
            aiohttp.ClientSession() as session,
            session.get(f"http://{PAYMENTS_HOST}/", proxy=proxy) as response,
        ):
            return response.status == 200

    async def _wait_until_ready(self, waiting_for: str, is_ready: Callable[[], Awaitable[bool]]) -> None:
        """Poll until `is_ready` is true. Raise LabError if a process exits or `ready_timeout_s` passes."""
        reason = ""
        try:
            async with asyncio.timeout(self.ready_timeout_s):
                while True:
                    try:
                        if await is_ready():
                            return
                    except (ApiUnreachable, GtmError, OSError) as error:
                        reason = str(error)
                    if self.processes.unexpected_exits:
                        raise LabError("\n".join(map(str, self.processes.unexpected_exits)))
                    await asyncio.sleep(_RETRY_S)
        except TimeoutError as error:
            raise LabError(
                f"{waiting_for} didn't become ready in {self.ready_timeout_s:.0f} s: {reason}"
            ) from error

    def _write_context(self) -> None:
        context = LabContext(
            managers=tuple(manager.api_address for manager in self.topology.managers),
            dns=tuple(node.dns_address for node in self.topology.dns_nodes),
            identity=str(self.paths.operator),
            owner_pid=os.getpid(),
            owner_started=process_start_time(os.getpid()),
            faults=str(self.paths.fault_socket),
            dashboard=self.dashboard_link,
            control=str(self._control.socket_path),
            etcd=describe_members(self.topology, self.paths.data_dir),
        )
        (self.paths.root / "context.json").write_bytes(msgspec.json.encode(context))


async def enable_etcd_auth(paths: LabPaths, topology: Topology) -> bool:
    """Turn on authentication with one user and role for each kind of process, like `gtm bootstrap etcd`.

    Returns True when done, and is safe to repeat. Raises StoreUnavailable while etcd doesn't answer.
    """
    credentials = grpc_channel_credentials(IdentityFiles(paths.identity("root")))
    connection = EtcdChannel(topology.etcd_endpoints[0], credentials)
    try:
        await bootstrap_etcd(
            connection.channel,
            clusters=[cluster.name for cluster in topology.clusters],
            dns_nodes=[node.name for node in (*topology.dns_nodes, *topology.witnesses)],
        )
    finally:
        await connection.channel.close()
    return True


def _create_lab_dir(directory: Path) -> None:
    """Create the lab's directory. Raise ConfigError if that fails or it is not empty."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        is_in_use = any(directory.iterdir())
    except OSError as error:
        raise ConfigError([f"{directory}: {error.strerror}; choose another directory with --dir"]) from error
    if is_in_use:
        fix = "stop the lab in it with `gtm lab down`, or choose another directory with --dir"
        raise ConfigError([f"{directory}: isn't empty; {fix}"])
