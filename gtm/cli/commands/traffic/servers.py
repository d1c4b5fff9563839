# SPDX-License-Identifier: Apache-2.0
"""`gtm server`: adds, drains and removes the servers of a service outside Kubernetes."""

from collections.abc import Mapping
from typing import Annotated

import typer
from rich.console import Console

from gtm.api.client import REQUEST_TIMEOUT_S
from gtm.api.decoding import decode
from gtm.api.schemas.servers import ServerResult
from gtm.cli.commands.traffic.overrides import ReasonOption
from gtm.cli.completion import complete_cluster, complete_service
from gtm.cli.holds import AllowOption
from gtm.cli.names import NamespaceOption, resolve_service
from gtm.cli.output import ApiAccess, Output, OutputOption, api_command, show
from gtm.model.errors import ConfigError
from gtm.model.server_state import ServerState

app = typer.Typer(no_args_is_help=True)

_ServiceArgument = Annotated[
    str,
    typer.Argument(metavar="SERVICE", autocompletion=complete_service, help="NAMESPACE/NAME of the service."),
]
_SocketArgument = Annotated[
    str, typer.Argument(metavar="IP:PORT", help="The server. Put an IPv6 address in brackets.")
]
_ClusterOption = Annotated[
    str,
    typer.Option(
        "--cluster",
        metavar="CLUSTER",
        autocompletion=complete_cluster,
        help="The server's cluster, if several clusters list the address.",
    ),
]
_WaitOption = Annotated[
    int,
    typer.Option(
        "--wait", metavar="SECONDS", min=0, max=300, help="How long to wait for the agent's report."
    ),
]
_WAIT_S = 15
_QUEUE_S = 90.0
"""A request may wait behind the other servers that register at the same time."""
_STATE_TEXTS = {
    ServerState.HEALTHY: "It passes its health check.",
    ServerState.UNHEALTHY: "It fails its health check ({detail}), and joins the rotation once it passes.",
    ServerState.DRAINED: "It gets no new requests. To return it, run `gtm server add` with --undrain.",
    ServerState.REMOVED: "The agent has applied the list without it.",
    ServerState.IGNORED: "This has no effect: {detail}.",
    ServerState.UNKNOWN: "Its state is unknown: {detail}. See `gtm status`.",
}


@app.command("add")
@api_command
async def add(
    access: ApiAccess,
    service: _ServiceArgument,
    server: _SocketArgument,
    cluster: Annotated[
        str,
        typer.Option(
            "--cluster", metavar="CLUSTER", autocompletion=complete_cluster, help="The server's cluster."
        ),
    ],
    labels: Annotated[
        list[str] | None,
        typer.Option("--label", metavar="KEY=VALUE", help="A label that subsets select by. Can be repeated."),
    ] = None,
    zone: Annotated[
        str, typer.Option("--zone", metavar="ZONE", help="Zone within the cluster's region.")
    ] = "",
    http_path: Annotated[
        str,
        typer.Option(
            "--http",
            metavar="PATH",
            help="Check this path instead of only connecting. Only a service's first server sets the check.",
        ),
    ] = "",
    service_port: Annotated[
        int | None,
        typer.Option(
            "--port",
            min=1,
            max=65535,
            help="The GlobalService's port to serve. The default is its first port.",
        ),
    ] = None,
    undrain: Annotated[bool, typer.Option("--undrain", help="Return a drained server to service.")] = False,
    wait_s: _WaitOption = _WAIT_S,
    reason: ReasonOption = "",
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Register a server. It gets requests once it passes its health check.

    A server can run this for its own address at every boot, with its namespace's token. A drained server
    stays drained. Exits with 1 if the agent reports that it ignores the server.

    Example: gtm server add shop/web 10.0.0.7:9000 --cluster eu --http /healthz --label version=v2
    """
    if invalid := [label for label in labels or () if "=" not in label[1:]]:
        raise ConfigError([f"--label: {label} is not of the form KEY=VALUE" for label in invalid])
    body = {
        "cluster": cluster,
        "labels": dict(label.split("=", 1) for label in labels or ()),
        "zone": zone,
        "http_path": http_path,
        "service_port": service_port or 0,
        "undrain": undrain,
        "reason": reason,
    }
    result = await _send(access, "add", (service, namespace, server), body, wait_s, output)
    if result.state is ServerState.IGNORED:
        raise typer.Exit(1)


@app.command("drain")
@api_command
async def drain(
    access: ApiAccess,
    service: _ServiceArgument,
    server: _SocketArgument,
    cluster: _ClusterOption = "",
    allow: AllowOption = None,
    wait_s: _WaitOption = _WAIT_S,
    reason: ReasonOption = "",
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Stop sending new requests to a server. Requests in progress and open TCP connections go on.

    Exits with 0 once the agent has confirmed the drain, and with 3 if no healthy server would be left.

    Example: gtm server drain shop/web 10.0.0.7:9000
    """
    body = {"cluster": cluster, "allow": allow or [], "reason": reason}
    result = await _send(access, "drain", (service, namespace, server), body, wait_s, output)
    if result.state not in (ServerState.DRAINED, ServerState.REMOVED):
        raise typer.Exit(1)


@app.command("remove")
@api_command
async def remove(
    access: ApiAccess,
    service: _ServiceArgument,
    server: _SocketArgument,
    cluster: _ClusterOption = "",
    allow: AllowOption = None,
    wait_s: _WaitOption = _WAIT_S,
    reason: ReasonOption = "",
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Remove a server from the list. Requests in progress and open TCP connections go on.

    Exits with 0 once the agent has confirmed the removal, and with 3 if no healthy server would be left.

    Example: gtm server remove shop/web 10.0.0.7:9000
    """
    body = {"cluster": cluster, "allow": allow or [], "reason": reason}
    result = await _send(access, "remove", (service, namespace, server), body, wait_s, output)
    if result.state is not ServerState.REMOVED:
        raise typer.Exit(1)


async def _send(
    access: ApiAccess,
    verb: str,
    names: tuple[str, str, str],
    fields: Mapping[str, object],
    wait_s: int,
    output: Output,
) -> ServerResult:
    """Post the request and print the result. `names` are the service, its namespace and the server."""
    service, namespace, server = names
    address, _, port = server.rpartition(":")
    is_bracketed = address.startswith("[") and address.endswith("]")
    if not (address and port.isdecimal() and (is_bracketed or ":" not in address)):
        raise ConfigError([f"{server}: is not of the form IP:PORT, such as 10.0.0.7:9000 or [fd00::7]:9000"])
    body = {**fields, "address": address.strip("[]"), "port": int(port), "wait_s": wait_s}
    async with access.connect() as client:
        key = await resolve_service(client, service, namespace)
        within_s = REQUEST_TIMEOUT_S + _QUEUE_S + wait_s
        response = await client.post(f"servers/{key}/{verb}", body, within_s=within_s)
    result = decode(ServerResult, response)

    def print_result(console: Console) -> None:
        if not result.cluster:
            console.print(f"{key} has no registered server {server}, so nothing was changed.")
        else:
            done = {"add": "registered", "drain": "drained", "remove": "removed"}[verb]
            console.print(
                f"{server} is {'' if result.changed else 'already '}{done} ({key} in {result.cluster})."
            )
            console.print(_STATE_TEXTS[result.state].format(detail=result.detail))
        for warning in result.warnings:
            console.print(warning)

    show(response, output, print_result)
    return result
