# SPDX-License-Identifier: Apache-2.0
"""Runs `kubectl` and `helm` against one cluster. Manifests and values travel on standard input only."""

import asyncio
import json
import signal
import sys
import threading
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from gtm.installer.fleet_file import FleetCluster, FleetFile
from gtm.model.errors import ConfigError, GtmError

Manifest = dict[str, Any]
Progress = Callable[[str], object]
"""Receives one line of text for the operator."""

MANAGED_BY_LABEL = {"app.kubernetes.io/managed-by": "gtm-fleet"}
"""Marks the objects that the installer creates without Helm."""
_MAX_PARALLEL_CLUSTERS = 8
_INSTALL_URLS = {
    "docker": "https://docs.docker.com/engine/install/",
    "kubectl": "https://kubernetes.io/docs/tasks/tools/",
    "helm": "https://helm.sh/docs/intro/install/",
}
_starting_tasks = set[object]()
"""The tasks that are starting a process."""


class InstallError(GtmError):
    """A step of the installer failed. The message names the cluster, the cause and the fix."""


class CommandFailed(InstallError):
    """`kubectl` or `helm` failed, or did not finish in time."""

    def __init__(self, command_description: str, stderr: str) -> None:
        super().__init__(f"{command_description} failed: {stderr}")
        self.stderr = stderr


@dataclass(frozen=True, slots=True)
class ClusterClient:
    """Access to the fleet's namespace in one cluster. Every method raises CommandFailed."""

    spec: FleetCluster
    namespace: str

    @property
    def name(self) -> str:
        return self.spec.name

    def kubectl_command(self, *arguments: str) -> list[str]:
        """Return a command line. A `--namespace` in `arguments` overrides the fleet's."""
        return ["kubectl", *self._connection_flags("--context"), *arguments]

    async def kubectl(self, *arguments: str, stdin: str = "", timeout_s: float = 120) -> str:
        description = f"cluster {self.name}: kubectl {' '.join(arguments[:2])}"
        return await run_program(self.kubectl_command(*arguments), description, stdin, timeout_s)

    async def helm(self, *arguments: str, stdin: str = "", timeout_s: float = 600) -> str:
        command = ["helm", *self._connection_flags("--kube-context"), *arguments]
        description = f"cluster {self.name}: helm {' '.join(arguments[:2])}"
        return await run_program(command, description, stdin, timeout_s)

    async def get(self, kind: str, name: str) -> Manifest | None:
        """Return an object, or None if it does not exist."""
        output = await self.kubectl("get", kind, name, "--ignore-not-found", "--output=json")
        return json.loads(output) if output.strip() else None

    async def list_objects(self, resource_kinds: str, *flags: str) -> list[Manifest]:
        """Return the objects of comma-separated kinds."""
        return list(json.loads(await self.kubectl("get", resource_kinds, *flags, "--output=json"))["items"])

    async def apply(self, *manifests: Manifest) -> None:
        """Create or update objects. Server-side apply keeps their content out of annotations and errors."""
        if manifests:
            content = json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests})
            flags = ("--server-side", "--force-conflicts", "--field-manager=gtm-fleet", "--validate=false")
            await self.kubectl("apply", *flags, "--filename=-", stdin=content)

    def _connection_flags(self, context_flag: str) -> list[str]:
        flags = [f"--namespace={self.namespace}"]
        if self.spec.kubeconfig:
            flags.append(f"--kubeconfig={self.spec.kubeconfig}")
        if self.spec.context:
            flags.append(f"{context_flag}={self.spec.context}")
        return flags


def cluster_clients(fleet: FleetFile, *, without: Collection[str] = ()) -> list[ClusterClient]:
    return [
        ClusterClient(spec, fleet.namespace) for spec in fleet.kubernetes_clusters if spec.name not in without
    ]


async def in_parallel[Result](
    clusters: Iterable[ClusterClient], action: Callable[[ClusterClient], Awaitable[Result]]
) -> dict[str, Result]:
    """Return the action's results by cluster name. All actions end before the first error is raised."""
    slots = asyncio.Semaphore(_MAX_PARALLEL_CLUSTERS)

    async def run(cluster: ClusterClient) -> Result:
        async with slots:
            return await action(cluster)

    tasks = {cluster.name: asyncio.create_task(run(cluster)) for cluster in clusters}
    await asyncio.gather(*tasks.values(), return_exceptions=True)
    return {name: task.result() for name, task in tasks.items()}


def clean_up_on_sigterm() -> None:
    """Make SIGTERM and SIGHUP exit through `asyncio.run`, which cancels all tasks. Other handlers stay."""
    is_main_thread = threading.current_thread() is threading.main_thread()
    for number in (signal.SIGTERM, signal.SIGHUP):
        if is_main_thread and signal.getsignal(number) is signal.SIG_DFL:
            asyncio.get_running_loop().add_signal_handler(number, _exit_on_signal, number)


def _exit_on_signal(number: signal.Signals) -> None:
    # If all tasks are cancelled while asyncio connects a new process's pipes, it waits forever.
    if _starting_tasks:
        asyncio.get_running_loop().call_later(0.01, _exit_on_signal, number)
    else:
        sys.exit(128 + number)


async def start_process(command: Sequence[str], *, stdin: int, stderr: int) -> asyncio.subprocess.Process:
    """Start a program whose output is a pipe. From then on, SIGTERM cancels the caller, which must end it."""
    clean_up_on_sigterm()
    task = asyncio.current_task()
    _starting_tasks.add(task)
    try:
        return await asyncio.create_subprocess_exec(
            *command, stdin=stdin, stdout=asyncio.subprocess.PIPE, stderr=stderr
        )
    finally:
        _starting_tasks.discard(task)


async def run_program(
    command: Sequence[str], command_description: str, stdin: str = "", timeout_s: float = 120
) -> str:
    """Return the output of `kubectl` or `helm`. Raises CommandFailed, or ConfigError if it is missing."""
    pipe = asyncio.subprocess.PIPE
    try:
        process = await start_process(command, stdin=pipe, stderr=pipe)
    except FileNotFoundError:
        raise ConfigError([f"no {command[0]} on the PATH: {_INSTALL_URLS[command[0]]}"]) from None
    try:
        async with asyncio.timeout(timeout_s):
            stdout, stderr = await process.communicate(stdin.encode())
    except TimeoutError:
        raise CommandFailed(command_description, f"no result after {timeout_s:g} s") from None
    finally:
        if process.returncode is None:
            await stop_process(process)
    if process.returncode:
        last_lines = stderr.decode(errors="replace").strip().splitlines()[-10:]
        raise CommandFailed(command_description, "\n".join(last_lines) or f"exit code {process.returncode}")
    return stdout.decode(errors="replace")


async def stop_process(process: asyncio.subprocess.Process) -> None:
    """End a process. SIGTERM comes first, so that Helm can unlock its release."""
    for send_signal in (process.terminate, process.kill):
        with suppress(ProcessLookupError):
            send_signal()
        with suppress(TimeoutError):
            async with asyncio.timeout(10):
                await process.communicate()
            return
