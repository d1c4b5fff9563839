# SPDX-License-Identifier: Apache-2.0
"""What a check learns from the real HAProxy and nginx."""

from contextlib import closing

import pytest

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.checker import HttpRequester, SharedCheckResources
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget
from tests.support.checked_servers import Ca
from tests.support.tls_proxies import haproxy, nginx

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
