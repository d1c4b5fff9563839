# SPDX-License-Identifier: Apache-2.0
"""Real etcd for tests: one or three members on tmpfs, that can be killed, stopped, compacted and restored.

async with EtcdCluster() as etcd:
    store = patient_store(etcd.endpoints)
"""

import asyncio
import json
import os
import shutil
import signal
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from prometheus_client import CollectorRegistry

from gtm.store.etcd.channel import EtcdClientConfig
from gtm.store.etcd.store import EtcdStore
from tests.support.ports import free_port

START_DEADLINE_S = 90.0
_READY = b"serving client traffic"  # ... securely, ... insecurely
_DIE_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL") if shutil.which("setpriv") else ()


def patient_store(endpoints, **options):
    """A test's own client. The product's timeout of 5 s would fail the test whenever the machine stalls."""
    return EtcdStore(
        EtcdClientConfig(endpoints, request_timeout_s=START_DEADLINE_S, **options), CollectorRegistry()
    )


def scratch_dir(name: str) -> Path:
    """Create a temporary directory, on tmpfs if that is available."""
    shm = Path("/dev/shm")
    parent = shm if os.access(shm, os.W_OK) else None
    return Path(tempfile.mkdtemp(prefix=f"gtm-{name}-", dir=parent))


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdTls:
    """PEM files of the server, and of a client (for etcdctl)."""

    ca: Path
    server_certificate: Path
    server_key: Path
    client_certificate: Path
    client_key: Path

    @classmethod
    def of(cls, server: Path, client: Path) -> Self:
        """Use the files of two identity directories."""
        return cls(
            ca=server / "bundle.pem",
            server_certificate=server / "svid.pem",
            server_key=server / "key.pem",
            client_certificate=client / "svid.pem",
            client_key=client / "key.pem",
        )


@dataclass(slots=True)
class EtcdMember:
    """One etcd process and its files."""

    name: str
    client_port: int
    peer_port: int
    arguments: Sequence[str] = ()
    process: asyncio.subprocess.Process | None = None
    log: list[str] = field(default_factory=list)
    _drain: asyncio.Task[None] | None = None
    _ready: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def endpoint(self) -> str:
        """host:port for clients."""
        return f"127.0.0.1:{self.client_port}"

    async def launch(self) -> None:
        """Start the process; returns before it serves."""
        self._ready.clear()
        self.process = await asyncio.create_subprocess_exec(
            *_DIE_WITH_PARENT,
            "etcd",
            *self.arguments,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            env={"PATH": os.environ["PATH"]},
        )
        self._drain = asyncio.create_task(self._read_log(self.process))

    async def ready(self) -> None:
        """Wait until the member serves clients. Raises RuntimeError if it exits instead."""
        assert self.process
        ended = asyncio.create_task(self.process.wait())
        ready = asyncio.create_task(self._ready.wait())
        async with asyncio.timeout(START_DEADLINE_S):
            await asyncio.wait({ended, ready}, return_when=asyncio.FIRST_COMPLETED)
        ready.cancel()
        if not self._ready.is_set():
            raise RuntimeError(f"etcd {self.name} ended: {' | '.join(self.log[-40:])}")
        ended.cancel()
        await asyncio.gather(ended, ready, return_exceptions=True)

    async def start(self) -> None:
        """Start (again) and wait until it serves."""
        await self.launch()
        await self.ready()

    async def kill(self) -> None:
        """kill -9."""
        if self.process and self.process.returncode is None:
            self.process.kill()
            await self.process.wait()
        if self._drain:
            await self._drain

    def stop(self) -> None:
        """Send SIGSTOP. The member keeps its connections open but does not respond."""
        assert self.process
        self.process.send_signal(signal.SIGSTOP)
        # On a busy machine, its threads can still respond for a moment after the signal is sent.
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self) -> None:
        """SIGCONT."""
        assert self.process
        self.process.send_signal(signal.SIGCONT)

    async def _read_log(self, process: asyncio.subprocess.Process) -> None:
        assert process.stderr
        while line := await process.stderr.readline():
            self.log.append(line.decode("utf-8", "replace").strip())
            del self.log[:-200]
            if _READY in line:
                self._ready.set()


