# SPDX-License-Identifier: Apache-2.0
"""One client for each protocol. Each returns whether an address serves a request with a credential."""

import asyncio
import base64
import socket
import ssl
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import dns.asyncquery
import dns.message
import dns.rcode
import dns.tsig
import grpc
from aioquic.asyncio import QuicConnectionProtocol
from aioquic.h3.connection import H3_ALPN, H3Connection
from aioquic.h3.events import HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from etcd3 import etcdrpc

from gtm.lab.topology import DNS_ORIGIN
from gtm.xds.sidecar.node import CREDENTIAL_HEADER
from tests.integration.dns.test_proxied import header as proxy_header
from tests.support import challenges
from tests.support.xds_client import RawStream, ads_pb2_grpc, node

TIMEOUT_S = 60
QUERY = dns.message.make_query(DNS_ORIGIN, "SOA", id=0)
DOH_PATH = f"/dns-query?dns={base64.urlsafe_b64encode(QUERY.to_wire()).decode().rstrip('=')}"
_REJECTIONS = {"UNAVAILABLE", "UNAUTHENTICATED", "PERMISSION_DENIED"}


@dataclass(frozen=True)
class Credential:
    """An identity directory, a token, a TSIG key, or nothing."""

    directory: Path | None = None
    token: str = ""
    tsig_key: dns.tsig.Key | None = None

    def ssl_context(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        if self.directory:
            context.load_cert_chain(self.directory / "svid.pem", self.directory / "key.pem")
        return context

    def channel(self, address, bundle, server_name):
        if bundle is None:
            return grpc.aio.insecure_channel(address)
        pems = [(self.directory / name).read_bytes() for name in ("key.pem", "svid.pem") if self.directory]
        options = [("grpc.ssl_target_name_override", server_name), ("grpc.use_local_subchannel_pool", 1)]
        return grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(bundle, *pems), options)


async def http(address, credential, *, path="/", host="", scheme="http", **options):
    headers = {"Host": host or address}
    if credential.token:
        headers["Authorization"] = f"Bearer {credential.token}"
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as session,
            session.get(f"{scheme}://{address}{path}", headers=headers, **options) as response,
        ):
            assert response.status in {200, 401, 403, 429}, f"{response.status} {await response.text()}"
            return response.status == 200
    except aiohttp.ClientConnectionError:
        return False


async def https(address, credential, **options):
    return await http(address, credential, scheme="https", ssl=credential.ssl_context(), **options)


async def etcd_read(address, credential, *, bundle):
    async with credential.channel(address, bundle, "localhost") as channel:
        try:
            await etcdrpc.KVStub(channel).Range(etcdrpc.RangeRequest(key=b"/gtm/v1/epoch"), timeout=TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            if error.code().name not in _REJECTIONS and "user name is empty" not in error.details():
                raise
            return False
        return True


async def xds(address, credential, *, node_id, type_url, name="*", bundle=None, server_name=""):
    async with credential.channel(address, bundle, server_name) as channel:
        stub = ads_pb2_grpc.AggregatedDiscoveryServiceStub(channel)
        call = stub.DeltaAggregatedResources(metadata=[(CREDENTIAL_HEADER, credential.token)])
        stream = RawStream(call, node(node_id, None, ()), delta=True)
        try:
            await stream.send(type_url, [name])
            await stream.receive()
        except EOFError, grpc.aio.AioRpcError, asyncio.InvalidStateError:
            assert (await stream.end()).name in _REJECTIONS
            return False
        return True


async def dns_query(address, credential, *, transport):
    host, _, port = address.rpartition(":")
    options = {"tls": {"ssl_context": credential.ssl_context()}, "quic": {"verify": False}}.get(transport, {})
    send = getattr(dns.asyncquery, transport)
    return bool((await send(QUERY, host, port=int(port), timeout=TIMEOUT_S, **options)).answer)


async def proxied_dns_query(address, _credential, *, is_tcp):
    """The protocol has no place for a credential."""
    host, _, port = address.rpartition(":")
    query = proxy_header("192.0.2.1") + QUERY.to_wire(prepend_length=is_tcp)

    def exchange():
        with socket.socket(type=socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM) as client:
            client.settimeout(TIMEOUT_S)
            client.connect((host, int(port)))
            client.sendall(query)
            return client.recv(4096)[2 if is_tcp else 0 :]

    return bool(dns.message.from_wire(await asyncio.to_thread(exchange)).answer)


async def acme_update(address, credential, *, transport):
    host, _, port = address.rpartition(":")
    update = challenges.update(DNS_ORIGIN, credential.tsig_key, DNS_ORIGIN, seed=transport)
    response = await getattr(dns.asyncquery, transport)(update, host, port=int(port), timeout=TIMEOUT_S)
    rcode = dns.rcode.to_text(response.rcode())
    assert rcode in {"NOERROR", "REFUSED"}, rcode
    return rcode == "NOERROR"


class Http3Request(QuicConnectionProtocol):
    """One GET request, whose result appears in `statuses`."""

    def __init__(self, host):
        settings = QuicConfiguration(alpn_protocols=H3_ALPN, server_name=host, verify_mode=ssl.CERT_NONE)
        super().__init__(QuicConnection(configuration=settings))
        self.http, self.statuses = H3Connection(self._quic), asyncio.Queue()
        headers = {b":method": b"GET", b":scheme": b"https", b":authority": host.encode(), b":path": b"/"}
        self.http.send_headers(0, list(headers.items()), end_stream=True)

    def quic_event_received(self, event):
        for received in self.http.handle_event(event):
            if isinstance(received, HeadersReceived):
                self.statuses.put_nowait(int(dict(received.headers)[b":status"]))


async def http3(address, _credential, *, host):
    """The public listener asks QUIC clients for no certificate."""
    ip, _, port = address.rpartition(":")
    transport, request = await asyncio.get_running_loop().create_datagram_endpoint(
        lambda: Http3Request(host), local_addr=("127.0.0.1", 0)
    )
    try:
        request.connect((ip, int(port)))
        status = await asyncio.wait_for(request.statuses.get(), TIMEOUT_S)
        assert status in {200, 401, 403}, status
        return status == 200
    finally:
        request.close()
        await request.wait_closed()
        transport.close()


async def dns_over_https(address, credential):
    """The listener speaks only HTTP/2, which aiohttp does not."""
    flags = ["--silent", "--fail", "--insecure", "--http2", "--noproxy", "*", "--max-time", str(TIMEOUT_S)]
    if credential.directory:
        flags += ["--cert", credential.directory / "svid.pem", "--key", credential.directory / "key.pem"]
    curl = await asyncio.create_subprocess_exec(
        "curl", *flags, f"https://{address}{DOH_PATH}", stdout=asyncio.subprocess.PIPE
    )
    response, _ = await curl.communicate()
    return bool(response and dns.message.from_wire(response).answer)
