# SPDX-License-Identifier: Apache-2.0
"""Runs hooks on the agent's machine through `gtm-hook`, which systemd or, in a lab, the agent starts."""

import asyncio
import os
import re
import socket
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec

from gtm.model.hook import DEFAULT_TIMEOUT_S, HookInventory, HookOrder, HookResult, InstalledHook
from gtm.model.ids import ServiceKey
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import until_tick_s
from gtm_agent.hooks.runner import Claim, execution_id, not_started, unknown

_SOCKETS = Path("/run/gtm-hooks")
_SCAN_INTERVAL_S = 1.0
_DESCRIBE_INTERVAL_S = 60.0
_GREETING_TIMEOUT_S = 20.0
_FAILURES = (OSError, ValueError, msgspec.MsgspecError)


@dataclass(frozen=True, slots=True)
class _Connection:
    hook: InstalledHook
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def request(self, message: object) -> HookResult | None:
        self.writer.write(msgspec.json.encode(message) + b"\n")
        line = await _read_line(self.reader)
        return None if line == b"null\n" else msgspec.json.decode(line, type=HookResult)

    def close(self) -> None:
        self.writer.close()


class _LocalRunner(ABC):
    @abstractmethod
    async def _installed(self) -> list[InstalledHook]: ...

    @abstractmethod
    async def _open(self, key: ServiceKey) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]: ...

    @abstractmethod
    def _advice(self, key: ServiceKey) -> str: ...

    async def watch_inventory(self, report: Callable[[HookInventory], None]) -> None:
        while True:
            report(HookInventory(hooks=tuple(await self._installed())))
            await asyncio.sleep(until_tick_s(_SCAN_INTERVAL_S))

    async def run(self, order: HookOrder, claim: Claim) -> HookResult:
        key = ServiceKey(order.namespace, order.name)
        try:
            with closing(await self._connect(key)) as connection:
                if problem := connection.hook.problem_as(order.role):
                    return not_started(problem)
                earlier = await connection.request({"execution": execution_id(order), "create": True})
                may_start = await claim(connection.hook.timeout_s)
                if earlier is None:
                    if not may_start:
                        return not_started()
                    with suppress(*_FAILURES):
                        if result := await connection.request(order.environment()):
                            return result
        except FileNotFoundError:
            return not_started(f"hook {key} is not installed")
        except _FAILURES as error:
            return not_started(f"hook {key} cannot run: {self._explain(key, error)}")
        return await self.recover(order)

    async def recover(self, order: HookOrder) -> HookResult:
        key = ServiceKey(order.namespace, order.name)

        async def read() -> HookResult | None:
            with closing(await self._connect(key)) as connection:
                return await connection.request({"execution": execution_id(order), "create": False})

        try:
            return await Backoff().call(read, retry_on=_FAILURES, max_attempts=5) or not_started()
        except _FAILURES as error:
            return unknown(f"the hook may still be running: {self._explain(key, error)}")

    async def _connect(self, key: ServiceKey) -> _Connection:
        """Retry, because systemd drops a connection that arrives while the idle wrapper exits."""
        async with asyncio.timeout(_GREETING_TIMEOUT_S):
            return await Backoff().call(partial(self._greet, key), retry_on=ConnectionError, max_attempts=3)

    async def _greet(self, key: ServiceKey) -> _Connection:
        reader, writer = await self._open(key)
        try:
            greeting = msgspec.json.decode(await _read_line(reader), type=dict[str, object])
            return _Connection(msgspec.convert(greeting | key._asdict(), InstalledHook), reader, writer)
        except (*_FAILURES, asyncio.CancelledError):
            writer.close()
            raise

    def _explain(self, key: ServiceKey, error: Exception) -> str:
        cause = getattr(error, "strerror", "") or str(error) or "timed out"
        return f"gtm-hook does not respond ({cause}); {self._advice(key)}"


