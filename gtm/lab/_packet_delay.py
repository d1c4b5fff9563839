# SPDX-License-Identifier: Apache-2.0
"""The process that delays and drops the packets of a long link: `python -m gtm.lab._packet_delay DEVICE`.

It reads packets from a TAP device, and later sends them to loopback again through a raw socket. Each line
on standard input sets the one-way delay in seconds and the loss rate, and is confirmed on standard output.
The process exits when its input ends, and the kernel then removes the device.
"""

import fcntl
import os
import random
import select
import socket
import struct
import subprocess
import sys
import time
from collections import deque
from contextlib import suppress

TUN_DEVICE = "/dev/net/tun"
DELIVERED_PRIORITY = 0x6774_0000
"""Tags the packets that have crossed a link, so that no link captures them again."""
_TUNSETIFF, _IFF_TAP, _IFF_NO_PI = 0x400454CA, 0x2, 0x1000
_ETHERNET_HEADER_BYTES = 14
_IPV4 = b"\x08\x00"
_QUEUE_PACKETS = 20_000
"""Larger than several full TCP windows, so that a busy machine adds delay but no loss."""
_BATCH_PACKETS = 256
_TICK_S = 0.0005
"""Under load the process wakes once per tick instead of once per packet, which saves most of its CPU time."""


class _DelayLine:
    """Holds packets in their order of arrival."""

    def __init__(self, device: int, sender: socket.socket) -> None:
        self.delay_s = self.loss = 0.0
        self._device, self._sender = device, sender
        self._packets: deque[tuple[float, bytes]] = deque()
        self._random = random.SystemRandom()

    def receive(self) -> None:
        due_at = time.monotonic() + self.delay_s
        with suppress(BlockingIOError):
            for _ in range(_BATCH_PACKETS):
                frame = os.read(self._device, 1 << 17)
                if frame[12:14] == _IPV4 and not (self.loss and self._random.random() < self.loss):
                    self._packets.append((due_at, frame[_ETHERNET_HEADER_BYTES:]))

    def deliver(self) -> None:
        now = time.monotonic()
        while self._packets and self._packets[0][0] <= now:
            _, packet = self._packets.popleft()
            with suppress(PermissionError):  # The host's firewall dropped it.
                self._sender.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))

    def seconds_to_next_delivery(self) -> float | None:
        return max(0.0, self._packets[0][0] - time.monotonic()) if self._packets else None


def _create_device(name: str) -> int:
    """The device has no offloads, so the kernel splits large TCP segments and fills in their checksums."""
    device = os.open(TUN_DEVICE, os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TAP | _IFF_NO_PI))
    subprocess.run(["ip", "link", "set", name, "txqueuelen", str(_QUEUE_PACKETS), "up"], check=True)
    return device


def main() -> None:
    device = _create_device(sys.argv[1])
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as sender:
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, DELIVERED_PRIORITY)
        line = _DelayLine(device, sender)
        while True:
            readable, _, _ = select.select([device, sys.stdin], [], [], line.seconds_to_next_delivery())
            if sys.stdin in readable:
                if not (settings := sys.stdin.readline().split()):
                    return
                line.delay_s, line.loss = map(float, settings)
                os.write(sys.stdout.fileno(), b"ok\n")
            line.deliver()
            line.receive()
            time.sleep(_TICK_S)


if __name__ == "__main__":
    main()
