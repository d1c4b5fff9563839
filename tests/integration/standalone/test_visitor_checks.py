# SPDX-License-Identifier: Apache-2.0
"""`gtm up` leaves a dead primary behind a real nginx, despite a redirect or an expired client certificate."""

import asyncio
import json
import signal
from contextlib import asynccontextmanager

import pytest

from tests.support.checked_servers import Ca, Site
from tests.support.network import SKIP_REASON, own_network
from tests.support.standalone import Standalone, zone
from tests.support.tls_proxies import nginx_with
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]

FRA, NYC, HOST = "127.0.27.1", "127.0.27.2", "www.shop.test"
SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [www.shop.test]
  routing: {strategy: failover, order: [fra, nyc]}
  targets: [{cluster: fra, address: 127.0.27.1}, {cluster: nyc, address: 127.0.27.2}]
  healthCheck: {path: /healthz, interval: 300ms, timeout: 30s, %s}
"""
REDIRECT = "server { listen %(address)s:80; return 301 https://$host$request_uri; }"
PROXY = """
server {
  listen %(address)s:443 ssl; ssl_certificate %(certificate)s; ssl_certificate_key %(certificate)s;
  location / { proxy_pass http://%(address)s:8080; }
}"""


@pytest.fixture
def up(tmp_path):
    with own_network():
        found = Standalone(tmp_path)
        found.file.write_text(zone() + SERVICE % "")
        yield found


def nginx(directory, address, servers):
    directory = directory / address
    directory.mkdir(exist_ok=True)
    return nginx_with(directory, servers % {"address": address, "certificate": Ca(directory).issue()})


@asynccontextmanager
async def site(directory, address):
    async with Site().running(address, 8080) as application, nginx(directory, address, REDIRECT + PROXY):
        yield application


async def output(up, *arguments):
    """Start a new process, because the fork server is outside the test's network."""
    return (await (await up.gtm.start(*arguments)).communicate())[0].decode()


async def incident(up, kind):
    """Wait for an incident, and return it."""
    found = []

    async def is_open():
        status = json.loads(await output(up, "status", "-o", "json"))
        found.extend(each for each in status["incidents"] if each["kind"] == kind)
        return bool(found)

    await until_answered(is_open, 60)
    return found[0]


async def test_the_application_dies_behind_a_redirect(up, tmp_path):
    async with site(tmp_path, FRA) as application, site(tmp_path, NYC), up.running():
        await up.until_answer(HOST, FRA)
        await application.stop()
        await up.until_answer(HOST, NYC)
        assert "HTTP 502 after the redirect to HTTPS" in await output(up, "explain", "shop/web")


async def test_https_that_closes_while_gtm_is_stopped_fails(up, tmp_path):
    async with site(tmp_path, NYC), up.running():
        async with site(tmp_path, FRA) as application:
            await until_answered(lambda: asyncio.sleep(0, len(application.requests) > 3))
            await up.stop(signal.SIGTERM)
        async with nginx(tmp_path, FRA, REDIRECT):
            await up.start()
            await up.until_answer(HOST, NYC)


async def test_https_that_has_never_responded_keeps_its_clients_and_opens_an_incident(up, tmp_path):
    async with nginx(tmp_path, FRA, REDIRECT), site(tmp_path, NYC), up.running():
        found = await incident(up, "check-proves-little")
        assert found["summary"].endswith("it redirects to HTTPS, which has never responded (connect refused)")
        assert (found["clusters"], await up.answer(HOST)) == (["fra"], [FRA])


async def test_an_expired_client_certificate_is_an_incident_and_a_dead_primary_still_leaves(up, tmp_path):
    certificate = Ca(tmp_path).issue("gtm.test", days=-1).name
    tls = f"{{insecureSkipVerify: true, certFile: {certificate}, keyFile: {certificate}}}"
    up.file.write_text(zone() + SERVICE % f"protocol: HTTPS, fall: 10, tls: {tls}")
    async with site(tmp_path, NYC), up.running("--secrets-dir", str(tmp_path)):
        await up.until_answer(HOST, NYC)
        found = await incident(up, "client-certificate-expiring")
        assert (found["severity"], certificate in found["summary"]) == ("critical", True)
        await until_answered(lambda: _has_confirmed_failure(up), 60)
        async with site(tmp_path, FRA):
            await until_answered(lambda: _has_two_check_errors(up), 60)
            assert await up.answer(HOST) == [NYC], "a return needs a pass"


async def _has_confirmed_failure(up):
    """Until `fall` checks have failed, a new address is undecided, and a connection brings it back."""
    return "out of rotation for" in await output(up, "explain", "shop/web", "-o", "json")


async def _has_two_check_errors(up):
    return "and 1 more" in (await incident(up, "check-error"))["summary"]
