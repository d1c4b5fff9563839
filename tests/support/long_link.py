# SPDX-License-Identifier: Apache-2.0
"""A network and a lab for measurements on a long link."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import ClassVar

import yaml

from gtm.lab.lab import Lab
from gtm.lab.long_link import check_round_trip
from tests.support.network import own_network


@contextmanager
def network_with(congestion_control: str = "cubic") -> Iterator[None]:
    """Enter a new network whose TCP uses this algorithm, and learns nothing from earlier connections.

    With "", each socket chooses its algorithm, and the default is Reno. A namespace may have only one of the
    host's allowed algorithms as its default, so any other is set on the route, which overrides a socket's.

    Enter it before the process starts any thread; see `own_network`.
    """
    check_round_trip(0.1)
    with own_network():
        Path("/proc/sys/net/ipv4/tcp_congestion_control").write_text("reno")
        route = "route replace local 127.0.0.0/8 dev lo table local src 127.0.0.1"
        algorithm = ["congctl", congestion_control] if congestion_control else []
        subprocess.run(["ip", *route.split(), *algorithm], check=True)
        # Servers reply to 127.0.0.1, which has a more specific route.
        subprocess.run(["ip", "route", "del", "local", "127.0.0.1", "table", "local"], check=True)
        Path("/proc/sys/net/ipv4/tcp_no_metrics_save").write_text("1")
        yield


def limit_bandwidth(megabits_per_s: float) -> None:
    """Give this network's long link a bottleneck with a queue of 100 ms, which both directions share."""
    (device,) = (name for _, name in socket.if_nameindex() if name.startswith("gtmlink"))
    command = f"tc qdisc add dev {device} root tbf rate {megabits_per_s:g}mbit burst 128k latency 100ms"
    subprocess.run(command.split(), check=True)


class DefaultSettingsLab(Lab):
    """A lab whose gtm processes use the default checks, leases and etcd request timeout."""

    witness_settings: ClassVar[dict] = {}

    def write_files(self) -> None:
        super().write_files()
        agents = [f"agent-{cluster.name}" for cluster in self.topology.clusters]
        for name in (*agents, *(node.name for node in self.topology.nodes)):
            with edited_yaml(self.paths.config(name)) as (settings,):
                settings["witness"] = self.witness_settings
                del settings["etcd"]["request_timeout"]


@contextmanager
def edited_yaml(file: Path) -> Iterator[list]:
    """Yield the documents of a YAML file, and write them back afterwards."""
    documents = list(yaml.safe_load_all(file.read_text()))
    yield documents
    file.write_text(yaml.safe_dump_all(documents))
