# SPDX-License-Identifier: Apache-2.0
"""`gtm federation show|refresh|bundle|check`: inspect and fetch trust bundles."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import msgspec
import typer
from rich.console import Console

from gtm.api.client import ApiClient, ApiUnreachable
from gtm.api.decoding import decode
from gtm.api.schemas.fleet import TrustRow
from gtm.api.schemas.responses import TrustBundle
from gtm.cli.lazy_commands import FileListCommand
from gtm.cli.manifests import FILE_OPTION, read_manifests
from gtm.cli.output import (
    EXIT_FAILED,
    ApiAddressesOption,
    IdentityOption,
    Output,
    OutputOption,
    TokenFileOption,
    api_client,
    command,
    emit,
    make_table,
    show,
)
from gtm.federation.bundle import parse_bundle
from gtm.federation.fetch import BundleEndpointConfig, FetchFailed, fetch_bundle
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.trust_bundle import Bundle
from gtm.model.errors import ConfigError, GtmError, StoreUnavailable, WireError
from gtm.runtime.files.encoding import read_text
lazy from gtm.federation.refresh_schedule import parse_spec_bundle
lazy from gtm.federation.status import trust_bundle_status
lazy from gtm.model.document import Federation
lazy from gtm.policy.load import load_documents

app = typer.Typer(no_args_is_help=True)
Row = dict[str, object]
"""A `TrustRow` or a `_FailedFetch`, as `-o json` prints it."""


class _FailedFetch(msgspec.Struct):
    """The row of a Federation whose fetch failed, and that has no earlier row."""

    trust_domain: str
    federation: str
    source: str
    state: str
    alarm: str


@app.command("show")
@command
async def show_all(
    output: OutputOption = Output.TABLE,
    api: ApiAddressesOption = None,
    identity: IdentityOption = None,
    token_file: TokenFileOption = None,
) -> None:
    """Show each trust bundle's age, CA count and expiry. Exits with 1 after an alert or failing calls.

    Example: gtm federation show
    """
    async with api_client(api, identity, token_file) as client:
        rows = await client.get("federations")
    _report_bundles(rows, output)


@app.command()
@command
async def refresh(
    names: Annotated[
        list[str] | None, typer.Argument(metavar="[NAME]...", help="The Federations. The default is all.")
    ] = None,
    output: OutputOption = Output.TABLE,
    api: ApiAddressesOption = None,
    identity: IdentityOption = None,
    token_file: TokenFileOption = None,
) -> None:
    """Fetch trust bundles now. If a fetch fails, the last good bundle stays and the command exits with 1.

    Example: gtm federation refresh partner
    """
    async with api_client(api, identity, token_file) as client:
        bundles = decode(list[TrustRow], await client.get("federations"))
        known = [each.federation for each in bundles if each.federation]
        unknown = [name for name in names or () if name not in known]
        if unknown:
            raise ConfigError(
                [f"{name}: there is no such Federation; see `gtm federation show`" for name in unknown]
            )
        rows = [await _refresh_federation(client, name) for name in names or known]
    _report_bundles(rows, output)


async def _refresh_federation(client: ApiClient, name: str) -> Row:
    """Refresh one Federation and return its row. A failed fetch does not stop the others."""
    try:
        row: Row = await client.post(f"federations/{name}/refresh", {})
    except ConfigError, StoreUnavailable, ApiUnreachable:
        raise
    except GtmError as error:
        rows = await client.get("federations")
        previous_row = next(
            (row for row in rows if decode(TrustRow, row).federation == name),
            {"trust_domain": "", "source": ""},
        )
        return {**previous_row, "federation": name, "state": "failed", "alarm": f"Federation {name}: {error}"}
    return row


@app.command()
@command
async def bundle(
    trust_domain: Annotated[
        str, typer.Argument(metavar="TRUST-DOMAIN", help="A local or federated trust domain.")
    ],
    pem: Annotated[bool, typer.Option("--pem", help="Print only the certificates, as PEM.")] = False,
    api: ApiAddressesOption = None,
    identity: IdentityOption = None,
    token_file: TokenFileOption = None,
) -> None:
    """Print a trust domain's current bundle in SPIFFE format.

    Example: gtm federation bundle eu.acme.example > eu.json
    """
    async with api_client(api, identity, token_file) as client:
        text = decode(TrustBundle, await client.get(f"bundles/{trust_domain}")).bundle
    emit(parse_bundle(text, trust_domain).pem().decode() if pem else text)


@app.command(cls=FileListCommand)
@command
async def check(
    file: Annotated[list[Path], FILE_OPTION],
    endpoint_bundle: Annotated[
        Path | None,
        typer.Option(
            "--proof",
            metavar="FILE",
            help="The bundle that authenticates the endpoint, if the endpoint is in another trust domain.",
        ),
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Fetch the bundles of Federation manifests from this machine, as a test. Exits with 1 if a fetch fails.

    Example: gtm federation check -f partner.yaml
    """
    files, texts = read_manifests(file)
    federations = list[Federation]()
    errors = list[str]()
    for path, text in zip(files, texts, strict=True):
        documents, findings = load_documents(text)
        errors += [f"{path}: {finding}" for finding in findings if finding.severity == "error"]
        federations += [document for document in documents if isinstance(document, Federation)]
    if errors or not federations:
        raise ConfigError(errors or [f"{', '.join(map(str, files))}: no Federation resource found"])
    endpoint_bundle_text = read_text(endpoint_bundle, errors="replace") if endpoint_bundle else None
    rows = await asyncio.gather(
        *(_check_federation(document, endpoint_bundle_text) for document in federations)
    )
    _report_bundles(rows, output)


