# SPDX-License-Identifier: Apache-2.0
"""The options, progress output and confirmation that the `gtm fleet` commands share."""

import sys
from pathlib import Path
from typing import Annotated

import typer

from gtm.cli.output import emit
from gtm.cli.prompt import ask_yes_or_no
from gtm.model.errors import ConfigError, GtmError

DEFAULT_FLEET_FILE = Path("fleet.yaml")
FleetFileOption = Annotated[Path, typer.Option("--file", "-f", metavar="FILE", help="The fleet file.")]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]


def print_progress(line: str) -> None:
    emit(f"{line}\n")


def confirm(question: str, assume_yes: bool) -> None:
    """Return if the operator agrees or passed --yes. Raises GtmError otherwise."""
    if assume_yes:
        return
    if not sys.stdin.isatty():
        raise ConfigError([f"{question} Pass --yes to confirm. Nothing was changed."])
    if not ask_yes_or_no(question):
        raise GtmError("Nothing was changed.")
