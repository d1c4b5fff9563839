# SPDX-License-Identifier: Apache-2.0
"""`gtm doctor`: prints the risks that a manager finds in the fleet, with their fixes."""

import typer
from rich.console import Console
from rich.text import Text

from gtm.cli.commands.inspect.status import print_etcd_size
from gtm.cli.output import EXIT_FAILED, ApiAccess, Output, OutputOption, api_command, make_grid, show

DOCTOR_TIMEOUT_S = 1800.0
"""Long enough to simulate the loss of each of 100 clusters with 1,000 services."""


@api_command
async def doctor(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """Find failures that the fleet would not survive, and suggest fixes. Exits with 1 if it finds any.

    The checks cover losses that would leave a service unserved or go undetected; gateways, managers and DNS
    nodes without redundancy; etcd members that share a host; etcd's space, authentication and peer ports;
    expiring certificates and trust bundles; clock and version skew; pending deletions; pods that lack
    their sidecar; and NetworkPolicies that conflict with the gateways. For current failures, use
    `gtm status`.

    Examples:

    gtm doctor

    gtm doctor -o json | jq -r '.risks[].what'
    """
    async with access.connect() as client:
        diagnosis = await client.get("doctor", DOCTOR_TIMEOUT_S)

    def print_table(console: Console) -> None:
        for risk in diagnosis["risks"]:
            remedy, _, manifests = risk["remedy"].partition("\n")
            console.print(make_grid((Text("!", style="red"), risk["what"]), ("", Text(remedy, "dim"))))
            if manifests:
                console.print(Text(manifests), soft_wrap=True)  # Wrapping would break the YAML.
        if not diagnosis["risks"]:
            console.print(f"nothing found ({', '.join(diagnosis['checked'])})")
        print_etcd_size(diagnosis, console)

    show(diagnosis, output, print_table)
    if diagnosis["risks"]:
        raise typer.Exit(EXIT_FAILED)
