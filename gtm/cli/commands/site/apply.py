# SPDX-License-Identifier: Apache-2.0
"""`gtm site apply`: put site.yaml and this release into effect."""

from functools import partial
from typing import Annotated

import typer

from gtm import __version__
from gtm.cli.commands.fleet.options import print_progress
from gtm.cli.commands.traffic.drain_wait import ClusterDrainTracker
from gtm.cli.output import command, emit, print_stderr
from gtm.site import SiteError, gateway_restart
from gtm.site.apply import apply_site, own_record
from gtm.site.layout import Layout
from gtm.site.preflight import check_machine
from gtm.site.settings import read_settings


@command
async def apply(
    restart_gateway: Annotated[
        bool,
        typer.Option(
            "--restart-gateway",
            help="Restart Envoy during a drain. A gateway VM must be drained from a control VM first.",
        ),
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Do not wait for other VMs' releases or etcd members. With --restart-gateway, skip the "
            "drain too.",
        ),
    ] = False,
) -> None:
    """Put /etc/gtm/site.yaml and this release of gtm into effect on this VM.

    The command validates the settings, and restarts only the processes that changed. If one does not start,
    the previous settings return. Envoy keeps running. etcd restarts only while all other voters are healthy.
    With one or two voters, its restart always freezes routing for some seconds.

    To upgrade or roll back, install the release in a directory of its own, and run its `gtm site apply` on
    one VM after the other. Agents wait until all managers are upgraded, and managers until all agents are
    rolled back, so the command may ask you to repeat it.

    Exits with 1 if a process still needs a restart. A run that moves a process to another release exits with
    0 although Envoy, an agent or a manager has to wait, and `gtm site list` shows those on this VM.

    Examples: gtm site apply

    /opt/gtm-0.11/bin/gtm site apply
    """
    layout = Layout()
    settings = read_settings(layout)
    own_record(layout, settings)
    check_machine(settings, layout)
    result = await apply_site(layout, print_progress, ignore_order=force)
    if restart_gateway:
        track_drain = partial(ClusterDrainTracker, service_filter="", quiet=False)
        await gateway_restart.restart_gateway(layout, print_progress, track_drain, force=force)
        result.pending.pop("gateway", None)
    for message in result.pending.values():
        print_stderr(f"warning: {message}")
    if not result.is_success:
        raise SiteError(
            f"{layout.site_file} and gtm {__version__} are not fully in effect on {settings.name}."
        )
    if result.pending:
        emit(f"The change of {settings.name} to gtm {__version__} is not finished. See `gtm site list`.\n")
    else:
        emit(f"{settings.name} runs gtm {__version__} with the settings of {layout.site_file}.\n")
