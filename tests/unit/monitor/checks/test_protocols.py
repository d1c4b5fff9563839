# SPDX-License-Identifier: Apache-2.0
"""Single checks against real servers on loopback."""

import asyncio
import gzip
import os
import resource
import socket
import ssl
import time
import zlib
from contextlib import AsyncExitStack, closing, suppress

import grpc
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.checker import AddressChecker, SharedCheckResources
from gtm.monitor.checks.deadline import STALL_S
from gtm.monitor.checks.secret_files import SecretFiles
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget, LocalCheckError
from tests.support.checked_servers import OK, Ca, Site, hang, server_context
from tests.support.waiting import until

HEAD = b"HTTP/1.1 200 OK\r\n"
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n"
NO_TEXT = "body lacks the expected text"


def prepare(port, address="127.0.0.1", *, settings=None, busy=False, **fields):
    checker = SharedCheckResources(settings or CheckSettings(), "gtm")
    checker.handshakes_per_s = 500 if busy else 0
    check = HealthCheck.model_validate({"timeout": "45s", **fields})
    return AddressChecker(checker, CheckTarget(check, address, port, "www.shop.test"), address)


@pytest.fixture
def ca(tmp_path):
    return Ca(tmp_path)


def encoded(encoding, body):
    return HEAD + b"Content-Encoding: %s\r\nContent-Length: %d\r\n\r\n%s" % (encoding, len(body), body)


