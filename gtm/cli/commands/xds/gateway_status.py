# SPDX-License-Identifier: Apache-2.0
"""`gtm xds status`: show whether each gateway has its configuration."""

import typer

from gtm.api.decoding import decode
from gtm.cli.commands.inspect.status import gateways_table
from gtm.cli.output import EXIT_FAILED, ApiAccess, Output, OutputOption, api_command, show
from gtm.model.view_rows import GatewayRow


@api_command
async def status(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """Show each gateway's xDS state. Exits with 1 unless all gateways are SYNCED.

    The states are SYNCED, PENDING, NACK, DISCONNECTED and UNKNOWN. UNKNOWN means that the gateway was synced
    when its agent stopped reporting or the manager lost etcd.

    Example: gtm xds status
    """
    async with access.connect() as client:
        response = await client.get("gateways")
    rows = decode(list[GatewayRow], response)
    show(response, output, lambda console: console.print(gateways_table(rows)))
    if any(row.state != "SYNCED" for row in rows):
        raise typer.Exit(EXIT_FAILED)
