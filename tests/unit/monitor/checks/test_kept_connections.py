# SPDX-License-Identifier: Apache-2.0
"""A busy process keeps connections, which must neither hide a failure nor cause one."""

from contextlib import asynccontextmanager, closing

import pytest

from tests.support.checked_servers import KEEP_ALIVE_OK, Ca, Site, hang, server_context
from tests.unit.monitor.checks.test_protocols import prepare


class KeepingSite(Site):
    """Responds to every request. `on_reuse` replaces the responses after a connection's first."""

    def __init__(self, on_reuse=None):
        super().__init__(self._respond)
        self.on_reuse, self.reply = on_reuse, KEEP_ALIVE_OK

    async def _respond(self, reader, writer):
        while True:
            writer.write(self.reply)
            await reader.readuntil(b"\r\n\r\n")
            if self.on_reuse:
                return await self.on_reuse(reader, writer)


@asynccontextmanager
async def checked(tmp_path, site, **fields):
    ca = Ca(tmp_path)
    context = server_context(ca.issue())
    async with site.running(tls=context):
        with closing(prepare(site.port, protocol="HTTPS", tls={"ca": ca.pem}, busy=True, **fields)) as check:
            yield check, lambda: context.load_cert_chain(ca.issue(days=-1))


@pytest.mark.parametrize("expect", [{}, {"body": "ok"}])
async def test_one_connection_serves_many_checks_and_sees_a_bad_status(tmp_path, expect):
    site = KeepingSite()
    async with checked(tmp_path, site, expect=expect) as (check, _):
        assert [await check.run() for _ in range(4)] == [None] * 4
        assert len(site.resumed) == 1
        site.reply = b"HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n"
        assert await check.run() == "HTTP 503"


async def test_a_closed_listener_fails_the_next_check(tmp_path):
    site = KeepingSite()
    async with checked(tmp_path, site) as (check, _):
        assert await check.run() is None
        site.server.close()
        assert await check.run() == "connect refused"


async def test_a_replaced_certificate_is_seen_when_the_connection_is_old(tmp_path):
    async with checked(tmp_path, KeepingSite()) as (check, replace_certificate):
        assert await check.run() is None
        replace_certificate()
        check._tls._session_until = 0  # as after MAX_SESSION_AGE_S
        assert await check.run() == "certificate expired"


async def close(*_):
    pass


@pytest.mark.parametrize("on_reuse", [close, hang])
async def test_a_dropped_idle_connection_is_no_failure(tmp_path, on_reuse):
    site = KeepingSite(on_reuse)
    async with checked(tmp_path, site, timeout="2s") as (check, _):
        assert [await check.run(), await check.run()] == [None, None]
        assert len(site.resumed) == 2
