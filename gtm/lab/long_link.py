# SPDX-License-Identifier: Apache-2.0
"""Gives chosen loopback connections the round trip, packet size and loss of a link between regions.

nftables diverts their packets to the device of gtm.lab._packet_delay, so this needs neither netem nor a
change to the loopback device. The rules and the device belong to two processes, and end with them.
TCP uses the machine's congestion control.
"""

import asyncio
import os
import secrets
import shutil
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from gtm.lab._nftables import FLOW, FLOW_TYPE, REVERSE_FLOW, kill, load_owned_tables
from gtm.lab._packet_delay import DELIVERED_PRIORITY, TUN_DEVICE
from gtm.lab.faults.network_partition import partition_unsupported_reason
from gtm.lab.process import LabError, log_tail
from gtm.model.errors import ConfigError
from gtm.runtime.waiting import cancel_and_wait

_MAX_ROUND_TRIP_S = 1.0
_MSS_BYTES = 1460
"""The segment size of an MTU of 1,500. Loopback's own would make TCP's first window 650 kB."""


def long_link_unsupported_reason() -> str:
    """Return the reason why this machine cannot delay packets, or an empty string."""
    if reason := partition_unsupported_reason():
        return reason
    if shutil.which("ip") is None:
        return "iproute2 isn't installed (Debian: apt-get install iproute2)"
    if not os.access(TUN_DEVICE, os.R_OK | os.W_OK):
        return f"{TUN_DEVICE} is missing (Docker: add --device {TUN_DEVICE})"
    return ""


def check_round_trip(round_trip_s: float) -> None:
    """Raise ConfigError if a lab on this machine cannot have this round trip."""
    if not 0 <= round_trip_s <= _MAX_ROUND_TRIP_S:
        raise ConfigError([f"--round-trip: must be at most {_MAX_ROUND_TRIP_S:g}s"])
    if round_trip_s and (reason := long_link_unsupported_reason()):
        raise ConfigError([f"--round-trip: {reason}"])


class LongLink:
    """Sends some TCP and UDP flows over a long link.

    A flow crosses the link if its client's packets match one of the nftables expressions in `matches`.
    If one of the link's processes dies, packets pass without delay again, and `on_failure` receives that
    process's exit status.
    """

    def __init__(self, matches: Sequence[str], *, on_failure: Callable[[int], None]) -> None:
        self._matches, self._on_failure = matches, on_failure
        self._round_trip_s = self._loss = 0.0
        self._name = f"gtmlink{secrets.token_hex(4)}"
        self._lock = asyncio.Lock()
        self._processes: list[asyncio.subprocess.Process] = []
        self._watcher: asyncio.Task[None] | None = None

    @property
    def pids(self) -> list[int]:
        """The PIDs of the delay process and of `nft`, while they run."""
        return [process.pid for process in self._processes if process.returncode is None]

    async def start(self, round_trip_s: float, log: Path) -> None:
        """Start to delay packets. Raise LabError. The caller calls `stop` even if this fails."""
        self._round_trip_s = round_trip_s
        log.parent.mkdir(exist_ok=True)
        with log.open("ab") as errors:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "gtm.lab._packet_delay", self._name),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=errors,
                start_new_session=True,
            )
        self._processes.append(process)
        try:
            await self._configure(self._loss)
        except LabError as error:
            raise LabError(f"{error}: {log_tail(log, 1)}") from error
        self._processes.append(await load_owned_tables(self._rules(), self._name))
        self._watcher = asyncio.create_task(self._watch())

    async def stop(self) -> None:
        if self._watcher is not None:
            await cancel_and_wait(self._watcher)
        await self._kill_processes()

    async def set_loss(self, loss: float) -> None:
        """Drop this share of the packets in each direction from now on."""
        self._loss = loss
        await self._configure(loss)

    async def black_out(self, seconds: float) -> None:
        """Drop all packets for some seconds. Unlike a partition, this gives the sender no error."""
        await self._configure(1.0)
        try:
            await asyncio.sleep(seconds)
        finally:
            await self._configure(self._loss)

    async def _configure(self, loss: float) -> None:
        async with self._lock:
            if self._processes and (process := self._processes[0]).returncode is None:
                assert process.stdin is not None
                assert process.stdout is not None
                process.stdin.write(f"{self._round_trip_s / 2} {loss}\n".encode())
                if await process.stdout.readline():
                    return
        raise LabError("the process that delays packets is not running")

    async def _watch(self) -> None:
        exits = [asyncio.create_task(process.wait()) for process in self._processes]
        done, _ = await asyncio.wait(exits, return_when=asyncio.FIRST_COMPLETED)
        await self._kill_processes()
        self._on_failure(done.pop().result())

    async def _kill_processes(self) -> None:
        for process in reversed(self._processes):  # Rules without their device would drop packets.
            await kill(process)

    def _rules(self) -> str:
        """Return the rules on one line.

        Only the output hook knows a packet's sender, and only a device's hook can forward it, so the first
        tags the packet for the second. The tag is the priority, because firewalls act on marks.
        """
        tag = _priority(int(self._name[-8:], 16) | 1 << 31)
        sent = (
            "type filter hook output priority 10",  # After the partitions.
            "ip daddr != 127.0.0.0/8 accept",
            f"meta priority {_priority(DELIVERED_PRIORITY)} accept",
            "meta l4proto != { tcp, udp } accept",
            *(f"{match} goto outbound" for match in self._matches),
            f"{REVERSE_FLOW} @flows goto cross",
            # Another client has reused the port. A closed socket has no group, and still crosses the link.
            f"{FLOW} @flows meta skgid >= 0 delete @flows {{ {FLOW} }} accept",
            f"{FLOW} @flows goto cross",
        )
        return (
            f"table inet {self._name} {{ flags owner; "
            f"set flows {{ {FLOW_TYPE}; size 1000000; flags dynamic,timeout; timeout 1h; }}; "
            f"chain cross {{ tcp flags syn tcp option maxseg size set {_MSS_BYTES}; "
            f"meta priority set {tag}; }}; "
            f"chain outbound {{ update @flows {{ {FLOW} }}; goto cross; }}; "
            f"chain sent {{ {'; '.join(sent)}; }}; }}; "
            f"table netdev {self._name} {{ flags owner; "
            "chain divert { type filter hook ingress device lo priority 0; "
            f"meta priority {tag} fwd to {self._name}; }}; }}"
        )


def _priority(number: int) -> str:
    return f'"{number >> 16:x}:{number & 0xFFFF:x}"'
