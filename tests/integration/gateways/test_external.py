# SPDX-License-Identifier: Apache-2.0
"""A cluster with an external gateway, which other gateways call and witnesses probe."""

from dataclasses import replace

import aiohttp
import pytest

from gtm.identity.trust_bundle import render_bundle
from gtm.monitor.witness.prober import Prober
from gtm.monitor.witness.targets import gateway_listener_targets
from tests.integration.gateways.mesh import Mesh, ask
from tests.support.envoy import Envoy, eventually
from tests.support.external_gateway import external_bootstrap
from tests.support.gateway_world import route
from tests.support.pki import LabPki, cluster_trust_domain

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("alpn", [("h2", "http/1.1"), ("http/1.1",), ()])
async def test_an_external_gateway_serves_callers_and_passes_witness_probes(
    mesh: Mesh, session: aiohttp.ClientSession, pki: LabPki, alpn: tuple[str, ...]
) -> None:
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    assert us.envoy is not None
    await us.envoy.kill()
    bootstrap = external_bootstrap(
        cluster="us",
        address=us.address,
        ports=us.ports,
        admin=us.admin,
        hosts=["web.shop.global", "web.example.com"],
        endpoints=[(backend.address, backend.port) for backend in us.backends["shop/web"]],
        identity=pki.gateway("us").directory,
        trust_bundle=pki.clusters["eu"].bundle().pem() + pki.control.bundle().pem(),
        alpn=alpn,
    )
    us.envoy = await Envoy.start(us.folder / "external", bootstrap, us.admin)
    await us.envoy.wait_listening("ingress", "public")
    mesh.fleet = replace(mesh.fleet, routes={"shop/web": (route("eu", {"us": 100}),)})
    eu.publish(mesh.fleet)

    async def is_moved() -> bool:
        _, headers, _ = await ask(session, eu)
        return headers["x-gtm-cluster"] == "us"

    await eventually(is_moved, "us serves eu's callers")
    status, _, body = await ask(session, eu)
    assert status == 200
    assert str(body["backend"]).startswith("us/")
    prober = Prober(pki.manager(), 5.0)
    domain = cluster_trust_domain("us")
    bundle = render_bundle(pki.clusters["us"].bundle())
    outcomes = await prober.probe(gateway_listener_targets("us", us.gateway, domain, bundle))
    prober.close()
    assert len(outcomes) == 2
    assert all(outcome.ok for outcome in outcomes.values()), outcomes
