# SPDX-License-Identifier: Apache-2.0
"""Writes the CA, tokens, bootstraps and manifests of the lab's optional sidecars."""

import hashlib
import secrets
from pathlib import Path

from gtm.identity.ca.authority import Authority
from gtm.lab.topology import ClusterLayout, SidecarLayout, Topology
from gtm.xds.sidecar.bootstrap import render_sidecar_bootstrap, render_sidecar_secrets
from gtm.xds.sidecar.node import SidecarNodeMetadata

WORKLOAD_DOMAIN = "workloads.lab.gtm.internal"
PAYMENTS_HOST = "payments.shop.global"

_MANIFESTS = """\
---
apiVersion: gtm.internal/v1alpha1
kind: WorkloadIdentity
metadata: {{name: default}}
spec:
  enforce: true
  meshes: [{{trustDomain: {domain}, trustBundle: "{bundle}"}}]
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {{namespace: shop, name: payments}}
spec: {{ports: [{{name: http, port: 80}}]}}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {{namespace: shop, name: payments}}
spec:
  workloadSelector: {{labels: {{app: payments}}}}
  ingress: [{{port: {{number: {port}, protocol: HTTP}}, defaultEndpoint: "127.0.0.1:{application}"}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: payments}}
spec: {{host: payments, trafficPolicy: {{tls: {{mode: ISTIO_MUTUAL}}}}}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {{namespace: shop, name: payments}}
spec:
  selector: {{matchLabels: {{app: payments}}}}
  rules: [{{from: [{{source: {{principals: [cluster.local/ns/shop/sa/orders]}}}}]}}]
"""


def render_manifests(topology: Topology, workload_ca: Authority) -> str:
    """Return the manifests of a service behind a sidecar, which only the workload `orders` may call."""
    sidecars = [sidecar for cluster in topology.clusters for sidecar in cluster.sidecars]
    (server,) = [sidecar for sidecar in sidecars if sidecar.inbound_port]
    bundle = workload_ca.bundle().pem().decode().replace("\n", "\\n")
    return _MANIFESTS.format(
        domain=WORKLOAD_DOMAIN, bundle=bundle, port=server.inbound_port, application=server.application_port
    )


def write_sidecar(
    directory: Path, cluster: ClusterLayout, sidecar: SidecarLayout, agent_trust_bundle_file: Path
) -> dict[str, str]:
    """Write a sidecar's token and `bootstrap.json` to `directory`, and return its entry for `agent.yaml`."""
    directory.mkdir(mode=0o700)
    token = secrets.token_urlsafe(32)
    (directory / "token").write_text(token)
    files = render_sidecar_secrets(
        cluster=cluster.name,
        trust_domain=cluster.trust_domain,
        bundle_path=agent_trust_bundle_file,
        token_path=directory / "token",
    )
    files["bootstrap.json"] = render_sidecar_bootstrap(
        node_id=sidecar.name,
        cluster=cluster.name,
        agent_address=cluster.sidecar_xds_address,
        admin_address=f"{sidecar.address}:{sidecar.admin_port}",
        sds_files_directory=directory,
        options=SidecarNodeMetadata(
            service=sidecar.workload, inbound=sidecar.address, outbound=sidecar.proxy
        ),
    )
    for name, text in files.items():
        (directory / name).write_text(text)
    digest = hashlib.sha256(token.encode()).hexdigest()
    return {"namespace": "shop", "service_account": sidecar.workload, "token_sha256": digest}
