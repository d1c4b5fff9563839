# SPDX-License-Identifier: Apache-2.0
"""Compares the simulator's model of ejection with real gateways, request by request."""

from collections import Counter

import pytest

from tests.integration.gateways.mesh import apply, ask, running_mesh, within
from tests.simulation.data_plane import Routes
from tests.simulation.ejection import EjectingTraffic, Settings
from tests.simulation.resources import ENDPOINTS
from tests.simulation.scenario import Incident, Scenario, Site
from tests.simulation.truth import conditions_at
from tests.support.gateway_world import route, service_document

pytestmark = [pytest.mark.integration, pytest.mark.faults]

SETTINGS = Settings(base_ejection_s=3600, max_ejection_s=3600)
RULE = f"""
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: web}}
spec:
  host: web
  trafficPolicy:
    outlierDetection:
      consecutive5xxErrors: {SETTINGS.consecutive_errors}
      baseEjectionTime: {SETTINGS.base_ejection_s}s
      outlierDetectionHttpErrorCodes: [401, 503]
      splitExternalLocalOriginErrors: false
"""
# Each gateway gets one request per second. Only 401 and 503 count as errors.
SCENARIO = Scenario(
    sites=(Site("eu", "eu"), Site("us", "us")),
    incidents=(
        Incident("fast-5xx", 0, ENDPOINTS, "eu", status=503),
        Incident("fast-4xx", ENDPOINTS, 16, "eu", status=404),
        Incident("fast-5xx", 20, 20, "eu", status=503),
        Incident("fast-4xx", 40, SETTINGS.consecutive_errors, "us", status=401),
    ),
    rate=2,
    gray_settings=(("failureStatuses", (401,)),),
)
EU, US = (("eu", 100),), (("us", 100),)
ROUTES = Routes({}, {("eu", ""): (EU, US), ("us", ""): (US, EU)}, {})


async def serving_cluster(mesh, session, now_s):
    statuses = {item.cluster: item.status for item in SCENARIO.incidents if item.is_active(now_s)}
    for name, site in mesh.sites.items():
        for backend in site.backends["shop/web"]:
            backend.status = statuses.get(name, 200)
    _, _, body = await ask(session, mesh.sites["eu"], method="POST")
    # Envoy ejects on its main thread, which then serves this request.
    await mesh.sites["eu"].envoy.get("/ready")
    return body["backend"].partition("/")[0]


async def test_the_model_ejects_endpoints_then_the_peer_and_then_panics_as_envoy_does(tmp_path, pki, session):
    model, end_s = EjectingTraffic(SCENARIO, ROUTES, SETTINGS), SCENARIO.last_incident_end_s
    *local_shares, panic_share = (
        model.step(now_s, ROUTES, conditions_at(SCENARIO, now_s)).forwarded.get(("eu", "eu"), 0)
        for now_s in range(end_s + 1)
    )
    services = (service_document("shop/web", request=None),)
    routes = {"shop/web": (route("eu", {"eu": 100}, ["us"]), route("us", {"us": 100}, ["eu"]))}
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, routes, backends=ENDPOINTS) as mesh:
        await apply(mesh, RULE)
        served = [await serving_cluster(mesh, session, now_s) for now_s in range(end_s)]
        assert [int(name == "eu") for name in served] == pytest.approx(local_shares, abs=1e-6)
        in_panic = Counter([await serving_cluster(mesh, session, end_s) for _ in range(200)])
        assert within(in_panic["eu"], 200, panic_share), in_panic
