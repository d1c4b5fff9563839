# SPDX-License-Identifier: Apache-2.0
"""The options and output of `gtm xds bootstrap --sidecar`."""

from pathlib import Path
from typing import Annotated

import typer

from gtm.cli.output import emit, invalid_value
from gtm.model.errors import ConfigError, WireError
from gtm.xds.sidecar.bootstrap import render_sidecar_bootstrap, render_sidecar_secrets
from gtm.xds.sidecar.node import DEFAULT_INBOUND, DEFAULT_OUTBOUND, SidecarNodeMetadata

SidecarBootstrapFlag = Annotated[
    bool,
    typer.Option(
        "--sidecar",
        help=(
            "Print the bootstrap of a workload's sidecar. Requires --agent (the agent's sidecars.listen), "
            "--trust-domain, --bundle, --workload-token and --secrets."
        ),
    ),
]
BundleOption = Annotated[
    Path | None,
    typer.Option("--bundle", metavar="FILE", help="With --sidecar, the cluster's trust bundle (PEM)."),
]
WorkloadTokenOption = Annotated[
    Path | None,
    typer.Option("--workload-token", metavar="FILE", help="With --sidecar, the workload's token file."),
]
ServiceOption = Annotated[
    str,
    typer.Option(
        "--service",
        metavar="NAME",
        help="With --sidecar, the service in the workload's namespace whose inbound ports to open.",
    ),
]
InboundAddressOption = Annotated[
    str,
    typer.Option(
        "--inbound",
        metavar="ADDRESS",
        help=f"With --sidecar, the address of the inbound ports. The default is {DEFAULT_INBOUND}.",
    ),
]
HttpProxyAddressOption = Annotated[
    str,
    typer.Option(
        "--outbound",
        metavar="ADDRESS:PORT",
        help=f"With --sidecar, the application's HTTP proxy. The default is {DEFAULT_OUTBOUND}.",
    ),
]


def reject_options(reason: str, value_by_flag: dict[str, object]) -> None:
    """Raise ConfigError for each of these options that has a value."""
    if errors := [f"{name}: {reason}" for name, value in value_by_flag.items() if value]:
        raise ConfigError(errors)


def emit_sidecar_bootstrap(
    *,
    cluster: str,
    node_id: str,
    trust_domain: str,
    agent_address: str,
    admin_address: str,
    sds_output_dir: Path | None,
    bundle_file: Path | None,
    token_file: Path | None,
    sidecar_options: dict[str, str],
    memory_limit_bytes: int = 0,
) -> None:
    """Print the bootstrap and write its SDS files. `sidecar_options` fills `SidecarNodeMetadata`."""
    required = {"--agent": agent_address, "--trust-domain": trust_domain, "--secrets": sds_output_dir}
    required |= {"--bundle": bundle_file, "--workload-token": token_file}
    reject_options("is required with --sidecar", {name: not value for name, value in required.items()})
    assert sds_output_dir is not None
    assert bundle_file is not None
    assert token_file is not None
    try:
        options = SidecarNodeMetadata.from_metadata(
            {name: value for name, value in sidecar_options.items() if value}
        )
    except WireError as error:
        raise ConfigError([str(error)]) from error
    with invalid_value("--agent, --admin"):
        text = render_sidecar_bootstrap(
            node_id=node_id or "sidecar",
            cluster=cluster,
            agent_address=agent_address,
            admin_address=admin_address,
            sds_files_directory=sds_output_dir,
            options=options,
            memory_limit_bytes=memory_limit_bytes,
        )
    files = render_sidecar_secrets(
        cluster=cluster,
        trust_domain=trust_domain,
        bundle_path=bundle_file.absolute(),
        token_path=token_file.absolute(),
    )
    sds_output_dir.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (sds_output_dir / name).write_text(content)
    emit(text)
