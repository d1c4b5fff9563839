# SPDX-License-Identifier: Apache-2.0
"""A link that delays and drops IP packets, for kernels without netem. Use it inside `own_network`.

Packets to REMOTE_ADDRESS enter a TUN device and come back with their addresses swapped. A server that listens
on all addresses is therefore reachable at REMOTE_ADDRESS, and both directions cross the link.
"""

import asyncio
import fcntl
import os
import random
import struct
import subprocess

REMOTE_ADDRESS = "192.0.2.2"
TUN_DEVICE = "/dev/net/tun"
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x1, 0x1000


class LossyLink:
    """`delay_s` and `loss` apply to each direction, and may change at any time."""

    def __init__(self):
        self.delay_s, self.loss, self.dropped = 0.0, 0.0, 0
        self._random = random.Random(1)

    def __enter__(self):
        self._device = os.open(TUN_DEVICE, os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self._device, _TUNSETIFF, struct.pack("16sH22x", b"lossy", _IFF_TUN | _IFF_NO_PI))
        for command in (f"address add 192.0.2.1 peer {REMOTE_ADDRESS} dev lossy", "link set lossy up"):
            subprocess.run(["ip", *command.split()], check=True)
        asyncio.get_running_loop().add_reader(self._device, self._receive)
        return self

    def __exit__(self, *_):
        asyncio.get_running_loop().remove_reader(self._device)
        os.close(self._device)
        self._device = None

    def _receive(self):
        packet = os.read(self._device, 1 << 16)
        if packet[0] >> 4 != 4:
            return
        if self._random.random() < self.loss:
            self.dropped += 1
            return
        swapped = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]  # The checksums stay valid.
        asyncio.get_running_loop().call_later(self.delay_s, self._deliver, swapped)

    def _deliver(self, packet):
        if self._device is not None:
            os.write(self._device, packet)