class EtcdCluster:
    """A cluster of fresh members; an async context manager that leaves nothing behind."""

    def __init__(self, members: int = 1, tls: EtcdTls | None = None, arguments: Sequence[str] = ()) -> None:
        self._member_count = members
        self._tls = tls
        self._extra_arguments = tuple(arguments)
        self._dir = Path()
        self.members: list[EtcdMember] = []

    @property
    def endpoints(self) -> tuple[str, ...]:
        """host:port of every member."""
        return tuple(member.endpoint for member in self.members)

    async def __aenter__(self) -> Self:
        self._dir = scratch_dir("etcd")
        for attempt in range(3):
            self._create_members()
            for member in self.members:
                await member.launch()
            try:
                await asyncio.gather(*(member.ready() for member in self.members))
            except RuntimeError, TimeoutError:  # a port was taken meanwhile
                await self._kill_and_remove_data()
                if attempt == 2:
                    shutil.rmtree(self._dir, ignore_errors=True)
                    raise
            else:
                return self
        raise AssertionError

    async def __aexit__(self, *_: object) -> None:
        await self._kill_and_remove_data()
        shutil.rmtree(self._dir, ignore_errors=True)

    async def leader(self) -> EtcdMember:
        """Return the current leader."""
        async with asyncio.timeout(START_DEADLINE_S):
            while True:
                for member in self.members:
                    if member.process is None or member.process.returncode is not None:
                        continue
                    try:
                        text = await self.ctl("endpoint", "status", "-w", "json", member=member)
                    except RuntimeError:
                        continue
                    status = json.loads(text)[0]["Status"]
                    if status["leader"] == status["header"]["member_id"]:
                        return member

    async def ctl(self, *arguments: str, member: EtcdMember | None = None, user: str = "") -> str:
        """Run etcdctl and return its output. Raises RuntimeError with its error message."""
        command = [
            "etcdctl",
            f"--endpoints={(member or self.members[0]).endpoint}",
            "--dial-timeout=2s",
            "--command-timeout=3s",
        ]
        if self._tls:
            command += [f"--cacert={self._tls.ca}", f"--cert={self._tls.client_certificate}"]
            command += [f"--key={self._tls.client_key}"]
        if user:
            command += [f"--user={user}"]
        return await self._run(command, arguments)

    async def _offline(self, *arguments: str) -> str:
        """Run a command on data files. From etcd 3.5 on, etcdutl has these commands."""
        return await self._run(["etcdutl" if shutil.which("etcdutl") else "etcdctl"], arguments)

    async def _run(self, command: Sequence[str], arguments: Sequence[str]) -> str:
        process = await asyncio.create_subprocess_exec(
            *command,
            *arguments,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env={"PATH": os.environ["PATH"], "ETCDCTL_API": "3"},
        )
        output, stderr = await process.communicate()
        if process.returncode:
            raise RuntimeError(f"{command[0]} {' '.join(arguments)}: {stderr.decode().strip()}")
        return output.decode()

    async def compact(self, revision: int) -> None:
        """Forget all history before `revision`."""
        await self.ctl("compact", str(revision), "--physical")

    async def save(self) -> Path:
        """Save a snapshot of member 0 to a new file."""
        path = self._dir / f"snapshot-{len(list(self._dir.glob('snapshot-*')))}"
        await self.ctl("snapshot", "save", str(path))
        return path

    async def restore(self, snapshot: Path, *, token: str = "restored", puts: int = 0) -> None:
        """Kill everything and start a one-member cluster on the same port from a snapshot.

        The same `token` as before ("etcd-cluster") keeps etcd's cluster id. `puts` revisions are written
        before anybody can connect at the known port.
        """
        (member,) = self.members
        await member.kill()
        data = self._data(member)
        shutil.rmtree(data)
        await self._offline(
            "snapshot",
            "restore",
            str(snapshot),
            f"--name={member.name}",
            f"--data-dir={data}",
            f"--initial-cluster={self._initial_cluster()}",
            f"--initial-cluster-token={token}",
            f"--initial-advertise-peer-urls={self._peer(member)}",
        )
        if puts:
            port, member.client_port = member.client_port, free_port()
            member.arguments = self._arguments(member)
            await member.start()
            for number in range(puts):
                await self.ctl("put", "elsewhere", str(number))
            await member.kill()
            member.client_port = port
            member.arguments = self._arguments(member)
        await member.start()

    async def wipe(self, *, token: str = "etcd-cluster") -> None:
        """Kill everything, remove all data, start empty on the same ports."""
        for member in self.members:
            await member.kill()
            shutil.rmtree(self._data(member))
            member.arguments = [*self._arguments(member), f"--initial-cluster-token={token}"]
        for member in self.members:
            await member.launch()
        await asyncio.gather(*(member.ready() for member in self.members))

    async def _kill_and_remove_data(self) -> None:
        for member in self.members:
            await member.kill()
        for member in self.members:
            shutil.rmtree(self._data(member), ignore_errors=True)

    def _create_members(self) -> None:
        ports = {free_port() for _ in range(self._member_count * 4)}
        unused_ports = iter(sorted(ports, key=hash))
        self.members = [
            EtcdMember(f"m{i}", next(unused_ports), next(unused_ports)) for i in range(self._member_count)
        ]
        for member in self.members:
            member.arguments = self._arguments(member)

    def _data(self, member: EtcdMember) -> Path:
        return self._dir / member.name

    def _peer(self, member: EtcdMember) -> str:
        return f"http://127.0.0.1:{member.peer_port}"

    def _initial_cluster(self) -> str:
        return ",".join(f"{member.name}={self._peer(member)}" for member in self.members)

    def _arguments(self, member: EtcdMember) -> list[str]:
        scheme = "https" if self._tls else "http"
        arguments = [
            f"--name={member.name}",
            f"--data-dir={self._data(member)}",
            f"--listen-client-urls={scheme}://{member.endpoint}",
            f"--advertise-client-urls={scheme}://{member.endpoint}",
            f"--listen-peer-urls={self._peer(member)}",
            f"--initial-advertise-peer-urls={self._peer(member)}",
            f"--initial-cluster={self._initial_cluster()}",
            "--heartbeat-interval=50",
            "--election-timeout=500",
            "--logger=zap",
            "--log-outputs=stderr",
            *self._extra_arguments,
        ]
        if self._tls:
            arguments += [
                "--client-cert-auth",
                f"--trusted-ca-file={self._tls.ca}",
                f"--cert-file={self._tls.server_certificate}",
                f"--key-file={self._tls.server_key}",
            ]
        return arguments
