# SPDX-License-Identifier: Apache-2.0
"""The socket through which commands stop and start the processes of a running lab."""

import asyncio
from contextlib import closing, suppress
from pathlib import Path
from typing import Literal

import msgspec

from gtm.lab.process import LabError, ProcessTable
from gtm.model.errors import GtmError


class ControlRequest(msgspec.Struct, frozen=True):
    """An action on the processes of one site. An empty `role` selects all of them."""

    action: Literal["start", "kill"]
    site: str
    role: str = ""


class _Response(msgspec.Struct, frozen=True):
    names: tuple[str, ...] = ()
    error: str = ""


class ControlServer:
    """Carries out one request at a time, and finishes it even if the client has gone."""

    def __init__(self, processes: ProcessTable, socket_path: Path) -> None:
        self.socket_path = socket_path
        self._processes = processes
        self._lock = asyncio.Lock()
        self._server: asyncio.Server | None = None

    async def start(self) -> None:
        self._server = await asyncio.start_unix_server(self._serve, self.socket_path)

    async def close(self) -> None:
        if self._server is not None:
            self._server.close()
            async with self._lock:
                self._server = None

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            try:
                request = msgspec.json.decode(await reader.readline(), type=ControlRequest)
                async with self._lock:
                    response = _Response(await self._carry_out(request))
            except (GtmError, msgspec.DecodeError) as error:
                response = _Response(error=str(error))
            writer.write(msgspec.json.encode(response))
            await writer.drain()

    async def _carry_out(self, request: ControlRequest) -> tuple[str, ...]:
        processes = self._processes
        names = tuple(
            name
            for name, spec in processes.specs.items()
            if spec.site == request.site
            and request.role in ("", spec.role)
            and (processes.pid(name) is None) == (request.action == "start")
        )
        match request.action:
            case "start":
                for name in names:
                    await processes.restart(name)
            case "kill":
                await processes.kill(*names, with_descendants=True)
        return names


async def send_request(socket_path: str, request: ControlRequest) -> tuple[str, ...]:
    """Return the names of the processes that the request changed. Raises LabError."""
    try:
        reader, writer = await asyncio.open_unix_connection(socket_path)
        with closing(writer):
            writer.write(msgspec.json.encode(request) + b"\n")
            response = msgspec.json.decode(await reader.read(), type=_Response)
    except (OSError, msgspec.DecodeError) as error:
        raise LabError(f"the lab does not respond: {error}") from error
    if response.error:
        raise LabError(response.error)
    return response.names
