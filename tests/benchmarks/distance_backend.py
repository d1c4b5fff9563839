# SPDX-License-Identifier: Apache-2.0
"""The backend process of `distance`. `GET /N` returns N bytes, and `POST /S` responds after S seconds."""

import asyncio

import grpc
from aiohttp import web

GRPC_METHOD = "/bench/Echo"


async def _send(request: web.Request) -> web.Response:
    return web.Response(body=bytes(int(request.match_info["size"])))


async def _receive(request: web.Request) -> web.Response:
    await request.read()
    await asyncio.sleep(float(request.match_info["seconds"]))
    return web.Response()


async def _echo(message: bytes, _context: object) -> bytes:
    return message


async def _serve(address: str, http_port: int, grpc_port: int) -> None:
    server = grpc.aio.server()
    methods = {"Echo": grpc.unary_unary_rpc_method_handler(_echo)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("bench", methods),))
    server.add_insecure_port(f"{address}:{grpc_port}")
    await server.start()
    app = web.Application()
    app.add_routes([web.get("/{size}", _send), web.post("/{seconds}", _receive)])
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, address, http_port, backlog=1024).start()
    await server.wait_for_termination()


def serve(address: str, http_port: str, grpc_port: str) -> None:
    asyncio.run(_serve(address, int(http_port), int(grpc_port)))
