# SPDX-License-Identifier: Apache-2.0
"""The lab of `distance`: two sites, a backend in us, and minimal Envoy pairs from eu to us."""

import base64
import json
import sys
from functools import partial
from pathlib import Path
from typing import ClassVar, NamedTuple

import aiohttp

from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import IdentityRequest
from gtm.identity.sources.renewal import renew_due
from gtm.identity.spiffe_id import SpiffeId
from gtm.lab.lab import StartupMessageCallback
from gtm.lab.topology import ClusterLayout
from gtm.model.document_base import API_VERSION
from gtm.xds.resources.cluster.clusters import HTTP_OPTIONS
from gtm.xds.resources.names import WANTS_BBR
from tests.benchmarks import mtls
from tests.support.long_link import DefaultSettingsLab, edited_yaml
from tests.support.ports import free_port

GTM, HTTP2, HTTP1, HTTP1_BBR = "gtm", "http2", "http1", "http1_bbr"
REMOTE, STANDBY, DOWNLOADS, GRPC = "remote", "standby", "downloads", "grpc"
"""The services. Only STANDBY also runs in eu, which it prefers."""
HTTP2_OPTIONS = {
    HTTP_OPTIONS: {
        "@type": f"type.googleapis.com/{HTTP_OPTIONS}",
        "explicit_http_config": {"http2_protocol_options": {}},
    }
}
_ADDRESSES = {"eu": "127.0.10.91", "us": "127.0.11.91"}
_BACKEND = (
    f"import sys; sys.path.insert(0, {str(Path(__file__).parents[2])!r}); "
    "from tests.benchmarks.distance_backend import serve; serve(*sys.argv[1:])"
)


class Entry(NamedTuple):
    """The addresses at which a caller in eu reaches a pair. HTTP/1.1 cannot carry gRPC."""

    http: str
    grpc: str = ""


