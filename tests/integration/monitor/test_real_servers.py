# SPDX-License-Identifier: Apache-2.0
"""What a check learns from the real HAProxy and nginx."""

import asyncio
import socket
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.checker import MAX_CLOSES_PER_S, HttpRequester, SharedCheckResources
from gtm.monitor.checks.scheduler import CheckScheduler
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget
from tests.support.checked_servers import Ca
from tests.support.tls_proxies import haproxy, nginx
from tests.support.waiting import until
from tests.unit.monitor.checks.test_protocols import prepare

pytestmark = pytest.mark.integration
HERE = "127.0.0.1"
each_version = pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])
each_load = pytest.mark.parametrize("handshakes_per_s", [0, 1000])


@pytest.fixture
def ca(tmp_path):
    found = Ca(tmp_path)
    (tmp_path / "ca.pem").write_text(found.pem)
    return found


async def requests(port, handshakes_per_s=0, count=10):
    check = HealthCheck(protocol="HTTPS", host="www.shop.test", tls={"insecureSkipVerify": True}, timeout=20)
    resources = SharedCheckResources(CheckSettings(), "test")
    resources.handshakes_per_s = handshakes_per_s
    with closing(HttpRequester(resources, CheckTarget(check, HERE, port), HERE)) as requester:
        return [await requester.request() for _ in range(count)]


@each_load
@each_version
async def test_haproxy_demands_a_client_certificate(tmp_path, ca, version, handshakes_per_s):
    options = f"ssl-min-ver {version} ssl-max-ver {version} verify required ca-file {tmp_path}/ca.pem"
    async with haproxy(tmp_path, ca.issue(), options) as port:
        results = await requests(port, handshakes_per_s, count=30)
    assert {(each.status, each.demands_client_certificate) for each in results} == {(None, True)}


@each_version
async def test_nginx_demands_a_client_certificate_with_a_400(tmp_path, ca, version):
    directives = f"ssl_protocols {version}; ssl_verify_client on; ssl_client_certificate {tmp_path}/ca.pem;"
    async with nginx(tmp_path, ca.issue(), directives) as port:
        assert {each.status for each in await requests(port)} == {400}


@pytest.mark.parametrize(
    ("server", "options"),
    [
        (haproxy, "ssl-max-ver TLSv1.2 ciphers ECDHE-RSA-AES128-GCM-SHA256"),
        (haproxy, "ssl-min-ver TLSv1.3 ciphersuites TLS_AES_128_CCM_8_SHA256"),
        (nginx, "ssl_reject_handshake on;"),
    ],
)
async def test_another_handshake_failure_is_no_demand(tmp_path, ca, server, options):
    async with server(tmp_path, ca.issue(), options) as port:
        results = await requests(port)
    assert {(each.failure[:4], each.demands_client_certificate) for each in results} == {("TLS:", False)}


@each_load
@pytest.mark.parametrize(("days", "is_expired"), [(1, False), (-1, True)])
async def test_an_unverified_certificate_shows_its_expiry(tmp_path, ca, days, is_expired, handshakes_per_s):
    async with haproxy(tmp_path, ca.issue(days=days)) as port:
        results = await requests(port, handshakes_per_s)
    assert {(each.status, each.is_certificate_expired) for each in results} == {(200, is_expired)}


async def test_names_that_share_a_check_leave_a_full_haproxy_with_the_others(tmp_path, ca):
    """A full HAProxy serves its open connections, while new ones wait in the kernel's queue."""
    fields = {"protocol": "HTTPS", "tls": {"insecureSkipVerify": True}, "interval": "200ms", "fall": 2}
    hosts = {name: "shared.test" if name < 20 else f"n{name}.test" for name in range(23)}
    scheduler = CheckScheduler(CheckSettings(), lambda _: None)

    def all_are(*, healthy):
        results = [scheduler.results(name).get(HERE) for name in hosts]
        return all(result and result.healthy is healthy for result in results)

    async with haproxy(tmp_path, ca.issue(), "backlog 1000", max_connections=10) as port, scheduler:
        scheduler.resources.handshakes_per_s = 1000
        checks = {name: HealthCheck(host=host, timeout=1, **fields) for name, host in hosts.items()}
        scheduler.update({name: CheckTarget(check, HERE, port) for name, check in checks.items()})
        await until(lambda: all_are(healthy=True))
        with ExitStack() as visitors:
            for _ in range(10):
                visitors.enter_context(socket.create_connection((HERE, port)))
            # A kept connection would pass for at least a minute.
            await until(lambda: all_are(healthy=False), deadline_s=45)
        await until(lambda: all_are(healthy=True))


@pytest.mark.parametrize("checks_per_s", [1, 2 * MAX_CLOSES_PER_S])
async def test_frequent_checks_of_one_address_block_no_local_ports(checks_per_s):
    async def respond(reader, writer):
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await asyncio.gather(reader.read(), return_exceptions=True)
        served.append(True)

    served = []
    async with await asyncio.start_server(respond, HERE) as server:
        port = server.sockets[0].getsockname()[1]
        check = prepare(port, interval="1s")
        check._checker.add_rate(HERE, port, checks_per_s, uses_tls=False)
        assert [await check.run() for _ in range(5)] == [None] * 5
        await until(lambda: len(served) == 5)
        assert bool(local_ports_towards(port)) is (checks_per_s == 1)


def local_ports_towards(port):
    sockets = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
    return [fields[1] for fields in sockets if fields[2] == f"0100007F:{port:04X}"]


@each_version
@pytest.mark.parametrize("server", [haproxy, nginx])
async def test_only_a_trusted_client_certificate_passes(tmp_path, ca, server, version):
    options = {
        haproxy: f"ssl-min-ver {version} ssl-max-ver {version} verify required ca-file {tmp_path}/ca.pem",
        nginx: f"ssl_protocols {version}; ssl_verify_client on; ssl_client_certificate {tmp_path}/ca.pem;",
    }

    async def passes(issuer):
        name = issuer.issue("gtm.test").name
        tls = {"ca": ca.pem, "certFile": name, "keyFile": name}
        check = prepare(
            port, settings=CheckSettings(secrets_dir=tmp_path), protocol="HTTPS", tls=tls, busy=True
        )
        return {await check.run() is None for _ in range(3)}

    async with server(tmp_path, ca.issue(), options[server]) as port:
        assert await passes(ca) == {True}
        assert await passes(Ca(tmp_path)) == {False}