RESPONSES = {
    "gzip": (encoded(b"GZIP", gzip.compress(b"x" * 65534 + b"ok")), None),
    "gzip past the limit": (encoded(b"gzip", gzip.compress(b"x" * 65535 + b"ok")), NO_TEXT),
    "gzip in chunks": (
        HEAD
        + b"Content-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n\r\n"
        + b"".join(b"1\r\n%c\r\n" % byte for byte in gzip.compress(b"all ok")),
        None,
    ),
    "text in the gzip header": (encoded(b"gzip", gzip.compress(b"no", mtime=0x6B6F)), NO_TEXT),
    "damaged gzip": (encoded(b"gzip", b"not gzip"), "malformed compressed body"),
    "deflate": (encoded(b"deflate", zlib.compress(b"all ok")), None),
    "raw deflate": (encoded(b"deflate", zlib.compress(b"all ok", wbits=-15)), None),
    "brotli": (encoded(b"br", b"\x06"), "body is compressed with neither gzip nor deflate"),
    "identity": (encoded(b"identity", b"ok"), None),
    "length": (OK, None),
    "chunked": (CHUNKED + b"1\r\no\r\n1;x=y\r\nk\r\n0\r\n\r\n", None),
    "close-delimited": (b"HTTP/1.0 200 OK\n\nall ok", None),
    "interim": (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early\r\nLink: x\r\n\r\n" + OK, None),
    "endless interim": (b"HTTP/1.1 100 Continue\r\n\r\n" * 50, "too many 1xx responses"),
    "text in a header": (HEAD + b"X: ok\r\nContent-Length: 2\r\n\r\nno", NO_TEXT),
    "text after the body": (HEAD + b"Content-Length: 2\r\n\r\nnook", NO_TEXT),
    "text at the limit": (HEAD + b"\r\n" + b"x" * 65534 + b"ok", None),
    "text past the limit": (HEAD + b"\r\n" + b"x" * 65535 + b"ok", NO_TEXT),
    "truncated": (HEAD + b"Content-Length: 9\r\n\r\no", "malformed or truncated HTTP response"),
    "bad chunk": (CHUNKED + b"zz\r\nok", "malformed or truncated HTTP response"),
    "huge headers": (HEAD + b"X: y\r\n" * 20_000, "response headers too large"),
    "redirect": (b"HTTP/1.1 302 Found\r\nLocation: /other\r\n\r\nok", "HTTP 302"),
    "escape codes": (b"HTTP/1.1 503 \x1b[2J<script>\r\n\r\n", "HTTP 503"),
    "garbage": (bytes(range(256)), "not an HTTP response"),
}


@pytest.mark.parametrize("name", RESPONSES)
async def test_each_http_response_passes_or_fails_with_its_reason(name):
    response, reason = RESPONSES[name]
    async with Site(response).running() as site:
        assert await prepare(site.port, expect={"status": ["2xx"], "body": "ok"}).run() == reason
    assert len(site.requests) == 1


@pytest.mark.parametrize(
    ("start", "piece"),
    [(HEAD + b"\r\n", b"x" * 9999), (CHUNKED, b"1\r\nx\r\n" * 999)],
    ids=["bytes", "chunks"],
)
async def test_an_endless_body_is_not_read_to_its_end(start, piece):
    async def flood(_, writer):
        writer.write(start)
        for _ in range(100_000):
            writer.write(piece)
            await writer.drain()

    async with Site(flood).running() as site:
        assert await prepare(site.port, expect={"body": "ok"}).run() == NO_TEXT


@pytest.mark.parametrize(
    "response", [b"HTTP/1.1 200 OK\n", b"HTTP/1.0  200\n\n", HEAD + b"all is well\r\n\r\n"]
)
async def test_the_status_of_a_sloppy_response_counts(response):
    async with Site(response).running() as site:
        assert await prepare(site.port).run() is None
        assert await prepare(site.port, expect={"status": [204]}).run() == "HTTP 200"


async def test_dripping_headers_do_not_extend_the_timeout():
    async def drip(reader, writer):
        writer.write(HEAD)
        closed = asyncio.ensure_future(reader.read())
        while not (await asyncio.wait([closed], timeout=0.01))[0]:
            writer.write(b"x")
        await closed

    async with Site(drip).running() as site:
        assert await prepare(site.port, timeout="200ms").run() == "timeout after 0.2s"


@pytest.mark.parametrize(
    ("response", "timeout", "reason"),
    [
        (b"x" * 4095 + b"ok", "45s", None),
        (b"x" * 65535 + b"ok", "45s", "response lacks the expected data"),
        (hang, "200ms", "timeout after 0.2s without the expected data"),
    ],
    ids=["across two reads", "past the limit", "silence"],
)
async def test_each_tcp_response_passes_or_fails_with_its_reason(response, timeout, reason):
    async with Site(response).running() as site:
        check = prepare(site.port, protocol="TCP", send="?\r\n\r\n", expect={"body": "ok"}, timeout=timeout)
        assert await check.run() == reason


async def test_a_replica_that_keeps_the_connection_open_has_responded():
    async def replica(reader, writer):
        writer.write(b"role:slave")
        await reader.read()

    async with Site(replica).running() as site:
        check = prepare(site.port, protocol="TCP", send="?\r\n\r\n", expect={"body": "master"}, timeout="1s")
        assert await check.run() == "response lacks the expected data"
        site.response = hang
        assert await check.run() == "timeout after 1s without the expected data"


async def test_a_check_over_ipv6_sends_the_encoded_path_and_the_configured_headers(tmp_path):
    (tmp_path / "token").write_bytes(b"\xef\xbb\xbfs3cret\r\n")
    headers = [
        {"name": "Authorization", "prefix": "Bearer ", "valueFile": "token"},
        {"name": "user-agent", "value": "mine"},
    ]
    async with Site().running("::1") as site:
        settings = CheckSettings(secrets_dir=tmp_path)
        assert (
            await prepare(site.port, "::1", settings=settings, path="/é?a=%20", headers=headers).run() is None
        )
    assert b"".join(site.requests) == (
        b"GET /%C3%A9?a=%20 HTTP/1.1\r\nHost: www.shop.test\r\nAuthorization: Bearer s3cret\r\n"
        b"user-agent: mine\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    )


async def test_secret_files_follow_a_kubernetes_rotation(tmp_path):
    for version in ("one", "two"):
        (tmp_path / version).mkdir()
        (tmp_path / version / "token").write_text(f"{version}\n")
    (tmp_path / "..data").symlink_to("one")
    (tmp_path / "token").symlink_to("..data/token")
    secrets = SecretFiles(tmp_path)
    assert secrets.read("token") == "one"
    (tmp_path / "..data").unlink()
    (tmp_path / "..data").symlink_to("two")
    await until(lambda: secrets.read("token") == "two")


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("link", "outside"),
        ("../secrets-2", "outside"),
        ("missing", "No such file"),
        ("pipe", "not a regular file"),
        ("lines", "line break"),
        ("binary", "not UTF-8"),
    ],
)
def test_unusable_secret_files_are_local_errors(tmp_path, name, error):
    directory = tmp_path / "secrets"
    directory.mkdir()
    (tmp_path / "secrets-2").write_text("s3cret")
    (directory / "link").symlink_to(tmp_path / "secrets-2")
    (directory / "lines").write_text("s3cret\nX: y")
    (directory / "binary").write_bytes(b"s3cret\xff")
    os.mkfifo(directory / "pipe")
    with pytest.raises(LocalCheckError, match=error) as caught:
        SecretFiles(directory).read(name)
    assert "s3cret" not in str(caught.value)
    with pytest.raises(LocalCheckError, match="secrets_dir is not set"):
        SecretFiles(None).read(name)


