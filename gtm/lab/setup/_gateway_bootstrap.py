# SPDX-License-Identifier: Apache-2.0
"""Writes the bootstrap file of a lab's gateway."""

from pathlib import Path

from gtm.lab.setup.config_files import LabPaths
from gtm.lab.topology import ClusterLayout, GatewayLayout
from gtm.model.locality import Locality
from gtm.xds.gateway.bootstrap import render_bootstrap, render_file_secrets


def write_gateway_bootstrap(
    paths: LabPaths, cluster: ClusterLayout, gateway: GatewayLayout, memory_limit_bytes: int
) -> Path:
    """Write the bootstrap and the secret files that it names, and return the bootstrap's path."""
    identity = paths.identity(f"agent-{cluster.name}") / "gateway"
    bootstrap = paths.config(gateway.name).with_suffix(".json")
    secrets_dir = bootstrap.with_suffix(".secrets")
    secrets_dir.mkdir(exist_ok=True)
    files = render_file_secrets(
        cluster=cluster.name, trust_domain=cluster.trust_domain, identity_directory=identity
    )
    for name, text in files.items():
        (secrets_dir / name).write_text(text)
    bootstrap.write_text(
        render_bootstrap(
            node_id=gateway.name,
            cluster=cluster.name,
            trust_domain=cluster.trust_domain,
            locality=Locality(cluster.name, gateway.zone),
            agent_address=cluster.agent_xds_address,
            identity_source=identity,
            admin_address=f"{gateway.address}:{gateway.admin_port}",
            sds_files_directory=secrets_dir,
            memory_limit_bytes=memory_limit_bytes,
        )
    )
    return bootstrap