class SystemdRunner(_LocalRunner):
    """Connects to `gtm-hook@NAMESPACE.NAME.socket`, so the agent needs no permission to manage units."""

    def __init__(self) -> None:
        self._described: dict[ServiceKey, tuple[tuple[float, float], InstalledHook]] = {}

    async def _installed(self) -> list[InstalledHook]:
        described = {}
        for key, created_s in _sockets().items():
            version = (created_s, time.monotonic() // _DESCRIBE_INTERVAL_S)
            known = self._described.get(key)
            described[key] = known if known and known[0] == version else (version, await self._describe(key))
        self._described = described
        return [hook for _, hook in described.values()]

    async def _describe(self, key: ServiceKey) -> InstalledHook:
        try:
            with closing(await self._connect(key)) as connection:
                return connection.hook
        except _FAILURES as error:
            return InstalledHook(namespace=key.namespace, name=key.name, problem=self._explain(key, error))

    async def _open(self, key: ServiceKey) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_unix_connection(f"{_SOCKETS}/{key.namespace}.{key.name}.sock")

    def _advice(self, key: ServiceKey) -> str:
        return f"see `journalctl -u gtm-hook@{key.namespace}.{key.name}`"


class ProcessRunner(_LocalRunner):
    """Runs the scripts `NAMESPACE/NAME` in `directory`. Their comments declare the role and the deadline."""

    def __init__(self, directory: Path, state_dir: Path) -> None:
        self._directory = directory
        self._state_dir = state_dir
        self._children: list[int] = []

    async def _installed(self) -> list[InstalledHook]:
        self._reap_children()
        hooks = []
        for path in sorted(self._directory.glob("*/[!.]*")):
            with suppress(OSError):
                hooks.append(self._describe(ServiceKey(path.parent.name, path.name)))
        return hooks

    def _reap_children(self) -> None:
        for pid in list(self._children):
            with suppress(ChildProcessError):
                if not os.waitpid(pid, os.WNOHANG)[0]:
                    continue
            self._children.remove(pid)

    def _describe(self, key: ServiceKey) -> InstalledHook:
        path = self._directory / str(key)
        with path.open(encoding="utf-8", errors="replace") as script:
            declared = dict(re.findall(r"(?m)^# gtm-hook-(\w+): *(\S+)", script.read(4096)))
        timeout = declared.get("timeout", str(DEFAULT_TIMEOUT_S))
        timeout_s = float(timeout) if re.fullmatch(r"\d+(\.\d+)?", timeout) else 0.0
        problem = "" if os.access(path, os.X_OK) else "its file is not executable"
        return InstalledHook(
            namespace=key.namespace,
            name=key.name,
            role=declared.get("role", ""),
            timeout_s=timeout_s,
            problem=problem if timeout_s else "gtm-hook-timeout is not a positive number of seconds",
        )

    async def _open(self, key: ServiceKey) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_unix_connection(sock=self._spawn(key))

    def _spawn(self, key: ServiceKey) -> socket.socket:
        hook = self._describe(key)
        options = [f"--role={hook.role}", f"--timeout={hook.timeout_s}", str(self._directory / str(key))]
        ours, theirs = socket.socketpair()
        with theirs:  # asyncio would kill its own subprocess when the agent stops
            pid = os.posix_spawn(
                sys.executable,
                [sys.executable, "-m", "gtm_agent.hooks.wrapper", *options],
                os.environ | {"STATE_DIRECTORY": str(self._state_dir / str(key))},
                file_actions=[
                    (os.POSIX_SPAWN_DUP2, theirs.fileno(), 0),
                    (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
                    (os.POSIX_SPAWN_DUP2, 1, 2),
                ],
                setpgroup=0,
            )
        self._children.append(pid)
        return ours

    def _advice(self, key: ServiceKey) -> str:
        return f"check the gtm-hook-role and gtm-hook-timeout comments of {key}"


def _sockets() -> dict[ServiceKey, float]:
    """Return the time at which each hook's socket was created."""
    found = {}
    for path in sorted(_SOCKETS.glob("*.*.sock")):
        with suppress(FileNotFoundError):
            found[ServiceKey(*path.stem.split(".", 1))] = path.stat().st_ctime
    return found


async def _read_line(reader: asyncio.StreamReader) -> bytes:
    if line := await reader.readline():
        return line
    raise ConnectionResetError("it exited")
