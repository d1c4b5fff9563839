# SPDX-License-Identifier: Apache-2.0
"""A kept TLS session neither hides a failure of a public listener nor causes one."""

import ssl
from contextlib import asynccontextmanager, closing

import pytest

from gtm.model.ids import Side
from gtm.witness._kept_session import _KeptSessionProbe
from gtm.witness.prober import Prober
from gtm.witness.targets import ListenerTarget
from tests.support.checked_servers import KEEP_ALIVE_OK, OK, Ca, Site, server_context


async def keep_alive(reader, writer):
    while True:
        writer.write(KEEP_ALIVE_OK)
        await reader.readuntil(b"\r\n\r\n")


@pytest.fixture
def context(tmp_path):
    return server_context(Ca(tmp_path).issue())


@asynccontextmanager
async def probed(context, response=keep_alive, gateway="own"):
    """Pass three probes, then yield the server and a function that probes it again."""

    async def passes():
        return (await prober.probe([target]))[target].ok

    async with Site(response).running(tls=context) as site:
        target = ListenerTarget(
            cluster="eu", gateway=gateway, listener=Side.PUBLIC, address="127.0.0.1", port=site.port
        )
        with closing(Prober(None, 90, own_gateways={"own"})) as prober:
            assert [await passes() for _ in range(3)] == [True] * 3
            yield site, passes


@pytest.mark.parametrize(("gateway", "handshakes"), [("own", 1), ("external", 3)])
async def test_only_own_gateways_keep_a_session(context, gateway, handshakes):
    async with probed(context, gateway=gateway) as (site, _):
        assert len(site.resumed) == handshakes


async def test_a_listener_that_loses_its_certificate_fails_the_next_probe(context):
    def remove_certificate(tls, _name, _context):
        tls.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    async with probed(context) as (_, passes):
        context.sni_callback = remove_certificate
        assert not await passes()
        context.sni_callback = None
        assert await passes()


@pytest.mark.parametrize("response", [OK, KEEP_ALIVE_OK])
async def test_a_closed_connection_is_no_failure(context, response):
    async with probed(context, response) as (site, _):
        assert len(site.resumed) == 3


async def test_a_listener_without_tls_1_2_gets_full_handshakes(context):
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    async with probed(context) as (site, _):
        assert len(site.resumed) == 3


async def test_a_session_expires(context):
    async with Site(keep_alive).running(tls=context) as site:
        with closing(_KeptSessionProbe("127.0.0.1", site.port, max_age_s=0)) as probe:
            assert [(await probe.probe(90)).ok for _ in range(3)] == [True] * 3
        assert len(site.resumed) == 3
