# SPDX-License-Identifier: Apache-2.0
"""`gtm dns publish`: shows or triggers publication to external DNS. A manager does the writing."""

from itertools import zip_longest
from typing import Annotated

import typer
import yaml
from rich.console import Console
from rich.text import Text

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
from gtm.api.schemas.publications import PublicationView
from gtm.cli.commands.dns.fetch import fetch_fleet
from gtm.cli.output import (
    EXIT_FAILED,
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    emit,
    make_grid,
    make_table,
    show,
)
from gtm.dns.publish.desired import PublicationInputs
from gtm.dns.publish.external_dns import endpoint_objects
from gtm.dns.publish.report import Line, Proposal
from gtm.model.document import DnsEndpointPart, DnsPublicationSpec
from gtm.model.errors import ConfigError

_ALERT_STATES = ("failing", "held", "refused")


@api_command
async def publish(
    access: ApiAccess,
    name: Annotated[
        str,
        typer.Argument(metavar="[NAME]", help="A DnsPublication. The default is all.", show_default=False),
    ] = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Compare with the external DNS and show the changes.")
    ] = False,
    once: Annotated[bool, typer.Option("--once", help="Publish now and show the changes.")] = False,
    force: Annotated[
        bool,
        typer.Option("--force", help="With --once, also carry out pending deletions. Requires --reason."),
    ] = False,
    reason: Annotated[str, typer.Option("--reason", help="The reason, for the audit log.")] = "",
    output: OutputOption = Output.TABLE,
) -> None:
    """Show the records published to external DNS. Managers publish automatically when the plan changes.

    Exits with 1 if a publication is failing, held or refused, or if --dry-run finds changes.

    Examples:

    gtm dns publish

    gtm dns publish corporate --dry-run

    gtm dns publish corporate --once

    gtm dns publish corporate --once --force --reason "shop moved to another zone"
    """
    _check_publish_flags(name, dry_run=dry_run, publish_now=once, force=force, reason=reason)
    async with access.connect() as client:
        if dry_run or once:
            body = {"dry_run": dry_run, "force": force, "reason": reason}
            response = await client.post(f"publications/{name}", body)
        else:
            response = [
                row
                for row in await client.get("publications")
                if name in ("", decode(PublicationView, row).name)
            ]
    if dry_run or once:
        proposal = decode(Proposal, response)
        show(response, output, lambda console: _print_proposal(proposal, console))
        needs_attention = bool(proposal.held or (dry_run and proposal.changes))
    else:
        rows = decode(list[PublicationView], response)
        if name and not rows:
            raise ConfigError([f"{name}: there is no such DnsPublication; see `gtm get DnsPublication`"])
        show(response, output, lambda console: _print_publications(rows, console))
        needs_attention = any(row.state in _ALERT_STATES for row in rows)
    if needs_attention:
        raise typer.Exit(EXIT_FAILED)


async def export_endpoints(zone: str, client_locality: str | None, output: Output, client: ApiClient) -> None:
    """Print the zone's hosts as DNSEndpoint objects, as separate YAML documents or as one list."""
    async with client as manager:
        fleet = await fetch_fleet(manager)
    if fleet.trace_inputs.plan is None:
        raise ConfigError(["the manager has no plan yet; see `gtm status`"])
    target = DnsEndpointPart(folder="/")
    try:
        spec = DnsPublicationSpec(
            zone=zone.rstrip(".").lower(),
            owner="export",
            client_locality=client_locality,
            dns_endpoint=target,
        )
    except ValueError as error:
        raise ConfigError([f"ZONE: {zone} or --locality: {client_locality} is not a valid name"]) from error
    inputs = PublicationInputs(
        plan=fleet.trace_inputs.plan,
        zones={fleet_zone.key: fleet_zone for fleet_zone in fleet.zones},
        client_map=fleet.trace_inputs.client_map,
    )
    endpoints, findings = endpoint_objects("export", spec, target, inputs)
    if findings:
        raise ConfigError(list(findings))
    if not endpoints:
        raise ConfigError([f"ZONE: no service has a host in or below {zone}"])
    if output is Output.TABLE:
        emit("".join(f"---\n{endpoint.manifest_text}" for _, endpoint in sorted(endpoints.items())))
    else:
        bodies = [yaml.safe_load(endpoint.manifest_text) for _, endpoint in sorted(endpoints.items())]
        show(bodies, output, lambda console: None)


def _check_publish_flags(
    publication_name: str, *, dry_run: bool, publish_now: bool, force: bool, reason: str
) -> None:
    errors = []
    if dry_run and publish_now:
        errors.append("--dry-run: cannot be combined with --once")
    if (dry_run or publish_now) and not publication_name:
        errors.append("NAME: is required with --dry-run and --once")
    if force and not (publish_now or dry_run):
        errors.append("--force: requires --once or --dry-run")
    if force and publish_now and not reason.strip():
        errors.append("--reason: is required with --force")
    if errors:
        raise ConfigError(errors)


def _print_publications(rows: list[PublicationView], console: Console) -> None:
    table = make_table(
        "publication", "zone", "target", "owner", "state", "manager", "names", "pending", "foreign"
    )
    warnings: list[tuple[Text, str]] = []
    for row in rows:
        proposal = row.proposal
        has_status = row.age_s is not None
        counts = [str(count) if has_status else "-" for count in (
            _count_owned_names(proposal), len(proposal.held), len(proposal.foreign)
        )]  # fmt: skip
        table.add_row(row.name, row.zone, row.target, row.owner, row.state, row.leader or "-", *counts)
        lines = [row.fault] if row.fault else []
        lines += [f"pending deletion: {_describe_deletion(change)}" for change in proposal.held]
        lines += [*proposal.foreign, *proposal.findings]
        warnings += [(Text("!", style="yellow"), f"{row.name}: {line}") for line in lines]
    console.print(table)
    if warnings:
        console.print(make_grid(*warnings))


def _count_owned_names(dns_proposal: Proposal) -> int:
    """Return how many names the publication owns after the changes."""
    actions = [change.action for change in dns_proposal.changes]
    return dns_proposal.owned + actions.count("claim") - actions.count("withdraw")


def _print_proposal(dns_proposal: Proposal, console: Console) -> None:
    if dns_proposal.changes:
        table = make_table("name", "action", "before", "after")
        for change in dns_proposal.changes:
            records = zip_longest(change.before or ["-"], change.after or ["-"], fillvalue="")
            table.add_row(change.name, change.action, *next(records))
            for before, after in records:
                table.add_row("", "", before, after)
        console.print(table)
    else:
        console.print("the records are up to date" if not dns_proposal.held else "nothing else changes")
    warnings = [f"pending deletion: {_describe_deletion(change)}" for change in dns_proposal.held]
    warnings += [*dns_proposal.foreign, *dns_proposal.findings]
    if dns_proposal.propagating:
        warnings.append("the provider is still propagating the last change")
    if warnings:
        console.print(make_grid(*((Text("!", style="yellow"), line) for line in warnings)))
    if dns_proposal.changes:
        outcome = "changed" if dns_proposal.written else "would be changed"
        console.print(f"{len(dns_proposal.changes)} names {outcome}")


def _describe_deletion(held_record_change: Line) -> str:
    return f"{held_record_change.name} would lose {', '.join(held_record_change.before)}"
