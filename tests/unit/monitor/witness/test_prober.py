# SPDX-License-Identifier: Apache-2.0
"""A process does not blame the gateways that it probes for its own limits: descriptors, CPU or TLS curves."""

import asyncio
import resource
import ssl
import time
from contextlib import contextmanager

import pytest

from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.trust_bundle import render_bundle
from gtm.model.ids import Side
from gtm.model.vote import AddressVote
from gtm.monitor.witness.http_probe import PublicProbe
from gtm.monitor.witness.local_gateways import LocalGatewayProbes
from gtm.monitor.witness.prober import Prober
from gtm.monitor.witness.settings import WitnessTiming
from gtm.monitor.witness.targets import ListenerTarget
from tests.support.checked_servers import KEEP_ALIVE_OK, Ca, Site, server_context
from tests.support.expiry import redate
from tests.support.pki import make_pki
from tests.support.ports import free_port
from tests.unit.monitor.witness.worlds import cluster, gateway, world


@contextmanager
def no_file_descriptors():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def test_a_probe_that_cannot_run_has_no_result():
    target = ListenerTarget(
        cluster="us", gateway="gw", listener=Side.PUBLIC, address="127.0.0.1", port=free_port()
    )
    prober = Prober(None, 90)
    assert not (await prober.probe([target]))[target].ok
    with no_file_descriptors():
        assert await prober.probe([target]) == {}
    assert prober.local_errors == {target: "out of file descriptors"}
    assert target in await prober.probe([target])
    assert not prober.local_errors


async def test_a_dns_node_keeps_its_own_results():
    saved = {"eu": {"up": AddressVote(True), "down": AddressVote(False, "HTTP 503")}}
    state = world([cluster("eu")], {"eu": [gateway(name, 0, free_port()) for name in saved["eu"]]})
    probes = LocalGatewayProbes("dns", WitnessTiming(unhealthy_threshold=1), saved)
    with no_file_descriptors():
        await probes.probe(state, ["eu"])
    assert probes.results == saved


async def test_a_stalled_process_does_not_use_up_the_timeout():
    async def respond_after_a_stall(reader, writer):
        await reader.read(1)
        if not stalls:
            time.sleep(2.1)  # noqa: ASYNC251 - stalls the loop
            stalls.append(True)
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        writer.close()

    stalls = []
    async with await asyncio.start_server(respond_after_a_stall, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        target = ListenerTarget(
            cluster="us", gateway="gw", listener=Side.PUBLIC, address="127.0.0.1", port=port
        )
        result = (await Prober(None, 2).probe([target]))[target]
    assert (result.ok, result.failure_reason) == (True, "")


@pytest.mark.parametrize("curve", ["prime256v1", "secp384r1", "X25519"])
async def test_a_public_listener_passes_with_any_curve(tmp_path, curve):
    context = server_context(Ca(tmp_path).issue())
    context.set_ecdh_curve(curve)
    async with Site().running(tls=context) as site:
        probe = PublicProbe("127.0.0.1", site.port)
        for _ in range(3):
            result = await probe.probe(90)
            assert result.ok, result.failure_reason
    assert not (await probe.probe(90)).ok


async def test_a_plaintext_listener_is_detected_with_one_extra_connection():
    """All connections of a probe share its timeout, so a third would fail a distant listener."""

    async def respond(reader, writer):
        requests.append(await reader.read(4096))
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        writer.close()

    requests = []
    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        probe = PublicProbe("127.0.0.1", server.sockets[0].getsockname()[1])
        assert (await probe.probe(90)).ok
    assert len(requests) == 2


async def test_every_probe_of_a_public_listener_makes_a_full_handshake(tmp_path):
    context = server_context(Ca(tmp_path).issue())
    async with Site(KEEP_ALIVE_OK).running(tls=context) as site:
        probe = PublicProbe("127.0.0.1", site.port)
        for _ in range(3):
            assert (await probe.probe(90)).ok
    assert site.resumed == [False] * 3


async def test_probes_return_to_the_cheap_curve_after_a_listener_failed_its_handshakes(tmp_path):
    def on_handshake(_socket, _name, _context):
        return ssl.ALERT_DESCRIPTION_INTERNAL_ERROR if is_broken else None

    class RecordingProbe(PublicProbe):
        async def _probe_once(self, context):
            contexts.append(context)
            return await super()._probe_once(context)

    contexts = []
    context = server_context(Ca(tmp_path).issue())
    context.sni_callback = on_handshake
    async with Site().running(tls=context) as site:
        probe = RecordingProbe("127.0.0.1", site.port)
        for is_broken in (False, False, True, False, False):
            assert (await probe.probe(90)).ok is not is_broken
    default, cheap = contexts[:2]
    assert cheap is not default
    assert contexts[-2:] == [default, cheap]


async def test_a_witness_with_an_expired_identity_blames_no_gateway(tmp_path):
    pki = make_pki(tmp_path, ["us"])
    gateway_identity = pki.gateway("us").load()
    target = ListenerTarget(
        cluster="us",
        gateway="gw",
        listener=Side.INGRESS,
        address="127.0.0.1",
        port=free_port(),
        server_name="gateway.test",
        spiffe_id=str(gateway_identity.spiffe_id),
        spiffe_bundle_json=render_bundle(gateway_identity.bundle),
    )
    redate(pki, pki.manager(), -3600, -60)
    prober = Prober(IdentityFiles(pki.manager().directory, allow_expired=True), 90)
    assert await prober.probe([target]) == {}
    assert "certificate has expired" in prober.local_errors[target]
    pki.renew(pki.manager())
    assert not (await prober.probe([target]))[target].ok
