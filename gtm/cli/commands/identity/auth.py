# SPDX-License-Identifier: Apache-2.0
"""`gtm whoami` and `gtm token new`: API identities and bearer tokens."""

import json
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console

from gtm.api.decoding import decode
from gtm.api.roles import Role
from gtm.api.schemas.responses import SessionState
from gtm.cli.output import ApiAccess, Output, OutputOption, api_command, emit, make_table, show, sync_command
from gtm.model.errors import ConfigError
from gtm.model.syntax.quantity import parse_duration
from gtm.runtime.files.atomic import replace_file
lazy from gtm.api.auth.tokens import new_token
lazy from gtm.model.document_base import LABEL

app = typer.Typer(no_args_is_help=True)


@app.callback()
def _tokens() -> None:
    """Keep `new` a subcommand. Typer would collapse a group that has only one."""


@api_command
async def whoami(access: ApiAccess, output: OutputOption = Output.TABLE) -> None:
    """Show your name and role as the managers see them.

    Example: gtm whoami --token-file ~/.gtm/token
    """
    async with access.connect() as client:
        response = await client.get("session")
    session = decode(SessionState, response)

    def print_table(console: Console) -> None:
        cells = {"name": session.name, "role": session.role, "proof": session.proof}
        if session.namespaces:
            cells["namespaces"] = ", ".join(session.namespaces)
        table = make_table(*cells)
        table.add_row(*cells.values())
        console.print(table)

    show(response, output, print_table)


@app.command("new")
@sync_command
def new(
    name: Annotated[str, typer.Argument(help="The token's name in the audit log.")],
    role: Annotated[Role, typer.Option("--role", help="The role that the token grants.")],
    out: Annotated[Path, typer.Option("--out", metavar="FILE", help="The token file to write (mode 0600).")],
    lifetime: Annotated[str, typer.Option("--for", help="How long the token is valid.")] = "90d",
    namespaces: Annotated[
        list[str] | None,
        typer.Option("--namespace", help="Limit an operator to this namespace's services. Repeatable."),
    ] = None,
) -> None:
    """Create a token offline, and print its entry for `tokens:` in the managers' access file.

    Example: gtm token new ci --role operator --out ci.token
    """
    for label in (name, *(namespaces or ())):
        if not re.fullmatch(LABEL, label):
            rule = "a name has up to 63 characters of a-z, 0-9 and '-', and cannot start or end with '-'"
            raise ConfigError([f"{label!r}: {rule}"])
    if namespaces and role is not Role.OPERATOR:
        raise ConfigError([f"--namespace: can limit only the role operator, not {role.value}"])
    try:
        lifetime_s = parse_duration(lifetime)
        expires = datetime.now(UTC) + timedelta(seconds=lifetime_s)
    except (ValueError, OverflowError) as error:
        raise ConfigError([f"--for: {error}"]) from error
    if lifetime_s < 1:
        raise ConfigError(["--for: must be at least 1s, or the token would have expired already"])
    if out.exists():
        raise ConfigError([f"--out: {out}: already exists; overwriting it could lose a token that is in use"])
    token, digest = new_token(expires)
    replace_file(out, f"{token}\n".encode(), 0o600)
    limit = f", namespaces: {json.dumps(namespaces)}" if namespaces else ""
    emit(f'  {name}: {{role: {role.value}{limit}, sha256: "{digest}", expires: {expires.date()}}}\n')
