# SPDX-License-Identifier: Apache-2.0
"""`gtm explain`: prints a manager's explanation of a service's traffic split."""

from ipaddress import ip_address
from typing import Annotated

import typer

from gtm.api.client import ApiClient, ApiUnreachable
from gtm.api.decoding import decode
from gtm.cli.completion import complete_cluster, complete_service
from gtm.cli.names import NamespaceOption, resolve_service
from gtm.cli.output import ApiAccess, Output, OutputOption, api_command, invalid_value, show
from gtm.cli.render.explanation import print_explanation
from gtm.model.client_answer import ClientAnswer
from gtm.model.errors import ConfigError, GtmError
from gtm.model.explanation_line import ExplanationLine
from gtm.model.ids import ServiceKey
lazy from gtm.model.document import ClientMap
lazy from gtm.model.view_rows import ServiceRow


@api_command
async def explain(
    access: ApiAccess,
    service: Annotated[
        str,
        typer.Argument(
            metavar="[NAMESPACE/]NAME",
            autocompletion=complete_service,
            help="The service, or one of its hosts. The namespace is optional if the name is unique.",
        ),
    ],
    source: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="SOURCE",
            autocompletion=complete_cluster,
            help=(
                "Show only this source: a cluster or client locality, as NAME, cluster:NAME or clients:NAME."
            ),
        ),
    ] = None,
    client_ip: Annotated[
        str | None, typer.Option("--client", metavar="IP", help="Show only this client's locality, and why.")
    ] = None,
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Explain a service's traffic split: health, eligibility, weights, TTL and the next change.

    Examples:

    gtm explain shop/web

    gtm explain www.example.com

    gtm explain shop/web --from eu

    gtm explain shop/web --from clients:us

    gtm explain shop/web --client 198.51.100.7
    """
    if source and client_ip:
        raise ConfigError(["--from, --client: pass only one of them"])
    async with access.connect() as client:
        key = await resolve_service(client, service, namespace)
        client_lines: list[ExplanationLine] = []
        if client_ip:
            source, client_lines = await _explain_client(client, key, client_ip)
        query = {"from": source} if source else {}
        response = await client.get(f"services/{key.namespace}/{key.name}/explain", **query)
        lines = decode(list[ExplanationLine], response)
        if source and not any(line.source for line in lines):
            rows = decode(list[ServiceRow], await client.get("services"))
            known = ", ".join(row.source for row in rows if row.service == str(key))
            raise ConfigError([f"--from {source}: there is no such source (known: {known})"])
    show([*client_lines, *response], output, lambda console: print_explanation(client_lines + lines, console))


async def _check_client_lookup(client: ApiClient, client_ip: str) -> None:
    """Reject an address that the fleet cannot locate, and warn if its GeoIP lookup fails."""
    with invalid_value("--client"):
        address = ip_address(client_ip)
    client_maps = [ClientMap.model_validate(body) for body in await client.get("documents", kind="ClientMap")]
    if not client_maps:
        raise ConfigError(
            [("--client: there is no ClientMap, so all clients are one source; omit the option")]
        )
    if client_maps[0].spec.maxmind:
        try:
            await client.get("client-location", address=str(address))
        except ApiUnreachable:
            raise
        except GtmError as error:
            typer.echo(f"warning: the GeoIP lookup failed, so the locality may be wrong: {error}", err=True)


async def _explain_client(
    client: ApiClient, key: ServiceKey, client_ip: str
) -> tuple[str, list[ExplanationLine]]:
    """Return an address's source, and a line that says why. DNS may lag behind the GeoIP file, and wins."""
    await _check_client_lookup(client, client_ip)
    response = await client.get(f"services/{key.namespace}/{key.name}/answer", address=client_ip)
    answer = decode(ClientAnswer, response)
    text = f"is in {answer.source.removeprefix('clients:')}: {answer.rule}"
    return answer.source, [ExplanationLine(step="client", subject=client_ip, text=text)]