@pytest.mark.parametrize("busy", [False, True])
@pytest.mark.parametrize(
    ("issued", "tls", "reason"),
    [
        ({}, {"ca": True, "minValidity": "30d"}, None),
        ({"name": "sni.test"}, {"ca": True, "serverName": "sni.test"}, None),
        ({"name": "other.test"}, {"ca": True}, "certificate does not match the host name"),
        ({"days": -1}, {"ca": True}, "certificate expired"),
        ({"days": 3}, {"ca": True, "minValidity": "7d"}, "certificate expires within 7d"),
        ({}, {}, "certificate not trusted: unable to get local issuer certificate"),
        ({"days": -1, "name": "other.test"}, {"insecureSkipVerify": True}, None),
        ({"days": -1}, {"insecureSkipVerify": True, "minValidity": "0s"}, "certificate expired"),
        ({"days": 3}, {"insecureSkipVerify": True, "minValidity": "7d"}, "certificate expires within 7d"),
    ],
)
async def test_an_https_check_sends_sni_and_verifies_the_certificate_as_configured(
    ca, issued, tls, reason, busy
):
    context, names = server_context(ca.issue(**issued)), []
    context.sni_callback = lambda _, name, __: names.append(name)
    tls = {**tls, "ca": ca.pem} if "ca" in tls else tls
    async with Site().running(tls=context) as site:
        check = prepare(site.port, protocol="HTTPS", tls=tls, busy=busy)
        if not tls:
            # The first check loads the system's CAs. On a busy machine, that counts as a stall.
            with suppress(LocalCheckError):
                await check.run()
        assert [await check.run(), await check.run()] == [reason, reason]
    assert set(names) == {tls.get("serverName", "www.shop.test")}


async def test_a_ca_file_is_trusted_and_an_unusable_one_is_a_local_error(ca, tmp_path):
    (tmp_path / "trusted.pem").write_bytes(b"\xef\xbb\xbf" + ca.pem.replace("\n", "\r\n").encode())
    (tmp_path / "token").write_text("s3cret")
    async with Site().running(tls=server_context(ca.issue())) as site:

        def check(name):
            settings = CheckSettings(secrets_dir=tmp_path)
            return prepare(site.port, settings=settings, protocol="HTTPS", tls={"caFile": name}).run()

        assert await check("trusted.pem") is None
        for name, reason in (("token", "must be PEM text [^,]*$"), ("missing.pem", "No such file")):
            with pytest.raises(LocalCheckError, match=reason):
                await check(name)


async def test_the_next_check_sees_a_replaced_certificate(ca):
    context = server_context(ca.issue())
    async with Site().running(tls=context) as site:
        check = prepare(site.port, protocol="HTTPS", tls={"ca": ca.pem})
        assert await check.run() is None
        context.load_cert_chain(ca.issue(days=-1))
        assert await check.run() == "certificate expired"


