# SPDX-License-Identifier: Apache-2.0
"""`--watch`: shows each change that a manager's event stream announces.

On a terminal, the table is redrawn in place. A pipe gets the whole state first and then one line per change.
Terminals that are too narrow for a table use the same line format.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Annotated

import msgspec
import typer
from rich.console import Console

from gtm.cli.output import Output, print_stderr, render
from gtm.cli.terminal import write_rendered
from gtm.model.errors import GtmError
from gtm.model.name_servers import NodeStatus
from gtm.model.syntax.humanize import humanize_duration
from gtm.model.syntax.printable import escape_controls, escape_line
lazy from gtm.api.client import ApiThrottled, ApiUnreachable
lazy from gtm.api.decoding import decode
lazy from gtm.api.schemas.fleet import Status
lazy from gtm.model.view_rows import ClusterRow, WitnessRow
lazy from gtm.runtime.retry import Backoff

if TYPE_CHECKING:
    from gtm.api.client import ApiClient

WatchOption = Annotated[
    bool,
    typer.Option(
        "--watch", "-w", help="Update on every change until Ctrl-C. A pipe gets one line per change."
    ),
]
_MIN_INTERVAL_S = 0.25
_MAX_RETRY_DELAY_S = 1.0
_CLEAR = "\x1b[H\x1b[2J"


async def watch[Value](
    client: ApiClient,
    fetch: Callable[[], Awaitable[object]],
    response_type: type[Value],
    print_table: Callable[[Value, Console], None],
    to_lines: Callable[[Value], dict[str, str]],
    output: Output,
) -> None:
    """Print the result of `fetch` on every change. `to_lines` turns it into one line per named item.

    Runs until Ctrl-C or until the reader closes the pipe. It keeps running while the managers are
    unreachable.
    """
    changed = asyncio.Event()
    previous_lines = dict[str, str]()
    last_error = ""
    listener_task = asyncio.create_task(_listen(client, changed))
    try:
        while True:
            changed.clear()
            text = ""
            try:
                response = await fetch()
                value = decode(response_type, response)
                text = _frame(response, partial(print_table, value), to_lines(value), previous_lines, output)
                previous_lines = to_lines(value)
                last_error = ""
            except ApiUnreachable as error:
                if str(error) != last_error:
                    print_stderr(str(error))
                last_error = str(error)
            if text and not write_rendered(text):
                raise typer.Exit
            await changed.wait()
            await asyncio.sleep(_MIN_INTERVAL_S)
    finally:
        listener_task.cancel()


async def _listen(client: ApiClient, change_event: asyncio.Event) -> None:
    """Set `change_event` at every event, and about once a second while the event stream is down."""
    backoff = Backoff(_MIN_INTERVAL_S, _MAX_RETRY_DELAY_S)
    while True:
        retry_after_s = None
        try:
            async for _state in client.events():
                backoff.reset()
                change_event.set()
        except ApiThrottled as error:
            retry_after_s = error.retry_after_s
        except GtmError:
            change_event.set()  # the request for the table reports the error
        await backoff.wait(retry_after_s)


def _frame(
    value: object,
    print_table: Callable[[Console], None],
    current_line_by_item: dict[str, str],
    previous_line_by_item: dict[str, str],
    output: Output,
) -> str:
    if output is Output.JSON:
        return escape_controls(msgspec.json.encode(value).decode()) + "\n"
    if output is Output.YAML:
        return f"---\n{render(value, output, lambda _console: None)}"
    if sys.stdout.isatty():
        return _CLEAR + render(value, output, print_table)
    timestamp = time.strftime("%H:%M:%S")
    return "".join(
        f"{timestamp}  {escape_line(line)}\n"
        for line in changed_lines(previous_line_by_item, current_line_by_item)
    )


def changed_lines(previous_line_by_item: dict[str, str], current_line_by_item: dict[str, str]) -> list[str]:
    """Return one line for each item that was added, changed or removed."""
    lines = [
        _format_status_line(name, text)
        for name, text in current_line_by_item.items()
        if previous_line_by_item.get(name) != text
    ]
    return lines + [f"gone: {name}" for name in previous_line_by_item if name not in current_line_by_item]


def print_lines(console: Console, line_by_item: dict[str, str]) -> None:
    """Print items as lines, for terminals that are too narrow for a table."""
    for name, text in line_by_item.items():
        console.print(_format_status_line(name, text))


def _format_status_line(item_name: str, text: str) -> str:
    return f"{item_name}: {text}" if text else item_name


def status_lines(status: Status) -> dict[str, str]:
    """Return lines for etcd, alerts, clusters, gateways and active overrides."""
    gateways = {
        f"gateway {row.gateway}": "; ".join([row.state, *(nack.message for nack in row.nacks)])
        for row in status.gateways
    }
    overrides = {
        f"override {row.id}": f"{row.service or 'all services'}, by {row.owner}: {row.reason}"
        for row in status.overrides
        if row.remaining_s != 0
    }
    etcd = {"etcd": "ok" if status.etcd_connected else "unreachable"}
    if status.etcd_database and status.etcd_database.nospace:
        etcd = {"etcd": "full"}
    incidents = zip(status.incidents, status.alarms, strict=True)
    alarms = {f"! {row.id}": alarm for row, alarm in incidents}
    rollouts = [row for row in status.activity if row.kind == "rollout"]
    activity = {f"rollout of {row.services[0]}": row.summary for row in rollouts}
    for group in status.single_active:
        activity[f"active cluster of {', '.join(group.services)}"] = (
            f"{group.active or 'none'}, {group.state}"
        )
    peers = {f"peer {row.address}": describe_node(row) for row in (status.nodes or ())[1:]}
    clusters = cluster_lines(status.clusters)
    return {**etcd, **alarms, **activity, **peers, **clusters, **gateways, **overrides}


def describe_node(node: NodeStatus) -> str:
    """Return the state of a `gtm up` node, with the kinds of its differences and its count of incidents."""
    kinds = dict.fromkeys(difference.kind for difference in node.differences)
    state: str = "this node" if node.state == "self" else node.state
    state = f"{state} in {', '.join(kinds)}" if kinds else state
    count = node.open_incidents
    return state if count is None else f"{state}, {count or 'no'} incident{'' if count == 1 else 's'}"


def describe_agent(cluster: ClusterRow) -> str:
    """Return the agent's liveness, or `none` if the cluster has only targets."""
    if not cluster.has_agent:
        return "none"
    return "unknown" if cluster.stale else cluster.liveness or "-"


