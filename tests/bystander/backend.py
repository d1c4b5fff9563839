# SPDX-License-Identifier: Apache-2.0
"""The backend process: HTTP, gRPC and a TCP echo. Its arguments are those three ports, and its hosts."""

import asyncio
import sys
from contextlib import suppress

import grpc
from aiohttp import web

TICK_S = 0.4
"""The time between two requests of a probe, and between two messages of a stream."""
_CHUNK = bytes(64 << 10)
_DOWNLOAD_CHUNKS = 3200  # 200 MiB


class Backend:
    def __init__(self) -> None:
        self._never = asyncio.Event()
        self._downloads = 0
        self._download_bytes = 0

    async def serve(self, http_port: int, grpc_port: int, tcp_port: int, hosts: list[str]) -> None:
        rpc = grpc.aio.server()
        methods = {
            "Echo": grpc.unary_unary_rpc_method_handler(self._grpc_echo),
            "Hang": grpc.unary_unary_rpc_method_handler(self._grpc_hang),
            "Ticks": grpc.unary_stream_rpc_method_handler(self._grpc_ticks),
            "Download": grpc.unary_stream_rpc_method_handler(self._grpc_download),
        }
        rpc.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test", methods)])
        for host in hosts:
            rpc.add_insecure_port(f"{host}:{grpc_port}")
        await rpc.start()
        app = web.Application()
        app.router.add_post("/echo", self._echo)
        app.router.add_get("/events", self._events)
        app.router.add_get("/websocket", self._websocket)
        app.router.add_get("/hang", self._hang)
        app.router.add_get("/download", self._download)
        app.router.add_get("/downloads", self._download_progress)
        runner = web.AppRunner(app, access_log=None, handler_cancellation=True)
        await runner.setup()
        async with await asyncio.start_server(self._tcp_echo, hosts, tcp_port):
            for host in hosts:
                await web.TCPSite(runner, host, http_port, backlog=4096).start()
            await self._never.wait()

    async def _ticks(self):
        number = 0
        while True:
            await asyncio.sleep(TICK_S)
            yield b"%d" % number
            number += 1

    async def _chunks(self):
        self._downloads += 1
        for _ in range(_DOWNLOAD_CHUNKS):
            self._download_bytes += len(_CHUNK)
            yield _CHUNK

    async def _echo(self, request):
        return web.Response(body=await request.read())

    async def _events(self, request):
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)
        with suppress(ConnectionError):
            async for tick in self._ticks():
                await response.write(b"data: %s\n\n" % tick)
        return response

    async def _websocket(self, request):
        websocket = web.WebSocketResponse()
        await websocket.prepare(request)
        async for message in websocket:
            await websocket.send_bytes(message.data)
        return websocket

    async def _hang(self, _request):
        await self._never.wait()

    async def _download(self, request):
        response = web.StreamResponse()
        await response.prepare(request)
        with suppress(ConnectionError):
            async for chunk in self._chunks():
                await response.write(chunk)
        return response

    async def _download_progress(self, _request):
        return web.json_response({"started": self._downloads, "bytes": self._download_bytes})

    async def _grpc_echo(self, request, _context):
        return request

    async def _grpc_hang(self, _request, _context):
        await self._never.wait()

    async def _grpc_ticks(self, _request, _context):
        async for tick in self._ticks():
            yield tick

    async def _grpc_download(self, _request, _context):
        async for chunk in self._chunks():
            yield chunk

    async def _tcp_echo(self, reader, writer):
        with suppress(ConnectionError):
            while data := await reader.read(4096):
                writer.write(data)
                await writer.drain()
        writer.close()


if __name__ == "__main__":
    asyncio.run(Backend().serve(*map(int, sys.argv[1:4]), sys.argv[4:]))