async def _check_federation(document: Federation, endpoint_auth_bundle_json: str | None) -> Row:
    spec = document.spec
    name = document.metadata.name
    endpoint_spec = spec.bundle_endpoint
    domain = spec.trust_domain
    row: Row = {
        "trust_domain": domain,
        "federation": name,
        "source": endpoint_spec.url if endpoint_spec else "document",
    }
    try:
        inline_bundle = parse_spec_bundle(spec.bundle, domain) if spec.bundle is not None else None
        if endpoint_spec is None:
            fetched = inline_bundle
        else:
            endpoint_id = SpiffeId.parse(endpoint_spec.spiffe_id) if endpoint_spec.spiffe_id else None
            endpoint = BundleEndpointConfig(
                trust_domain=domain,
                url=endpoint_spec.url,
                spiffe_id=endpoint_id,
                follow_redirects=endpoint_spec.follow_redirects,
            )
            fetched = await fetch_bundle(
                endpoint, _endpoint_trust_bundle(endpoint_id, inline_bundle, endpoint_auth_bundle_json)
            )
    except (FetchFailed, WireError) as error:
        return {**row, "state": "failed", "alarm": str(error)}
    status = trust_bundle_status(domain, fetched, datetime.now(UTC), name) if fetched else None
    return {**row, **(status.row() if status else {}), "source": row["source"]}


def _endpoint_trust_bundle(
    endpoint_id: SpiffeId | None, inline_bundle: Bundle | None, endpoint_auth_bundle_json: str | None
) -> Bundle | None:
    if endpoint_id is None or (
        inline_bundle is not None and inline_bundle.trust_domain == endpoint_id.trust_domain
    ):
        return inline_bundle
    return (
        parse_bundle(endpoint_auth_bundle_json, endpoint_id.trust_domain)
        if endpoint_auth_bundle_json is not None
        else None
    )


def _report_bundles(rows: list[Row], output: Output) -> None:
    bundles = [decode(TrustRow, row) if "authorities" in row else decode(_FailedFetch, row) for row in rows]
    show(rows, output, lambda console: _print_bundles(bundles, console))
    if any(each.alarm for each in bundles):
        raise typer.Exit(EXIT_FAILED)


def _print_bundles(rows: list[TrustRow | _FailedFetch], console: Console) -> None:
    table = make_table("trust domain", "federation", "state", "age", "CAs", "expires", "source")
    for row in rows:
        table.add_row(row.trust_domain, row.federation or "(local)", *_status_cells(row), row.source or "-")
    console.print(table)
    for row in rows:
        if row.alarm:
            console.print(row.alarm)
        if isinstance(row, TrustRow) and (clusters := row.unchecked_clusters):
            console.print(
                f"Federation {row.federation}: gateways in {', '.join(clusters)} do not count failed TLS "
                "handshakes, so the partner's calls could fail unnoticed. They start counting at their next "
                "restart, with a current agent and Envoy 1.37 or later."
            )


def _status_cells(row: TrustRow | _FailedFetch) -> tuple[str, str, str, str]:
    """Return the state, the age, the number of CAs and the expiry."""
    if isinstance(row, _FailedFetch):
        return row.state, "-", "-", "-"
    return (
        "unchecked" if row.state == "good" and row.unchecked_clusters else row.state,
        "-" if row.age_s is None else f"{row.age_s:.0f} s",
        str(row.authorities),
        (row.last_end or "-")[:16].replace("T", " "),
    )
