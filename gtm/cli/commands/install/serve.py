# SPDX-License-Identifier: Apache-2.0
"""`gtm serve` and `gtm dns node`: load the settings and run a manager or DNS node."""

import asyncio
import os
from pathlib import Path
from typing import Annotated

import typer
import uvloop

from gtm.cli.output import leaf_errors, sync_command
from gtm.manager.app import serve_until_signalled
from gtm.manager.settings import ManagerSettings
from gtm.model.errors import ConfigError, ListenError
from gtm.runtime.telemetry.log import configure_daemon_logging
from gtm.runtime.telemetry.responsive import tune_interpreter_for_latency
from gtm.settings.load import load_settings, log_ignored_variables

ConfigOption = Annotated[
    Path, typer.Option("--config", "-c", metavar="FILE", help="The settings file (manager.yaml).")
]


@sync_command
def serve(config: ConfigOption) -> None:
    """Run a manager, which plans routing from etcd and serves agents, the API and optionally DNS.

    Without `xds` in its settings, it serves no agents and is the same as `gtm dns node`.

    Example: gtm serve --config /etc/gtm/manager.yaml
    """
    run_app(load_settings(ManagerSettings, config, os.environ), config)


@sync_command
def dns_node(config: ConfigOption) -> None:
    """Run a DNS node, which computes its own plan from etcd and answers queries in worker processes.

    Example: gtm dns node --config /etc/gtm/dns.yaml
    """
    settings = load_settings(ManagerSettings, config, os.environ)
    if settings.dns is None:
        raise ConfigError([f"{config}: dns: is missing; a DNS node needs `dns: {{listen: [ADDRESS:53]}}`"])
    run_app(settings, config)


def run_app(settings: ManagerSettings, config_file: Path) -> None:
    """Run until a signal arrives. An unusable port or identity prints one message and exits with 2."""
    configure_daemon_logging(settings.log.level, use_json=settings.log.json_lines)
    log_ignored_variables(ManagerSettings, os.environ)
    tune_interpreter_for_latency()
    asyncio.run(_run(settings, config_file), loop_factory=uvloop.new_event_loop)


async def _run(settings: ManagerSettings, config_file: Path) -> None:
    try:
        await serve_until_signalled(settings)
    except* OSError as group:
        raise ConfigError(
            [_describe_os_error(settings, config_file, error) for error in leaf_errors(group)]
        ) from group


def _describe_os_error(settings: ManagerSettings, config_file: Path, error: OSError) -> str:
    """Describe an error, and name the setting that caused it if that is known."""
    text = str(error)
    address = error.address if isinstance(error, ListenError) else None
    sections = {"api.listen": settings.api, "health.listen": settings.health, "xds.listen": settings.xds}
    for name, section in sections.items():
        # asyncio names the address only in its message.
        if section and (str(section.listen) == address or str(section.listen.pair) in text):
            reason = error.strerror or text
            return (
                f"{config_file}: {name}: {section.listen}: "
                f"in use, or not an address of this machine ({reason})"
            )
    prefix = f"{error.filename}: " if error.filename else ""
    return f"{config_file}: {prefix}{error.strerror or error}"
