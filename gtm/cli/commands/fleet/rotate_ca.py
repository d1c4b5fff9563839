# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet rotate-ca`: replace the root CAs of an installed fleet."""

from functools import partial
from typing import Annotated

import typer

from gtm.cli.commands.fleet.options import (
    DEFAULT_FLEET_FILE,
    FleetFileOption,
    YesOption,
    confirm,
    print_progress,
)
from gtm.cli.output import command, duration_s
from gtm.installer.addresses import read_addresses
from gtm.installer.certificates.consumers import KubernetesConsumers, list_unmanaged_consumers
from gtm.installer.certificates.desired import RootRotationStage
from gtm.installer.certificates.inventory import managed_trust_domains
from gtm.installer.certificates.rotation import describe_roots, next_stage, rotate_roots
from gtm.installer.certificates.secret_store import SecretStore
from gtm.installer.cluster import cluster_clients, in_parallel
from gtm.installer.connection import connect_fleet
from gtm.installer.fleet_file import FleetFile, load_fleet_file
from gtm.installer.tie_breaker.machine import reject_root_rotation
from gtm.model.errors import ConfigError, GuardRefused


@command
async def rotate_ca(
    file: FleetFileOption = DEFAULT_FLEET_FILE,
    status: Annotated[bool, typer.Option("--status", help="Only show each root's expiry and stage.")] = False,
    stop_after: Annotated[
        int | None, typer.Option(min=1, max=3, metavar="STAGE", help="Stop after this stage.")
    ] = None,
    timeout: Annotated[str, typer.Option(help="How long each step may wait for pods and gateways.")] = "15m",
    yes: YesOption = False,
) -> None:
    """Replace the fleet's root CAs in three stages, or continue an interrupted rotation.

    Example: gtm fleet rotate-ca -f fleet.yaml
    """
    timeout_s = duration_s("--timeout", timeout)
    fleet = load_fleet_file(file)
    clusters = cluster_clients(fleet)
    domains = managed_trust_domains(fleet, await in_parallel(clusters, read_addresses))
    if not domains:
        raise ConfigError([f"{file}: cert-manager or SPIRE issues all certificates; rotate the roots there"])
    secrets = SecretStore(clusters, [secret for domain in domains for secret in domain.secrets])
    stored = await secrets.read()
    for line in describe_roots(domains, stored):
        print_progress(line)
    if status:
        return
    await reject_root_rotation(clusters)
    stage = next_stage(domains, stored)
    if stop_after is None or stop_after > stage:
        await _check_unattended(fleet, stage)
    confirm("Rotate these roots? etcd must restart, and identities from `gtm ca issue` stop working.", yes)
    consumers = KubernetesConsumers(fleet, clusters, partial(connect_fleet, fleet), print_progress, timeout_s)
    last_stage = RootRotationStage(stop_after or RootRotationStage.REMOVE_OLD_ROOT)
    await rotate_roots(domains, secrets, consumers, print_progress, timeout_s, last_stage)


async def _check_unattended(fleet: FleetFile, next_rotation_stage: RootRotationStage) -> None:
    """Raise GuardRefused if an operator has to act between the stages."""
    async with connect_fleet(fleet) as api:
        unmanaged = await list_unmanaged_consumers(fleet, api)
    if unmanaged:
        raise GuardRefused(
            f"This command cannot give the new roots to {', '.join(unmanaged)}. Nothing was changed. "
            f"Run one stage at a time; the next is --stop-after {next_rotation_stage.value} "
            "(see docs/operations/certificates.md)."
        )
