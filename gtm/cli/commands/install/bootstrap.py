# SPDX-License-Identifier: Apache-2.0
"""`gtm bootstrap etcd|remove-agent`: manage users and roles in etcd."""

from pathlib import Path
from typing import Annotated

import grpc
import typer

from gtm.cli.output import command, dial_address, duration_s, emit, invalid_value
from gtm.identity.ca_file import read_ca_file
from gtm.identity.sources.expiry import require_valid_etcd
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.runtime.telemetry.log import configure_logging
from gtm.store.etcd.channel import EtcdChannel
from gtm.store.etcd.rbac import bootstrap_etcd, remove_agent
from gtm.store.keys import DEFAULT_PREFIX

app = typer.Typer(no_args_is_help=True)
EtcdEndpointOption = Annotated[str, typer.Option("--endpoint", metavar="HOST:PORT", help="Any etcd member.")]
EtcdRootIdentityOption = Annotated[
    Path, typer.Option("--identity", metavar="DIR", help="The root identity's directory.")
]
_EtcdCaOption = Annotated[
    Path | None,
    typer.Option("--etcd-ca", metavar="FILE", help="The CA of etcd's certificate, if not the identity's CA."),
]


async def _connect_etcd(endpoint: str, identity_dir: Path, etcd_ca: Path | None) -> EtcdChannel:
    address = dial_address("--endpoint", endpoint)
    identity = IdentityFiles(identity_dir).load()
    with invalid_value("--etcd-ca"):
        roots = read_ca_file(etcd_ca) if etcd_ca else identity.bundle_pem
    await require_valid_etcd([address], identity.svid_path, identity.key_path)
    return EtcdChannel(address, grpc.ssl_channel_credentials(roots, identity.key_pem, identity.chain_pem))


@app.command("remove-agent")
@command
async def remove(
    cluster: Annotated[str, typer.Argument(metavar="CLUSTER", help="The agent's cluster.")],
    endpoint: EtcdEndpointOption,
    identity: EtcdRootIdentityOption,
    etcd_ca: _EtcdCaOption = None,
    next_generation: Annotated[
        int,
        typer.Option(
            "--next-generation",
            metavar="N",
            min=0,
            max=999_999_999,
            help="Never restore this user. The cluster's next agent needs the common name agent-CLUSTER.N.",
        ),
    ] = 0,
) -> None:
    """Remove an agent's etcd user and role, which revokes its certificate's access to etcd.

    Example: gtm bootstrap remove-agent eu --endpoint etcd-1:2379 --identity root/
    """
    connection = await _connect_etcd(endpoint, identity, etcd_ca)
    try:
        result = await remove_agent(connection.channel, cluster, next_generation)
    finally:
        await connection.channel.close()
    emit("".join(f"{change}\n" for change in result.change_messages or ("nothing to change",)))


@app.command()
@command
async def etcd(
    endpoint: EtcdEndpointOption,
    identity: EtcdRootIdentityOption,
    cluster: Annotated[
        list[str] | None,
        typer.Option("--cluster", help="Create a user for this cluster's agent. Repeatable."),
    ] = None,
    dns_node: Annotated[
        list[str] | None, typer.Option("--dns-node", help="A DNS node's name. Repeatable.")
    ] = None,
    prefix: Annotated[
        str, typer.Option("--prefix", help="The prefix of gtm's keys in etcd.")
    ] = DEFAULT_PREFIX,
    wait: Annotated[
        str, typer.Option("--wait", metavar="DURATION", help="How long to wait for etcd to start.")
    ] = "0s",
    etcd_ca: _EtcdCaOption = None,
) -> None:
    """Create etcd users and roles, one for each agent, and enable authentication. Safe to run again.

    Example: gtm bootstrap etcd --endpoint etcd-1:2379 --identity root/ --cluster eu --dns-node dns-1
    """
    timeout_s = duration_s("--wait", wait)
    configure_logging("warning")  # each change is also logged, at level info
    connection = await _connect_etcd(endpoint, identity, etcd_ca)
    try:
        result = await bootstrap_etcd(
            connection.channel, prefix, cluster or (), dns_nodes=dns_node or (), timeout_s=timeout_s
        )
    finally:
        await connection.channel.close()
    emit("".join(f"{change}\n" for change in result.change_messages or ("nothing to change",)))
