# SPDX-License-Identifier: Apache-2.0
"""`gtm config check|show`: validate and display a manager's or DNS node's settings."""

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Annotated

import typer
import yaml
from rich.console import Console

from gtm.api.auth.tokens import AccessFileWatcher
from gtm.cli.output import Output, OutputOption, emit, print_stderr, show, sync_command
from gtm.dns.ipc.state_dir import load_cookie_secrets, load_tsig_keys
from gtm.dns.transport.tls import ReloadingCertificate
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.manager.settings import ManagerSettings
from gtm.model.errors import ConfigError
from gtm.runtime.files.encoding import read_text
from gtm.settings.load import LoadedSettings, check_files, ignored_variable_warnings, load_with_origins

app = typer.Typer(no_args_is_help=True)
SettingsFileArgument = Annotated[
    Path, typer.Argument(metavar="FILE", help="A manager.yaml. For agents, use `gtm-agent --check`.")
]


@app.command()
@sync_command
def check(file: SettingsFileArgument) -> None:
    """Validate a manager's or DNS node's settings and the files that they name. Exits with 2 on errors.

    Example: gtm config check /etc/gtm/manager.yaml
    """
    settings = _load(file).settings
    errors = list(check_files(settings, str(file)))
    loaders: list[Callable[[], object]] = []
    if settings.identity.spire is None:  # with SPIRE, the process fills the directory at startup
        loaders.append(IdentityFiles(settings.identity.dir).load)
    if settings.api.access_file and settings.api.access_file.exists():
        loaders.append(partial(AccessFileWatcher, settings.api.access_file))
    loaders += [
        IdentityFiles(endpoint.identity.dir).load
        for endpoint in settings.bundle_endpoints
        if endpoint.identity and endpoint.identity.spire is None
    ]
    if settings.dns:
        loaders.append(partial(load_tsig_keys, settings.dns.tsig_key_files))
        if settings.dns.cookies.enabled:
            loaders.append(partial(load_cookie_secrets, settings.dns.cookies.secret_files))
        if (tls := settings.dns.tls) and not errors and (tls.listen or tls.quic or tls.https):
            errors += filter(None, [ReloadingCertificate(str(tls.certificate), str(tls.key)).error])
    for load in loaders:
        try:
            load()
        except ConfigError as error:
            errors += error.faults
    if errors:
        raise ConfigError(errors)
    emit(f"{file}: valid\n")


@app.command("show")
@sync_command
def show_settings(file: SettingsFileArgument, output: OutputOption = Output.TABLE) -> None:
    """Show each setting's value and its origin: the default, the file or the environment.

    Example: gtm config show /etc/gtm/manager.yaml
    """
    rows = _load(file).show()
    entries = [
        {
            "path": row.path,
            "value": yaml.safe_load(row.value),
            "origin": row.origin.value,
            "source": row.origin_name,
        }
        for row in rows
    ]

    def print_table(console: Console) -> None:
        width = max(len(row.path) for row in rows)
        for row in rows:
            # Keep paths whole so that they can be copied. The terminal wraps long lines.
            console.print(f"{row.path:<{width}}  {row.origin.value:<11}  {row.value}", soft_wrap=True)

    show(entries, output, print_table)


def _load(settings_file: Path) -> LoadedSettings[ManagerSettings]:
    for warning in ignored_variable_warnings(ManagerSettings, os.environ):
        print_stderr(f"warning: {warning}")
    try:
        return load_with_origins(ManagerSettings, settings_file, os.environ)
    except ConfigError as error:
        hint = _wrong_file_hint(settings_file)
        raise ConfigError([hint] if hint else error.faults) from error


def _wrong_file_hint(file: Path) -> str:
    """Return a hint if the file has resources or belongs to an agent, or '' if it could be a manager's."""
    try:
        first_document = next(yaml.safe_load_all(read_text(file)), None)
    except OSError, ValueError, yaml.YAMLError:
        return ""
    keys = set(first_document) if isinstance(first_document, dict) else set()
    if {"apiVersion", "kind"} <= keys:
        return f"{file}: this file has resources, not settings; check it with `gtm analyze -f {file}`"
    if keys and keys <= {"services"}:
        return (
            f"{file}: this is an agent's services file; check it with `gtm-agent --config agent.yaml --check`"
        )
    if keys & {"cluster", "managers", "sources", "gateways"} and "name" not in keys:
        return f"{file}: this is an agent's file; check it with `gtm-agent --config {file} --check`"
    return ""
