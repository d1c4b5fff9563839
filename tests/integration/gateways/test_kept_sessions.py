# SPDX-License-Identifier: Apache-2.0
"""A probe that keeps its TLS session fails in the same round as a probe that makes a full handshake."""

import json
from contextlib import closing

import pytest

from gtm.witness._kept_session import _KeptSessionProbe
from gtm.witness.http_probe import PublicProbe
from tests.integration.gateways.mesh import running_mesh
from tests.support.checked_servers import Ca
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document

pytestmark = pytest.mark.integration


def key_pair(directory, days=90, use_rsa=False):
    pem = Ca(directory, use_rsa=use_rsa).issue(days=days).read_bytes()
    start = pem.index(b"-----BEGIN CERTIFICATE")
    return pem[start:], pem[:start]


@pytest.fixture
async def mesh(tmp_path, pki, request):
    services = (service_document("shop/web", ["web.example.com"]),)
    routes = {"shop/web": (route("eu", {"eu": 100}, []),)}
    keys = {"eu": key_pair(tmp_path, use_rsa=getattr(request, "param", "") == "RSA")}
    async with running_mesh(tmp_path, pki, ["eu"], services, routes, public_keys=keys) as mesh:
        await until_accepting(mesh.sites["eu"])
        yield mesh


@pytest.fixture
def site(mesh):
    return mesh.sites["eu"]


@pytest.fixture
async def probe(site):
    with closing(_KeptSessionProbe(site.address, site.ports["public"])) as probe:
        for _ in range(5):
            assert (await probe.probe(90)).ok
        assert await counter(site, "ssl.handshake") == 1
        yield probe


async def until_accepting(site):
    """Envoy lists its listeners before its workers accept connections."""

    async def has_workers():
        return any((await site.envoy.counters("listener_manager.workers_started")).values())

    await eventually(has_workers, "Envoy's workers")


async def counter(site, name):
    (value,) = (await site.envoy.counters(f"^listener.*(public|{site.ports['public']}).{name}$")).values()
    return value


async def full_probe(site, timeout_s=90):
    return await PublicProbe(site.address, site.ports["public"]).probe(timeout_s)


async def until_full_probes_fail(site, timeout_s):
    async def fails():
        return not (await full_probe(site, timeout_s)).ok

    await eventually(fails, "a failure of the public listener")


@pytest.mark.parametrize("mesh", ["ECDSA", "RSA"], indirect=True)
@pytest.mark.usefixtures("probe")
async def test_envoy_counts_no_tls_errors(site):
    assert await counter(site, "ssl.connection_error") == 0


@pytest.mark.parametrize("command", ["drain_listeners", "healthcheck/fail"])
async def test_a_closed_or_unready_listener_fails_the_next_probe(site, probe, session, command):
    async with session.post(f"http://{site.admin}/{command}") as response:
        assert response.ok
    await until_full_probes_fail(site, 5)
    assert not (await probe.probe(5)).ok


async def test_a_listener_at_its_connection_limit_fails_the_next_probe(site):
    limit = {"name": "limit", "static_layer": {"envoy.resource_limits.listener.public.connection_limit": 1}}
    site.arguments = ("--config-yaml", json.dumps({"layered_runtime": {"layers": [limit]}}))
    await site.envoy.kill()
    await site.start_envoy()
    await until_accepting(site)
    with closing(_KeptSessionProbe(site.address, site.ports["public"])) as probe:
        assert (await probe.probe(90)).ok
        assert not (await full_probe(site)).ok
        assert not (await probe.probe(90)).ok


async def test_a_frozen_gateway_fails_the_next_probe(site, probe):
    site.envoy.stop()
    await until_full_probes_fail(site, 0.5)
    assert not (await probe.probe(0.5)).ok
    site.envoy.cont()
    assert (await probe.probe(90)).ok


async def test_a_killed_gateway_fails_the_next_probe(site, probe):
    await site.envoy.kill()
    assert not (await probe.probe(90)).ok


@pytest.mark.parametrize("days", [90, -1])
async def test_a_replaced_certificate_gets_a_full_handshake(mesh, site, probe, tmp_path, days):
    """Neither probe verifies the certificate, so an expired one passes both."""
    site.public_keys = key_pair(tmp_path, days)
    site.refresh()
    await mesh.settle()
    assert (await probe.probe(90)).ok
    assert await counter(site, "ssl.handshake") == 2
    assert (await full_probe(site)).ok
