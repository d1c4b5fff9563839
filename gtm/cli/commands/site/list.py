# SPDX-License-Identifier: Apache-2.0
"""`gtm site list`: show each VM's role, vote and version."""

from msgspec.structs import replace
from rich.console import Console

from gtm.cli.output import Output, OutputOption, command, make_table, show
from gtm.site.apply import pending_restart_notes
from gtm.site.layout import Layout
from gtm.site.overview import VmStatus, observe_fleet

_UNKNOWN = "unknown"


@command
async def list_vms(output: OutputOption = Output.TABLE) -> None:
    """List the fleet's VMs, with their roles, votes and versions.

    Run it as root. It works without a quorum. Each VM reports its version and its copy of the roster, the
    list of VMs, to the control VMs once a minute, so a change takes that long to show. It also names the
    processes on this VM that still need a restart.

    Example: gtm site list
    """
    layout = Layout()
    overview = await observe_fleet(layout)
    overview = replace(overview, notes=(*overview.notes, *pending_restart_notes(layout)))

    def print_table(console: Console) -> None:
        table = make_table(
            "name", "site", "role", "address", "state", "vote", "version", "roster", "reported"
        )
        for vm in overview.vms:
            table.add_row(*_row(vm))
        console.print(table)
        if overview.notes:
            console.print()
        for note in overview.notes:
            console.print(note, markup=False)

    show(overview, output, print_table)


def _row(vm: VmStatus) -> tuple[str, ...]:
    return (
        *(vm.name, vm.site, vm.role, vm.address, vm.state),
        {True: "yes", False: "no", None: _UNKNOWN}[vm.has_vote],
        vm.version or _UNKNOWN,
        {True: "current", False: "differs", None: _UNKNOWN}[vm.has_current_roster],
        _UNKNOWN if vm.report_age_s is None else f"{vm.report_age_s:.0f} s ago",
    )
