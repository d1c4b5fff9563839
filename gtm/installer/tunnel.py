# SPDX-License-Identifier: Apache-2.0
"""Forwards a loopback port to a pod, through the cluster's API server."""

import asyncio
import re
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from gtm.installer.cluster import ClusterClient, CommandFailed, start_process

_START_TIMEOUT_S = 60.0
_LISTENING = re.compile(r"Forwarding from (127\.0\.0\.1:\d+)")


@asynccontextmanager
async def port_forward(cluster: ClusterClient, target_resource: str, port: int) -> AsyncIterator[str]:
    """Yield a local `host:port` that reaches `target_resource`, such as `pod/NAME`. Raises CommandFailed."""
    description = f"cluster {cluster.name}: kubectl port-forward {target_resource}"
    command = cluster.kubectl_command(
        "port-forward", "--address=127.0.0.1", "--pod-running-timeout=10s", target_resource, f":{port}"
    )
    try:
        process = await start_process(
            command, stdin=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.STDOUT
        )
    except FileNotFoundError:
        raise CommandFailed(description, "no kubectl on the PATH") from None
    assert process.stdout is not None
    try:
        address = await _read_address(process.stdout, description)
        discarding = asyncio.create_task(_discard(process.stdout))
        try:
            yield address
        finally:
            discarding.cancel()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        with suppress(TimeoutError):  # A credential plugin may outlive kubectl and keep its output open.
            async with asyncio.timeout(5):
                await process.wait()


async def _read_address(output: asyncio.StreamReader, command_description: str) -> str:
    last_lines = deque[str](maxlen=3)
    try:
        async with asyncio.timeout(_START_TIMEOUT_S):
            async for line in output:
                last_lines.append(line.decode(errors="replace").strip())
                if listening := _LISTENING.match(last_lines[-1]):
                    return listening[1]
    except TimeoutError:
        last_lines.append(f"no tunnel after {_START_TIMEOUT_S:g} s")
    raise CommandFailed(command_description, "; ".join(last_lines) or "it exited without a message")


async def _discard(output: asyncio.StreamReader) -> None:
    """Keep reading, because kubectl prints a line for each connection and blocks on a full pipe."""
    while await output.read(4096):
        pass
