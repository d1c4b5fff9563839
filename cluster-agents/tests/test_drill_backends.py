# SPDX-License-Identifier: Apache-2.0
"""The Services whose pods a drill may delete."""

from gtm.model.ids import ServiceKey
from gtm_agent.leader import _backends_by_service
from gtm_agent.services import DiscoveredService, HostRoute


def test_the_service_of_a_host_has_only_the_backends_of_that_host():
    routes = tuple(
        HostRoute(host=f"{name}.example.com", load_balancers=(), backing_services=(f"shop/{name}",))
        for name in ("api", "www")
    )
    front, api, www = (ServiceKey("shop", name) for name in ("front", "api", "www"))
    service = DiscoveredService(
        key=front, ports=(), endpoints=(), backing_services=(str(api), str(www)), host_routes=routes
    )
    backends = _backends_by_service([service])
    assert backends[front] == [api, www]
    assert backends[ServiceKey("shop", "api-example-com")] == [api]
