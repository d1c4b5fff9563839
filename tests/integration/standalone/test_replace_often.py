# SPDX-License-Identifier: Apache-2.0
"""The slow cases of `gtm up --replace`: ten replacements with 300 names, and encrypted DNS."""

import json
from functools import partial

import dns.asyncquery
import dns.message
import httpx
import pytest

from tests.integration.standalone.test_replace import fail_in_every_way, has_ended
from tests.support.bundle_server import make_web_pki
from tests.support.ports import free_port
from tests.support.query_stream import PRIMARY, STANDBY, UNAVAILABLE, WWW, QueryStream, node_with_sites
from tests.support.waiting import until

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("expected", [PRIMARY, STANDBY])
async def test_ten_replacements_of_a_node_with_300_names(tmp_path, expected):
    async with node_with_sites(tmp_path, names=300) as (up, sites):
        if expected == STANDBY:
            sites[PRIMARY].response = UNAVAILABLE
        async with up.running(), QueryStream(up.port, 300).running() as stream:
            await fail_in_every_way(up)
            for number in range(10):
                await up.replace("--workers", str(1 + number % 3))
        assert set(stream.outcomes) == {expected}


async def test_encrypted_listeners_come_over(tmp_path):
    pki, tls_port, https_port = make_web_pki(tmp_path / "pki", "dns.test"), free_port(), free_port()
    tls = {"listen": [f"127.0.0.1:{tls_port}"], "https": [f"127.0.0.1:{https_port}"]}
    tls |= {"quic": tls["listen"], "certificate": str(pki.certificate), "key": str(pki.key)}
    (settings := tmp_path / "up.yaml").write_text(json.dumps({"dns": {"tls": tls}}))
    context = pki.client()

    async def over_https(query, host, timeout, port):
        async with httpx.AsyncClient(http1=False, http2=True, verify=pki.client(), timeout=timeout) as client:
            reply = await client.post(
                f"https://{host}:{https_port}/dns-query",
                content=query.to_wire(),
                headers={"content-type": "application/dns-message"},
                extensions={"sni_hostname": "dns.test"},
            )
        return dns.message.from_wire(reply.content)

    over_tls = partial(dns.asyncquery.tls, ssl_context=context, server_hostname="dns.test")
    async with node_with_sites(tmp_path) as (up, _), up.running("--config", str(settings)):
        old_worker = up.workers()[0]
        async with QueryStream(tls_port, transports=[over_tls] * 4 + [over_https]).running() as stream:
            await up.replace("--config", str(settings))
            await until(lambda: has_ended(old_worker))
        assert set(stream.outcomes) == {PRIMARY}
        query = dns.message.make_query(WWW, "A")
        reply = await dns.asyncquery.quic(
            query, "127.0.0.1", 90, tls_port, verify=str(pki.ca_certificate), hostname="dns.test"
        )
        assert reply.answer[0][0].address == PRIMARY
