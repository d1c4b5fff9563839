# SPDX-License-Identifier: Apache-2.0
"""Lets `gtm takeover` and `gtm rejoin` control the lab's etcd members."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from gtm.lab.context import LabContext, LabMember
from gtm.lab.control import ControlRequest, send_request
from gtm.lab.topology import Topology
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.takeover.host import RecoverySite
from gtm.takeover.local_member import DirectMember, LocalMember, read_overrides

_STATE_DIR = "recovery"
"""It is inside the member's data directory, so that deleting that directory imitates a lost disk."""


@dataclass(frozen=True, kw_only=True)
class _LabMemberHost(LocalMember):
    control_socket: str

    async def stop(self) -> None:
        # A graceful stop spends seconds on clients that wait for a quorum. The write-ahead log has all data.
        await send_request(self.control_socket, ControlRequest("kill", self.site, "etcd"))

    async def start(self) -> None:
        await send_request(self.control_socket, ControlRequest("start", self.site, "etcd"))


def override_flags(data_dir: Path) -> list[str]:
    """Return the flags that a takeover or rejoin has set. etcd uses the last value of a repeated flag."""
    overrides = read_overrides(data_dir / _STATE_DIR).items()
    return [f"--{name.removeprefix('ETCD_').lower().replace('_', '-')}={value}" for name, value in overrides]


def describe_members(topology: Topology, data_dir: Path) -> tuple[LabMember, ...]:
    return tuple(
        LabMember(
            site=member.site,
            endpoint=f"{member.address}:{member.client_port}",
            peer_url=f"https://{member.address}:{member.peer_port}",
            data_dir=str(data_dir / member.name),
        )
        for member in topology.etcd_members
    )


@contextmanager
def open_site(lab_dir: Path, context: LabContext, site: str) -> Iterator[RecoverySite]:
    """Yield a site of the running lab. Raises ConfigError if there is no such site."""
    identity = lab_dir / "identities" / "root"
    tls = TlsFiles(identity / "bundle.pem", identity / "svid.pem", identity / "key.pem")

    def client(member: LabMember) -> EtcdClientConfig:
        return EtcdClientConfig((member.endpoint,), tls=tls)

    member = context.member_at(site)
    host = _LabMemberHost(
        site=site,
        name=site,
        client=client(member),
        peer_url=member.peer_url,
        listen_client_urls=(f"https://{member.endpoint}",),
        data_dir=Path(member.data_dir),
        state_dir=Path(member.data_dir) / _STATE_DIR,
        control_socket=context.control,
    )
    others = [
        DirectMember(site=other.site, client=client(other)) for other in context.etcd if other != member
    ]
    host.data_dir.mkdir(mode=0o700, exist_ok=True)
    with host.locked():
        yield RecoverySite(host=host, others=others, snapshot_dir=lab_dir / "snapshots")
