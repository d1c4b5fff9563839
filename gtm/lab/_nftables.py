# SPDX-License-Identifier: Apache-2.0
"""Loads nftables rules that belong to an `nft` process, so that they end when it or the lab exits."""

import asyncio
import os

from gtm.lab.process import LabError

FLOW = "ip saddr . th sport . ip daddr . th dport"
REVERSE_FLOW = "ip daddr . th dport . ip saddr . th sport"
FLOW_TYPE = "type ipv4_addr . inet_service . ipv4_addr . inet_service"
_TIMEOUT_S = 10.0


async def load_owned_tables(rules: str, inet_table: str) -> asyncio.subprocess.Process:
    """Load one line of tables that have `flags owner`, and return their owner. Raise LabError."""
    process = await asyncio.create_subprocess_exec(
        *("nft", "--interactive"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env={**os.environ, "HOME": "/nonexistent"},  # it would write a history
    )
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            await _load_rules(process, inet_table, rules)
    except BaseException:
        await kill(process)
        raise
    return process


async def kill(process: asyncio.subprocess.Process) -> None:
    """Kill a process if it is running, and wait for its exit."""
    if process.returncode is None:
        process.kill()
    await process.wait()


async def _load_rules(nft_process: asyncio.subprocess.Process, nft_table: str, rules: str) -> None:
    """Load the rules, then list the table to confirm it, because `nft` is silent on success."""
    assert nft_process.stdin is not None
    assert nft_process.stdout is not None
    nft_process.stdin.write(f"{rules}\nlist table inet {nft_table}\n".encode())
    await nft_process.stdin.drain()
    while line := (await nft_process.stdout.readline()).decode(errors="replace"):
        if "Error" in line:
            raise LabError(f"nft rejected the lab's rules: {line.strip()}")
        if line.startswith("}"):
            return
    raise LabError("nft exited before it loaded the lab's rules")
