# SPDX-License-Identifier: Apache-2.0
"""The program of an injected pod's init container. It needs neither the agent nor the Kubernetes API."""

import json
import os
import sys
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_network
from pathlib import Path

import msgspec

from gtm.model.errors import ConfigError
from gtm.model.interception import CaptureRules
from gtm.runtime.files.atomic import replace_file
from gtm.xds.injection.config import ADMIN_PORT, BUNDLE_FILE, CONFIG_DIRECTORY, POD_INFO_DIRECTORY, PodConfig
from gtm.xds.injection.probe_listeners import probe_cluster, probe_listener
from gtm.xds.sidecar.bootstrap import render_sidecar_bootstrap, render_sidecar_secrets
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm_agent.sidecars.packet_rules import install_nftables_rules, ip_families


def main() -> None:
    try:
        config = msgspec.json.decode(os.environ["GTM_POD_CONFIG"], type=PodConfig)
        write_bootstrap(config, os.environ, Path(CONFIG_DIRECTORY), Path(POD_INFO_DIRECTORY))
        install_nftables_rules(capture_rules(config, os.environ))
    except (ConfigError, OSError, msgspec.DecodeError) as error:
        sys.exit(f"cannot set up the gtm sidecar: {error}")


def capture_rules(config: PodConfig, environment: Mapping[str, str]) -> CaptureRules:
    excluded_networks = list(config.excluded_outbound_networks)
    with suppress(ValueError):  # Some providers set a host name. The sidecar passes those calls through.
        excluded_networks.append(str(ip_network(environment.get("KUBERNETES_SERVICE_HOST", ""))))
    return CaptureRules(
        excluded_inbound_ports=(*config.excluded_inbound_ports, *config.probes_by_listener_port),
        excluded_outbound_ports=config.excluded_outbound_ports,
        excluded_outbound_networks=tuple(excluded_networks),
        included_outbound_networks=config.service_networks,
    )


def write_bootstrap(
    config: PodConfig, environment: Mapping[str, str], output_directory: Path, pod_info_directory: Path
) -> None:
    """Write bootstrap.json and the files that it refers to. Raises OSError."""
    agent = config.agent
    options = SidecarNodeMetadata(
        intercept=ip_families(),
        # The downward API writes one name="value" on each line.
        labels=",".join((pod_info_directory / "labels").read_text().replace('"', "").split()),
        named_ports=",".join(f"{name}={port}" for name, port in config.named_ports.items()),
        can_close_ports="true",
        probe_ports=",".join(map(str, config.kept_probe_ports)),
    )
    bootstrap = json.loads(
        render_sidecar_bootstrap(
            node_id=f"{environment['POD_NAME']}.{environment['POD_NAMESPACE']}",
            cluster=agent.cluster,
            agent_address=agent.address,
            admin_address=f"127.0.0.1:{ADMIN_PORT}",
            sds_files_directory=output_directory,
            options=options,
            memory_limit_bytes=int(environment["SIDECAR_MEMORY_LIMIT"]),
        )
    )
    resources = bootstrap["static_resources"]
    for port, target in config.probes_by_listener_port.items():
        resources.setdefault("listeners", []).append(probe_listener(environment["POD_IP"], port, target))
        resources["clusters"].append(probe_cluster(environment["POD_IP"], port, target))
    bundle_path = pod_info_directory / BUNDLE_FILE
    if not bundle_path.exists():  # Stored output of `gtm inject` may lack the annotation's file.
        bundle_path = output_directory / BUNDLE_FILE
    files = render_sidecar_secrets(
        cluster=agent.cluster,
        trust_domain=agent.trust_domain,
        bundle_path=bundle_path,
        token_path=pod_info_directory / "token",
    )
    files |= {BUNDLE_FILE: agent.bundle_pem, "bootstrap.json": json.dumps(bootstrap)}
    for name, content in files.items():
        replace_file(output_directory / name, content.encode(), 0o644)


if __name__ == "__main__":
    main()
