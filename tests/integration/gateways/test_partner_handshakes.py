# SPDX-License-Identifier: Apache-2.0
"""A partner that only calls us, and whose calls fail in the TLS handshake at our ingress."""

import asyncio
import ssl
from contextlib import suppress

import pytest

from gtm.model.document.federation import federated_server_name
from gtm.xds.server import _handshake_log
from tests.integration.gateways.mesh import ask
from tests.support.envoy import eventually
from tests.support.failed_calls import Observer, report_frequently, skip_without_signals
from tests.support.partner_fleets import LAB, partner_fleets
from tests.support.pki import make_pki

pytestmark = pytest.mark.integration

INCIDENT = "service-errors/partner/lab/handshakes"
SERVER_NAME = federated_server_name(LAB)


@pytest.fixture
async def fleets(tmp_path, monkeypatch):
    report_frequently(monkeypatch)
    async with partner_fleets(tmp_path) as (acme, lab):
        skip_without_signals(acme.sites["eu"])
        await acme.settle()
        await lab.settle()
        yield acme, lab


def client_context(identity=None, *, verifies=False):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED if verifies else ssl.CERT_NONE
    if identity:
        context.load_cert_chain(identity.svid_path, identity.key_path)
    return context


async def connect(site, context=None, server_name=None, data=b""):
    """Open a connection to the ingress. With TLS, wait until the gateway closes it."""
    with suppress(OSError):
        reader, writer = await asyncio.open_connection(
            site.address, site.ports["ingress"], ssl=context, server_hostname=server_name
        )
        try:
            writer.write(data)
            if context:
                await reader.read()
        finally:
            writer.transport.abort()


@pytest.mark.parametrize(
    ("lacks_root", "cause"),
    [("acme", "the gateways reject the caller's certificate"), ("lab", "rejects the gateways' certificate")],
)
async def test_a_missing_root_opens_an_incident_until_the_repair(
    fleets, tmp_path, session, lacks_root, cause
):
    acme, lab = fleets
    mesh = acme if lacks_root == "acme" else lab
    right, wrong = mesh.fleet.partners, make_pki(tmp_path / "other", ["eu", "lab"]).bundles()
    mesh.publish(partners={domain: wrong[domain] for domain in right})
    await mesh.settle()
    observer = Observer(acme, lambda: ask(session, lab.sites["lab"], host="web.shop.acme.global"))
    await observer.until({INCIDENT: cause})
    assert "partner lab" in observer.incidents[0].summary
    assert observer.partner_state() == "failing"
    assert cause in observer.explanation("shop/web")
    mesh.publish(partners=right)
    await observer.until({})
    assert observer.partner_state() == "good"


async def test_scans_and_tcp_checks_open_no_incident(fleets, tmp_path):
    eu, stranger = fleets[0].sites["eu"], make_pki(tmp_path / "other", ["lab"]).gateway("lab")

    async def scan():
        await connect(eu)
        await connect(eu, data=b"GET / HTTP/1.1\r\n\r\n")
        await connect(eu, client_context(), SERVER_NAME)
        await connect(eu, client_context(stranger), federated_server_name("unknown.example"))

    observer = Observer(fleets[0], scan)
    await observer.stays_quiet()
    assert observer.partner_state() == "good"
    assert not await eu.envoy.counters("gtm_attempts.errors"), "a stranger's server name creates no statistic"


async def test_failed_handshakes_open_an_incident_only_until_the_partner_calls(fleets, tmp_path, session):
    acme, lab = fleets
    eu, stranger = acme.sites["eu"], make_pki(tmp_path / "other", ["lab"]).gateway("lab")

    async def fail():
        await connect(eu, client_context(stranger), SERVER_NAME)
        await connect(eu, client_context(verifies=True), SERVER_NAME)

    async def call_and_fail():
        assert (await ask(session, lab.sites["lab"], host="web.shop.acme.global"))[0] == 200
        for _ in range(5):
            await fail()

    observer = Observer(acme, fail)
    await observer.until({INCIDENT: "Anyone can send that server name"})
    observer.send = call_and_fail
    await observer.until({})
    await observer.stays_quiet()
    assert observer.partner_state() == "good"


async def test_only_an_envoy_that_starts_gets_the_log_and_no_new_agent_drains_it(tmp_path, monkeypatch):
    with monkeypatch.context() as older_agent:
        older_agent.setattr(_handshake_log, "_REQUIRED_EXTENSIONS", {"missing"})
        async with partner_fleets(tmp_path) as (acme, _):
            eu = acme.sites["eu"]
            skip_without_signals(eu)
            await acme.settle()
            older_agent.undo()

            async def has_log_after_agent_restart():
                before = await eu.envoy.counters("listener_manager.listener_(added|modified|removed)")
                await eu.server.stop()
                await eventually(lambda: not eu.status.connected, "the gateway is disconnected")
                await eu.restart_server()
                await eventually(lambda: eu.status.connected, "the gateway has reconnected")
                await acme.settle()
                assert await eu.envoy.counters("listener_manager.listener_(added|modified|removed)") == before
                has_log = "errors_of_handshakes" in await eu.envoy.get("/config_dump")
                assert eu.status.logs_handshakes == has_log
                return has_log

            assert not await has_log_after_agent_restart()
            await eu.envoy.kill()
            await eu.start_envoy()
            await eu.envoy.wait_listening("egress", "ingress", "public")
            await acme.settle()
            assert await has_log_after_agent_restart()
