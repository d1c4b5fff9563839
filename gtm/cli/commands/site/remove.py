# SPDX-License-Identifier: Apache-2.0
"""`gtm site remove`: take a VM out of the fleet."""

from functools import partial
from typing import Annotated

import typer

from gtm.cli.commands.fleet.options import print_progress
from gtm.cli.commands.traffic.drain_wait import ClusterDrainTracker
from gtm.cli.output import command, emit
from gtm.site.layout import Layout
from gtm.site.remove import RemovalRequest, remove_vm

_Lost = Annotated[bool, typer.Option("--lost", help="The VM is gone for good, so skip its drain.")]
_Force = Annotated[
    bool, typer.Option("--force", help="Continue although a safety check fails. Clients can fail.")
]


@command
async def remove(
    name: Annotated[str, typer.Argument(metavar="NAME", help="The VM, or an open invitation.")],
    lost: _Lost = False,
    force: _Force = False,
) -> None:
    """Drain a VM and remove it from the fleet, or cancel its invitation.

    Run it as root on another control VM, and then run `gtm site leave` on the removed VM. It changes nothing
    if the drain would be unsafe, a single-active service is active there, or a DnsZone lists the VM as a name
    server. It waits up to 15 minutes for the drain, and removes the VM's registered servers too. If it is
    interrupted, run it again.

    Examples: gtm site remove us; gtm site remove us --lost
    """
    track_drain = partial(ClusterDrainTracker, service_filter="", quiet=False)
    request = RemovalRequest(name=name, track_drain=track_drain, is_lost=lost, force=force)
    steps = await remove_vm(Layout(), request, print_progress)
    emit("".join(f"{line}\n" for line in (f"{name} is removed.", *steps)))
