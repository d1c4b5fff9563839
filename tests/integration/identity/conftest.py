# SPDX-License-Identifier: Apache-2.0
"""A real etcd with TLS, client certificates required, and gtm's users and roles in it."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import grpc
import grpc.aio
import pytest
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.identity.mtls.ssl_context import IdentityFiles
from gtm.store.etcd.rbac import bootstrap_etcd
from tests.support.etcd import EtcdCluster, EtcdTls
from tests.support.pki import LabPki, make_pki


@dataclass
class TlsEtcd:
    """Running members and the PKI that they trust."""

    cluster: EtcdCluster
    pki: LabPki

    @property
    def endpoint(self) -> str:
        """The first member's endpoint."""
        return self.cluster.endpoints[0]

    @contextlib.asynccontextmanager
    async def channel(self, files: IdentityFiles | None) -> AsyncIterator[grpc.aio.Channel]:
        """Return a channel that presents this identity, or no certificate for None."""
        if files is None:
            anchors = self.pki.etcd_root().bundle_path.read_bytes()
            credentials = grpc.ssl_channel_credentials(anchors)
        else:
            credentials = grpc_channel_credentials(files)
        async with grpc.aio.secure_channel(self.endpoint, credentials) as channel:
            yield channel

    async def put(self, files: IdentityFiles | None, key: str) -> None:
        """Write a key; raises AioRpcError."""
        async with self.channel(files) as channel:
            request = rpc_pb2.PutRequest(key=key.encode(), value=b"x")
            await rpc_pb2_grpc.KVStub(channel).Put(request, timeout=45)

    async def read(self, files: IdentityFiles | None, key: str) -> bytes | None:
        """The value of a key; raises AioRpcError."""
        async with self.channel(files) as channel:
            request = rpc_pb2.RangeRequest(key=key.encode())
            reply = await rpc_pb2_grpc.KVStub(channel).Range(request, timeout=45)
            return reply.kvs[0].value if reply.kvs else None

    async def bootstrap(self, *clusters: str, dns_nodes: tuple[str, ...] = ("d1",)) -> tuple[str, ...]:
        """Run the bootstrap as root."""
        async with self.channel(self.pki.etcd_root()) as channel:
            return (await bootstrap_etcd(channel, "/gtm/v1/", clusters, dns_nodes=dns_nodes)).change_messages


@pytest.fixture
async def etcd(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[TlsEtcd]:
    """One member, or as many as the test asks for; without users yet."""
    pki = make_pki(tmp_path / "pki", ["eu", "us"])
    files = EtcdTls.of(pki.etcd().directory, pki.etcd_root().directory)
    async with EtcdCluster(getattr(request, "param", 1), tls=files) as cluster:
        yield TlsEtcd(cluster, pki)
