# SPDX-License-Identifier: Apache-2.0
"""An injected caller in eu, which dials the bystanders' cluster IPs through the real packet rules."""

from contextlib import asynccontextmanager

from gtm.model.interception import ExportedKubernetesService
from tests.bystander.clients import TcpPath, TrafficPath
from tests.bystander.manifests import DATABASE, GRPC_PORT, LOCAL, NEIGHBOUR, PROTECTED, TCP_PORT, Service
from tests.support.agent_sidecars import injected_sidecar

_CLUSTER_IP = "172.30.0.10"
_SERVICE = ExportedKubernetesService(
    key=LOCAL.key,
    intercepted_cluster_ips=(_CLUSTER_IP,),
    selector=frozenset(),
    target_ports=((80, 80), (GRPC_PORT, GRPC_PORT)),
)
_IMPORTED_IPS = {
    service.key: f"172.30.0.{number}"
    for number, service in enumerate((*PROTECTED, NEIGHBOUR, DATABASE), start=20)
}


def imported_path(service: Service) -> TcpPath:
    """Return the path to the Service `gtm-NAME`. It works only while the port needs an identity."""
    return TcpPath(f"eu-injected>gtm-{service.name}", _IMPORTED_IPS[service.key], TCP_PORT)


@asynccontextmanager
async def injected_caller(fleet):
    """Run the sidecar, and yield the HTTP path through it. The lab must run in `intercepted_network`."""
    site = fleet.topology.cluster("eu")
    async with injected_sidecar(
        fleet.paths.root / "injected-sidecar",
        fleet.paths.config("agent-eu"),
        token=(fleet.paths.identity(site.sidecars[0].name) / "token").read_text(),
        egress_addresses={(gateway.address, gateway.egress_port) for gateway in site.gateways},
        exported=[_SERVICE],
        imported_ips=_IMPORTED_IPS,
    ):
        yield TrafficPath(f"eu-injected>{LOCAL.name}", _CLUSTER_IP, 80, LOCAL.name, grpc_port=GRPC_PORT)
