# SPDX-License-Identifier: Apache-2.0
"""`gtm xds log`: read and set the log levels of a gateway."""

from collections import defaultdict
from datetime import UTC, datetime
from typing import Annotated, get_args
from urllib.parse import quote

import typer
from rich.console import Console

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
from gtm.cli.output import (
    EXIT_FAILED,
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    invalid_value,
    make_table,
    show,
)
from gtm.model.errors import ConfigError
from gtm.model.log_levels import ALL_LOGGERS, DEFAULT_DURATION_S, MAX_DURATION_S, GatewayLogLevels, LogLevel
from gtm.model.syntax.quantity import parse_duration
from gtm.model.view_rows import GatewayRow

_LEVELS = get_args(LogLevel)


@api_command
async def log(
    access: ApiAccess,
    gateway: Annotated[
        str, typer.Argument(metavar="GATEWAY", help="The gateway's name, or CLUSTER/NAME if it is ambiguous.")
    ],
    level: Annotated[
        str | None,
        typer.Option(
            "--level",
            metavar="[LOGGER:]LEVEL,...",
            help=f"Set all loggers, or the named ones, to {', '.join(_LEVELS)}.",
        ),
    ] = None,
    duration: Annotated[
        str | None,
        typer.Option(
            "--for", metavar="DURATION", help="Restore the levels after this long: 5m by default, 1h at most."
        ),
    ] = None,
    reset: Annotated[bool, typer.Option("--reset", help="Restore the original levels now.")] = False,
    reason: Annotated[str, typer.Option("--reason", help="The reason, for the audit log.")] = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """Show or set the log levels of a gateway's Envoys. Exits with 1 if an Envoy does not report them.

    Setting levels needs the operator role and is audited. The debug and trace levels slow a gateway down, and
    write request headers, including credentials, to its log.

    Example: gtm xds log eu-gw-1 --level router:debug,http:debug --for 2m
    """
    if reset and level is not None:
        raise ConfigError(["--reset: cannot be combined with --level"])
    if duration is not None and level is None:
        raise ConfigError(["--for: needs --level"])
    override = None if level is None else {"levels": _parse_levels(level), "for_s": _parse_for(duration)}
    async with access.connect() as client:
        path = await _log_levels_api_path(client, gateway)
        if override:
            response = await client.post(path, {**override, "reason": reason})
        else:
            response = await (client.delete(path, {"reason": reason}) if reset else client.get(path))
    report = decode(GatewayLogLevels, response)
    show(response, output, lambda console: _print_log_levels(console, report))
    if any(replica.error for replica in report.replicas.values()):
        raise typer.Exit(EXIT_FAILED)


def _parse_levels(text: str) -> dict[str, str]:
    levels = {}
    for entry in text.split(","):
        logger, _, level = entry.strip().rpartition(":")
        level = "warning" if level == "warn" else level
        if level not in _LEVELS:
            raise ConfigError([f"--level: {level!r} is not a log level; use {', '.join(_LEVELS)}"])
        levels[logger or ALL_LOGGERS] = level
    return levels


def _parse_for(text: str | None) -> float:
    with invalid_value("--for"):
        for_s = DEFAULT_DURATION_S if text is None else float(parse_duration(text))
    if not 1 <= for_s <= MAX_DURATION_S:
        raise ConfigError(["--for: must be between 1s and 1h"])
    return for_s


async def _log_levels_api_path(client: ApiClient, gateway: str) -> str:
    gateways = [(row.cluster, row.gateway) for row in decode(list[GatewayRow], await client.get("gateways"))]
    matches = [(cluster, name) for cluster, name in gateways if gateway in {name, f"{cluster}/{name}"}]
    if not matches:
        raise ConfigError([f"{gateway}: there is no such gateway; see `gtm xds status`"])
    if len(matches) > 1:
        raise ConfigError([f"{gateway}: several clusters have this gateway; write CLUSTER/{gateway}"])
    return f"gateways/{'/'.join(map(quote, matches[0]))}/log"


def _print_log_levels(console: Console, report: GatewayLogLevels) -> None:
    table = make_table("envoy", "level", "loggers")
    for node_id, replica in report.replicas.items():
        loggers = defaultdict(list)
        for name, level in replica.levels.items():
            loggers[level].append(name)
        groups = sorted(loggers.items(), key=lambda group: len(group[1]))
        for level, names in groups[:-1]:
            table.add_row(node_id, level, ", ".join(names))
        if groups:
            table.add_row(node_id, groups[-1][0], "all others" if len(groups) > 1 else "all")
        else:
            table.add_row(node_id, "unknown", replica.error)
    console.print(table)
    if report.until_s is not None:
        until = datetime.fromtimestamp(report.until_s, UTC)
        console.print(f"The original levels return at {until:%H:%M:%S} UTC.")
