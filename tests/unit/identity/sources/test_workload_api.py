# SPDX-License-Identifier: Apache-2.0
"""Identities from the SPIFFE Workload API, against a server built on the official protocol stubs."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import grpc.aio
import pytest
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from spiffe import WorkloadApiClient
from spiffe._proto import workload_pb2, workload_pb2_grpc

from gtm.identity.ca.authority import Authority, IssuedSvid
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.sources.workload_api import WorkloadSource, own_svid_selector
from gtm.identity.spiffe_id import AGENT, GATEWAY, MANAGER, SpiffeId
from gtm.identity.svid import load_pem_chain
from gtm.model.errors import ConfigError
from tests.support.expiry import redate
from tests.support.pki import make_pki
from tests.support.waiting import until

DOMAIN = "a.test"


class WorkloadApi(workload_pb2_grpc.SpiffeWorkloadAPIServicer):
    """A fake SPIRE agent.

    It rejects a client without the security header or an identity. Otherwise it sends all SVIDs after each
    change.
    """

    def __init__(self) -> None:
        self.issued: list[IssuedSvid] = []
        self.changed = asyncio.Event()
        self.streams = 0

    def give(self, *issued: IssuedSvid) -> None:
        self.issued = list(issued)
        self.changed.set()
        self.changed = asyncio.Event()

    async def FetchX509SVID(  # noqa: N802
        self, _request: object, context: grpc.aio.ServicerContext
    ) -> AsyncIterator[workload_pb2.X509SVIDResponse]:
        if ("workload.spiffe.io", "true") not in tuple(context.invocation_metadata() or ()):
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "security header missing")
        self.streams += 1
        while True:
            if not self.issued:
                await context.abort(grpc.StatusCode.PERMISSION_DENIED, "no identity issued")
            changed = self.changed
            yield workload_pb2.X509SVIDResponse(svids=[_message(each) for each in self.issued])
            await changed.wait()


def _message(issued: IssuedSvid) -> workload_pb2.X509SVID:
    key = load_pem_private_key(issued.key_pem, None)
    return workload_pb2.X509SVID(
        spiffe_id=str(issued.spiffe_id),
        x509_svid=_der(issued.chain_pem),
        x509_svid_key=key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()),
        bundle=_der(issued.bundle_pem),
        hint="internal",
    )


def _der(pem: bytes) -> bytes:
    return b"".join(part.public_bytes(Encoding.DER) for part in load_pem_chain(pem))


@contextlib.asynccontextmanager
async def serving(api: WorkloadApi, socket: Path) -> AsyncIterator[None]:
    server = grpc.aio.server()
    workload_pb2_grpc.add_SpiffeWorkloadAPIServicer_to_server(api, server)
    server.add_insecure_port(f"unix:{socket}")
    await server.start()
    try:
        yield
    finally:
        await server.stop(0)


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    made = Authority.create(tmp_path / "ca", DOMAIN)
    made.change_root()  # bundles of two anchors
    return made


def issue(authority: Authority, kind: str, name: str) -> IssuedSvid:
    return authority.issue(SpiffeId.of(DOMAIN, kind, name))


async def test_svids_are_written_updated_and_kept_while_the_socket_is_gone(
    authority: Authority, tmp_path: Path
) -> None:
    """SPIFFE Workload API 5 and 6: the client sends the header, and each message has the whole state."""
    api, socket = WorkloadApi(), tmp_path / "api.sock"
    agent, gateway = tmp_path / "cluster", tmp_path / "gateway"
    folders = {
        agent: own_svid_selector(AGENT, required_identity_name="eu"),
        gateway: own_svid_selector(GATEWAY, required_identity_name="eu"),
    }
    api.give(*(issue(authority, *who) for who in ((AGENT, "us"), (AGENT, "eu"), (GATEWAY, "eu"))))
    async with serving(api, socket):
        # The same server serves the reference client: it is no lenient one of our own.
        with await asyncio.to_thread(WorkloadApiClient, f"unix://{socket}") as reference:
            theirs = await asyncio.to_thread(reference.fetch_x509_svid)
        assert str(theirs.spiffe_id) == f"spiffe://{DOMAIN}/gtm/agent/us"
        source = WorkloadSource(socket, folders)
        await source.wait_for_svids()
        first = IdentityFiles(agent).load()
        assert str(first.spiffe_id) == f"spiffe://{DOMAIN}/gtm/agent/eu"
        assert len(first.bundle.x509_authorities) == 2
        assert IdentityFiles(gateway).load().spiffe_id == SpiffeId.of(DOMAIN, GATEWAY, "eu")
        following = asyncio.create_task(source.run())
        streams = api.streams
        await until(lambda: api.streams > streams)
        renewed = issue(authority, AGENT, "eu")
        api.give(renewed, issue(authority, GATEWAY, "eu"))
        await until(lambda: IdentityFiles(agent).load().chain_pem == renewed.chain_pem)
    # The socket is gone: what was written stays, and a new one is found.
    again = issue(authority, AGENT, "eu")
    api.give(again, issue(authority, GATEWAY, "eu"))
    assert IdentityFiles(agent).load().chain_pem == renewed.chain_pem
    socket.unlink(missing_ok=True)
    async with serving(api, socket):
        await until(lambda: IdentityFiles(agent).load().chain_pem == again.chain_pem)
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
    await WorkloadSource(socket, folders, 0.1).wait_for_svids()  # starts on what an earlier run has left


async def test_the_error_says_why_no_identity_arrived(authority: Authority, tmp_path: Path) -> None:
    api, socket = WorkloadApi(), tmp_path / "api.sock"
    source = WorkloadSource(socket, {tmp_path / "id": own_svid_selector(MANAGER)}, 2)
    with pytest.raises(ConfigError, match=r"api\.sock: no identity within 2 s: UNAVAILABLE"):
        await source.wait_for_svids()
    async with serving(api, socket):
        with pytest.raises(ConfigError, match="PERMISSION_DENIED: no identity issued"):
            await source.wait_for_svids()
        api.give(issue(authority, GATEWAY, "eu"))
        with pytest.raises(ConfigError, match=r"no identity for id among the SVIDs .*gtm/gateway/eu"):
            await source.wait_for_svids()
    assert not (tmp_path / "id").exists()


async def test_an_expired_identity_lets_a_process_start_while_spire_is_down(tmp_path):
    pki = make_pki(tmp_path)
    files = pki.dns()
    redate(pki, files, -3600, -60)
    source = WorkloadSource(tmp_path / "socket", {files.directory: own_svid_selector("dns")}, 0.1)
    await source.wait_for_svids()
    files.key_path.write_text("damaged")
    with pytest.raises(ConfigError, match="no identity within"):
        await source.wait_for_svids()