class DistanceLab(DefaultSettingsLab):
    witness_settings: ClassVar[dict] = {"probe": {"rise": 1}}  # This only shortens the start.

    def __init__(self, directory: Path, on_progress: StartupMessageCallback, *, bbr: bool) -> None:
        """With `bbr`, gtm's gateways and HTTP1_BBR ask for BBR, and the other pairs for CUBIC."""
        super().__init__(directory, on_progress, site_count=2)
        self._bbr = bbr
        self._http_port, self._grpc_port = free_port(), free_port()
        gateway = self.topology.cluster("eu").gateways[0]
        egress = f"{gateway.address}:{gateway.egress_port}"
        self.entries = {GTM: Entry(egress, egress)}

    def write_files(self) -> None:
        super().write_files()
        with edited_yaml(self.paths.documents) as documents:
            documents += [_global_service(name) for name in (REMOTE, STANDBY, DOWNLOADS, GRPC)]
        for site, names in (("eu", [STANDBY]), ("us", [REMOTE, STANDBY, DOWNLOADS, GRPC])):
            with edited_yaml(self.paths.services(site)) as (exports,):
                # The lab is ready only when its shop has endpoints.
                exports["services"] = [self._export(site, name) for name in ("web", "checkout", *names)]

    def _export(self, site: str, name: str) -> dict:
        port = self._grpc_port if name == GRPC else self._http_port
        endpoint = {"address": _ADDRESSES[site], "port": port, "zone": "a"}
        probe = {"probe": {"http": "/0", "rise": 1}} if name == STANDBY else {}
        return {"namespace": "shop", "name": name, "port": 80, "endpoints": [endpoint], **probe}

    async def start_backend(self, *_: object) -> None:
        """The shop's backends would only use CPU time."""

    async def start_agent(self, cluster: ClusterLayout) -> None:
        site = cluster.name
        arguments = [_ADDRESSES[site], str(self._http_port), str(self._grpc_port)]
        await self._launch(f"bench-{site}", site, "workload", [sys.executable, "-c", _BACKEND, *arguments])
        await super().start_agent(cluster)

    async def _launch_envoy(self, name: str, site: str, role: str, bootstrap: Path) -> None:
        if self._bbr and role != "control":
            _ask_for_bbr(bootstrap)
        await super()._launch_envoy(name, site, role, bootstrap)

    async def fail_standby_service_in_eu(self) -> None:
        await self.processes.kill("bench-eu")

    async def start_load(self) -> None:
        """Start the minimal pairs instead of the lab's usual load."""
        identity, ca = self.paths.identity("minimal"), self.paths.ca_dir(mtls.DOMAIN)
        Authority.create(ca, mtls.DOMAIN)
        spiffe_id = SpiffeId.of(mtls.DOMAIN, "gateway", "a")
        renew_due(ca, [IdentityRequest(output_directory=identity, spiffe_id=spiffe_id)])
        paths = [self._minimal_path(name, identity) for name in (HTTP1, HTTP2, GRPC, HTTP1_BBR)]
        for site in _ADDRESSES:
            admin_port, bootstrap = free_port(), self.paths.config(f"minimal-{site}").with_suffix(".json")
            listeners, clusters = zip(*(path[site] for path in paths), strict=True)
            bootstrap.write_text(mtls.static_bootstrap(admin_port, listeners, clusters))
            await self._launch_envoy(f"minimal-{site}", site, "control", bootstrap)
            await self._wait_until_ready(f"minimal-{site}", partial(_is_ready, admin_port))
        http1, http2, grpc, http1_bbr = (
            "{address}:{port_value}".format(**_socket(path["eu"][0])) for path in paths
        )
        self.entries |= {HTTP2: Entry(http2, grpc), HTTP1: Entry(http1), HTTP1_BBR: Entry(http1_bbr)}

    def _minimal_path(self, name: str, identity: Path) -> dict[str, tuple[dict, dict]]:
        """Return each site's listener and cluster. They use mutual TLS, and otherwise Envoy's defaults."""
        ingress_port = free_port()
        egress = mtls.static_listener(name, free_port(), name, None)
        peer = mtls.static_cluster(name, ingress_port, mtls.tls_socket("Upstream", identity))
        ingress = mtls.static_listener(name, ingress_port, name, mtls.tls_socket("Downstream", identity))
        backend = mtls.static_cluster(name, self._grpc_port if name == GRPC else self._http_port, None)
        _socket(ingress)["address"] = _ADDRESSES["us"]
        if self._bbr:
            algorithm = base64.b64encode(b"bbr" if name == HTTP1_BBR else b"cubic").decode()
            ingress["socket_options"] = [{"level": 6, "name": 13, "buf_value": algorithm}]
            peer["upstream_bind_config"] = {"socket_options": ingress["socket_options"]}
        for cluster, uses_http2 in ((peer, name in (HTTP2, GRPC)), (backend, name == GRPC)):
            endpoint = cluster["load_assignment"]["endpoints"][0]["lb_endpoints"][0]["endpoint"]
            _socket(endpoint)["address"] = _ADDRESSES["us"]
            if uses_http2:
                cluster["typed_extension_protocol_options"] = HTTP2_OPTIONS
        return {"eu": (egress, peer), "us": (ingress, backend)}


def _ask_for_bbr(bootstrap: Path) -> None:
    document = json.loads(bootstrap.read_text())
    document["node"]["extensions"].append({"name": WANTS_BBR, "category": "gtm"})
    bootstrap.write_text(json.dumps(document))


def _socket(listener_or_endpoint: dict) -> dict:
    return listener_or_endpoint["address"]["socket_address"]


async def _is_ready(admin_port: int) -> bool:
    async with aiohttp.request("GET", f"http://127.0.0.1:{admin_port}/ready") as response:
        return response.status == 200


def _global_service(name: str) -> dict:
    spec: dict = {"ports": [{"name": "main", "port": 80, "protocol": "GRPC" if name == GRPC else "HTTP"}]}
    if name == STANDBY:
        spec["routing"] = {"strategy": "failover", "order": ["eu", "us"]}
    metadata = {"namespace": "shop", "name": name}
    return {"apiVersion": API_VERSION, "kind": "GlobalService", "metadata": metadata, "spec": spec}