def describe_own_checks(cluster: ClusterRow) -> str:
    """Describe the checks that the responding process runs while etcd is unreachable."""
    return str(cluster.own_checks) if cluster.own_checks else "no result"


def describe_gateways(cluster: ClusterRow) -> str:
    """Count the usable gateways. They are in rotation only if their cluster is active."""
    if not cluster.has_agent:
        return "none"
    usable = 0 if cluster.liveness == "LOST" else len(cluster.gateways_in)
    count = f"{usable}/{len(cluster.gateways)}"
    return f"{count} in rotation" if cluster.state == "active" else f"{count} ready, unused"


def is_cluster_report_stale(cluster: ClusterRow) -> bool:
    """Return whether the cluster's numbers are from the last report before its agent or etcd was lost."""
    return cluster.liveness in ("STALE", "LOST") or bool(cluster.stale)


def describe_endpoints(cluster: ClusterRow, *, with_age: bool = True) -> str:
    """Count the healthy endpoints. Old numbers are in the past tense."""
    count = f"{cluster.healthy}/{cluster.endpoints}"
    if not is_cluster_report_stale(cluster):
        return f"{count} healthy" + (f", {cluster.unknown} unknown" if cluster.unknown else "")
    age_s = cluster.data_age_s if with_age else None
    return f"was {count}, " + (f"{humanize_duration(age_s)} ago" if age_s else "now unknown")


def describe_out_of_rotation(cluster: ClusterRow) -> list[str]:
    """Name the listeners, sources and services for which a cluster is out of rotation."""
    if cluster.liveness == "LOST":
        return ["all services"]
    return [
        *cluster.sides_out,
        *(f"from {link}" for link in cluster.links_down),
        *_services_out(cluster),
    ]


def _services_out(cluster: ClusterRow) -> list[str]:
    services = cluster.services_out
    if not services or cluster.liveness == "LOST":
        return []
    return [f"for {services[0]}" if len(services) == 1 else f"for {len(services)} services"]


def cluster_lines(rows: list[ClusterRow]) -> dict[str, str]:
    return {
        row.name: ", ".join(
            [
                row.state if row.state == "active" else f"{row.state} (receives no traffic)",
                *([f"own checks {describe_own_checks(row)}"] if row.stale else []),
                f"agent {describe_agent(row)}",
                f"gateways {describe_gateways(row)}",
                f"endpoints {describe_endpoints(row, with_age=False)}",
                *(f"{listener} out of rotation" for listener in row.sides_out),
                *(f"out of rotation {services}" for services in _services_out(row)),
                *(f"unreachable from {link}" for link in row.links_down),
            ]
        )
        for row in rows
    }


def witness_lines(rows: list[WitnessRow]) -> dict[str, str]:
    return {row.name: ", ".join([f"at {row.site}", *_describe_witness(row)]) for row in rows}


def _describe_witness(witness: WitnessRow) -> list[str]:
    if witness.stale:
        return ["unknown while etcd is unreachable"]
    return [
        "silent" if witness.silent or not witness.heartbeat else "reporting",
        "may vote" if witness.may_vote else "may not vote",
        *(f"can't reach {target}" for target in witness.unreachable),
    ]