@pytest.mark.parametrize("server", ["usual", "TLS 1.3 only", "P-384 only"])
async def test_a_busy_process_resumes_sessions_with_any_server(ca, server):
    key = ec.generate_private_key(ec.SECP384R1()) if server == "P-384 only" else None
    context = server_context(ca.issue(key=key))
    if key:
        context.set_ecdh_curve("secp384r1")
    if server == "TLS 1.3 only":
        context.minimum_version = ssl.TLSVersion.TLSv1_3
    async with Site().running(tls=context) as site:
        check = prepare(site.port, protocol="HTTPS", tls={"ca": ca.pem}, busy=True)
        assert [await check.run() for _ in range(3)] == [None] * 3
        assert site.resumed == [False, True, True]
        context.load_cert_chain(ca.issue(days=-1, key=key))
        check._tls._session_until = 0  # as after MAX_SESSION_AGE_S
        assert await check.run() == "certificate expired"
    assert await check.run() == "connect refused"


async def test_a_resumed_session_does_not_hide_expiry(ca):
    async with Site().running(tls=server_context(ca.issue(days=7 + 4 / 86_400))) as site:
        check = prepare(site.port, protocol="HTTPS", tls={"ca": ca.pem, "minValidity": "7d"}, busy=True)
        async with asyncio.timeout(25):  # shorter than any session's life
            while not (reason := await check.run()):  # noqa: ASYNC110
                await asyncio.sleep(0.2)
    assert reason == "certificate expires within 7d"


@pytest.mark.parametrize(
    ("protocol", "reason"), [("HTTPS", "not a TLS response"), ("GRPC", "not a gRPC health response")]
)
async def test_a_server_that_speaks_another_protocol_fails_the_check(protocol, reason):
    done = asyncio.Event()

    async def greet(reader, writer):
        with closing(writer):
            writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            await asyncio.gather(reader.read(), return_exceptions=True)
        done.set()

    async with await asyncio.start_server(greet, "127.0.0.1") as server:
        assert await prepare(server.sockets[0].getsockname()[1], protocol=protocol).run() == reason
        await done.wait()


@pytest.mark.parametrize("use_tls", [False, True])
async def test_a_grpc_check_reports_each_status_of_the_reference_server(ca, use_tls):
    servicer, server = health.aio.HealthServicer(), grpc.aio.server()
    await servicer.set("down", health_pb2.HealthCheckResponse.NOT_SERVING)
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    pem = ca.issue().read_bytes()
    if use_tls:
        port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(pem, pem)]))
    else:
        port = server.add_insecure_port("127.0.0.1:0")
    fields = {"protocol": "GRPC", "headers": [{"name": "X-Key", "value": "v"}]}
    fields |= {"tls": {"ca": ca.pem}} if use_tls else {}
    await server.start()
    try:
        reasons = [await prepare(port, service=name, **fields).run() for name in ("", "down", "unknown")]
    finally:
        await server.stop(None)
    assert reasons == [None, "gRPC health NOT_SERVING", "gRPC NOT_FOUND"]


async def test_no_file_descriptor_is_a_local_error():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    async with Site().running() as site, AsyncExitStack() as stack:
        check = prepare(site.port)
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
        try:
            outcome = await check.run()
        except LocalCheckError as error:
            outcome = error
    assert repr(outcome) == "LocalCheckError('out of file descriptors')"


async def test_a_stalled_loop_does_not_use_up_the_timeout():
    async def stall(_, writer):
        time.sleep(1.2)  # noqa: ASYNC251 - stalls the loop
        asyncio.get_running_loop().call_later(0.05, writer.write, OK)
        await hang(_, writer)

    async with Site(stall).running() as site:
        assert await prepare(site.port, timeout="1s").run() is None


async def test_a_connection_lost_during_a_stall_is_a_local_error():
    async def stall(*_):
        time.sleep(STALL_S + 0.1)  # noqa: ASYNC251 - stalls the loop

    async with Site(stall).running() as site:
        with pytest.raises(LocalCheckError, match="stalled"):
            await prepare(site.port).run()


async def test_a_hanging_target_fails_even_if_the_loop_is_always_late():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        check = asyncio.ensure_future(prepare(silent.getsockname()[1], timeout="100ms").run())
        while not check.done():
            await asyncio.sleep(0)
            time.sleep(0.05)  # noqa: ASYNC251 - stalls the loop
    assert check.result() == "timeout after 0.1s"
