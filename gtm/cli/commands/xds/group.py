# SPDX-License-Identifier: Apache-2.0
"""The table of `gtm xds` subcommands, in the order that the help lists them."""

import typer

from gtm.cli.lazy_commands import CommandTable, group_of

VERBS: CommandTable = {
    "status": (
        "commands.xds.gateway_status",
        "status",
        "Show each gateway's xDS state. Exits with 1 unless all gateways are SYNCED.",
    ),
    "config": (
        "commands.xds.envoy_config",
        "configuration",
        "Show each xDS resource sent to a gateway, and whether the gateway accepted it.",
    ),
    "log": (
        "commands.xds.log_levels",
        "log",
        "Show or set the log levels of a gateway's Envoys. Exits with 1 if an Envoy does not report them.",
    ),
    "bootstrap": (
        "commands.xds.envoy_config",
        "bootstrap",
        "Print an Envoy bootstrap that loads all configuration from the cluster's agent.",
    ),
}

app = typer.Typer(cls=group_of(VERBS), no_args_is_help=True)
