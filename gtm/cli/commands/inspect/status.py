# SPDX-License-Identifier: Apache-2.0
"""`gtm status|clusters|services|witnesses`: tables of the state that a manager reports."""

import time
from collections.abc import Sequence
from functools import partial

import typer
from msgspec.structs import replace
from rich.console import Console
from rich.table import Table
from rich.text import Text

from gtm.cli import watch as cli_watch
from gtm.cli.names import NamespaceOption
from gtm.cli.output import (
    EXIT_FAILED,
    NARROW_COLUMNS,
    ApiAccess,
    Output,
    OutputOption,
    api_command,
    break_glass_command,
    make_grid,
    make_table,
    show,
)
from gtm.cli.watch import (
    WatchOption,
    cluster_lines,
    describe_agent,
    describe_endpoints,
    describe_gateways,
    describe_out_of_rotation,
    describe_own_checks,
    is_cluster_report_stale,
    print_lines,
    status_lines,
    witness_lines,
)
from gtm.model.syntax.humanize import humanize_duration
lazy from gtm.api.client import ApiClient
lazy from gtm.api.decoding import decode
lazy from gtm.api.schemas.fleet import Examination, Status
lazy from gtm.cli.render.services import NotedServiceRow, print_services, service_lines
lazy from gtm.control.diagnostics.etcd_space import describe_size
lazy from gtm.model.certificate_report import CertificateRow
lazy from gtm.model.expiry import format_date
lazy from gtm.model.view_rows import ClusterRow, GatewayRow, OverrideRow, ServiceRow, WitnessRow
lazy from gtm.recovery.switchover.messages import SingleActiveRow

_COLOURS = {"FRESH": "green", "STALE": "yellow", "LOST": "red"}


@break_glass_command
async def status(access: ApiAccess, watch: WatchOption = False, output: OutputOption = Output.TABLE) -> None:
    """Show incidents, activity, clusters and gateways. Exits with 1 if an incident is active.

    With `gtm up`, only this node's incidents set the exit code, so run the command on each peer too.

    With --watch, the table is redrawn on every change. A pipe gets one line per change, and -o json prints
    each state.

    Examples:

    gtm status

    gtm status --watch

    gtm status -o json --api 10.0.0.5:8080
    """
    async with access.connect() as client:
        if watch:
            await cli_watch.watch(
                client, partial(client.get, "status"), Status, _print_status, status_lines, output
            )
        response = await client.get("status")
    fleet_status = decode(Status, response)
    show(response, output, partial(_print_status, fleet_status))
    if fleet_status.alarms:
        raise typer.Exit(EXIT_FAILED)


def _print_status(fleet_status: Status, console: Console) -> None:
    name = fleet_status.nodes[0].name if fleet_status.nodes else fleet_status.name
    console.print(
        Text.assemble(
            f"{name} {fleet_status.version}  at {fleet_status.position}  ",
            "settled" if fleet_status.settled else "settling",
            "  ",
            _store_summary(fleet_status),
            f"  plan {fleet_status.digests.plan}",
        )
    )
    print_etcd_size(fleet_status, console)
    _print_incidents(fleet_status, console)
    if activity := fleet_status.activity:
        console.print(Text("Activity", style="bold"))
        console.print(make_grid(*((Text("~", style="cyan"), row.summary) for row in activity)))
    _print_certificates(fleet_status.certificates or (), console)
    if fleet_status.findings:
        console.print(make_grid(*((Text("-", style="yellow"), finding) for finding in fleet_status.findings)))
    if fleet_status.standalone:
        _print_targets(fleet_status.clusters, console)
    else:
        _print_clusters(fleet_status.clusters, console)
    if console.width < NARROW_COLUMNS:
        print_lines(
            console,
            status_lines(replace(fleet_status, clusters=[], alarms=[], incidents=[], activity=[])),
        )
        return
    print_nodes(fleet_status, console)
    if groups := fleet_status.single_active:
        console.print(_single_active_table(groups))
    if fleet_status.gateways:
        console.print(gateways_table(fleet_status.gateways))
    active_overrides = [row for row in fleet_status.overrides if row.remaining_s != 0]
    if active_overrides:
        console.print(overrides_table(active_overrides))


def _print_incidents(fleet_status: Status, console: Console) -> None:
    """Print what is wrong, what gtm did and what to do."""
    if not fleet_status.alarms:
        # A peer that does not respond has no count.
        if peers := [node.name for node in (fleet_status.nodes or ())[1:] if node.open_incidents != 0]:
            text = f"No incidents on this node. Run `gtm status` on {', '.join(peers)} for those there."
            console.print(Text(text, style="yellow"))
        else:
            console.print(Text("No incidents", style="green"))
        return
    for incident in fleet_status.incidents:
        style = "bold red" if incident.severity == "critical" else "bold yellow"
        started_s = incident.started_s
        age = "" if started_s is None else f" for {humanize_duration(max(0, round(time.time() - started_s)))}"
        console.print()
        console.print(
            Text.assemble((f"! {incident.severity.upper()}{age}: ", style), (incident.summary, "bold"))
        )
        texts = {"  Effect": incident.effect, "  gtm did": incident.reaction, "  Next": incident.next_step}
        details = [(Text(label, style="dim"), text) for label, text in texts.items() if text]
        if details:
            console.print(make_grid(*details))
    console.print()


def _print_certificates(rows: Sequence[CertificateRow], console: Console) -> None:
    lines = []
    for row in rows:
        state = row.certificate
        error = f": {state.error}" if state.error else ""
        attempt = f"; next attempt at {format_date(state.next_attempt_s)}" if state.next_attempt_s else ""
        lines.append((Text("-", style="yellow"), Text(f"{row.summary}{error}{attempt}")))
    if lines:
        console.print(Text("Certificates", style="bold"))
        console.print(make_grid(*lines))


def print_nodes(response: Status | Examination, console: Console) -> None:
    """Print the `gtm up` nodes, if this one has peers."""
    if len(nodes := response.nodes or ()) > 1:
        table = make_table("node", "dns", "state")
        for node in nodes:
            table.add_row(node.name, ", ".join(node.dns) or "-", cli_watch.describe_node(node))
        console.print(table)


def _single_active_table(rows: list[SingleActiveRow]) -> Table:
    table = make_table("single-active service", "mode", "active cluster", "state")
    for row in rows:
        table.add_row(", ".join(row.services), row.mode, row.active or "-", row.state)
    return table


def _print_targets(cluster_rows: list[ClusterRow], console: Console) -> None:
    table = make_table("cluster", "state", "targets", "out of rotation")
    for row in cluster_rows:
        table.add_row(
            row.name,
            row.state,
            describe_endpoints(row),
            ", ".join(describe_out_of_rotation(row)) or "-",
        )
    console.print(table)


def _store_summary(fleet_status: Status) -> Text:
    if standalone := fleet_status.standalone:
        return Text(f"file {standalone['file']}")
    if not fleet_status.etcd_connected:
        return Text("etcd unreachable", "red")
    if fleet_status.etcd_database and fleet_status.etcd_database.nospace:
        return Text("etcd full", "red")
    return Text("etcd ok")


def print_etcd_size(response: Status | Examination, console: Console) -> None:
    """Print the size of the etcd database, if the manager reports it."""
    if database := response.etcd_database:
        size = describe_size(database.size_bytes, database.quota_bytes, database.full_in_s)
        console.print(f"etcd database: {size}")


def _print_clusters(rows: list[ClusterRow], console: Console) -> None:
    if console.width < NARROW_COLUMNS:
        print_lines(console, cluster_lines(rows))
        return
    is_stale = any(row.stale for row in rows)
    if is_stale:
        console.print("Without etcd, only the responding process's own checks are current.", style="yellow")
    health = "own checks" if is_stale else "agent"
    table = make_table("cluster", "region", "state", health, "gateways", "endpoints", "out of rotation")
    for row in rows:
        style = "dim" if is_cluster_report_stale(row) else ""
        table.add_row(
            row.name,
            row.region,
            row.state,
            _health_cell(row),
            Text(describe_gateways(row), style=style),
            Text(describe_endpoints(row), style=style),
            ", ".join(describe_out_of_rotation(row)) or "-",
        )
    console.print(table)
    if joining := [row.name for row in rows if row.state == "joining"]:
        none_active = "" if any(row.state == "active" for row in rows) else "No cluster is active. "
        console.print(
            f"{none_active}Joining clusters receive no traffic: {', '.join(joining)}. "
            "To activate one, set spec.state: active in its Cluster resource.",
            style="yellow",
        )


def _health_cell(cluster: ClusterRow) -> Text:
    if cluster.stale:
        has_failure = cluster.own_checks and cluster.own_checks.failed
        return Text(describe_own_checks(cluster), style="red" if has_failure else "")
    liveness = describe_agent(cluster)
    return Text(liveness, style=_COLOURS.get(liveness, ""))


def gateways_table(rows: list[GatewayRow]) -> Table:
    table = make_table("gateway", "cluster", "state", "behind for", "reason")
    for row in rows:
        # This compares the local clock with the agent's.
        lag_s = max(0.0, time.time() - row.since_s)
        behind = "-" if row.state == "SYNCED" or not row.since_s else f"{lag_s:.0f} s"
        nack_messages = "; ".join(
            f"{', '.join(nack.documents) or nack.type}: {nack.message}" for nack in row.nacks
        )
        reason = "; ".join(filter(None, (nack_messages, row.why))) or "-"
        if reason == "-" and row.state == "SYNCED" and row.assignment == "":
            reason = "as its agent reports; this process does not build its assignment"
        table.add_row(row.gateway, row.cluster, row.state, behind, reason)
    return table


def overrides_table(rows: list[OverrideRow]) -> Table:
    table = make_table("override", "cluster", "service", "owner", "reason", "expires in")
    for row in rows:
        expires_in = "never" if row.remaining_s is None else _format_remaining(row.remaining_s)
        action = f"{row.action} ({row.side})" if row.side else row.action
        table.add_row(action, row.cluster, row.service or "all", row.owner, row.reason, expires_in)
    return table


def _format_remaining(remaining_s: float) -> str:
    return f"{remaining_s:.0f} s" if remaining_s else "ended"


@api_command
async def clusters(
    access: ApiAccess, watch: WatchOption = False, output: OutputOption = Output.TABLE
) -> None:
    """Show each cluster's agent liveness, gateways and endpoints.

    Examples:

    gtm clusters

    gtm clusters --watch
    """
    async with access.connect() as client:
        if watch:
            await cli_watch.watch(
                client,
                partial(client.get, "clusters"),
                list[ClusterRow],
                _print_clusters,
                cluster_lines,
                output,
            )
        rows = await client.get("clusters")
    show(rows, output, partial(_print_clusters, decode(list[ClusterRow], rows)))


@api_command
async def witnesses(
    access: ApiAccess, watch: WatchOption = False, output: OutputOption = Output.TABLE
) -> None:
    """Show the witnesses, whether they may vote, and what they cannot reach.

    Examples:

    gtm witnesses

    gtm witnesses --watch
    """
    async with access.connect() as client:
        if watch:
            await cli_watch.watch(
                client,
                partial(client.get, "witnesses"),
                list[WitnessRow],
                _print_witnesses,
                witness_lines,
                output,
            )
        rows = await client.get("witnesses")
    show(rows, output, partial(_print_witnesses, decode(list[WitnessRow], rows)))


def _describe_heartbeat(witness: WitnessRow) -> str:
    if witness.silent:
        return "silent"
    return "yes" if witness.heartbeat else "no"


def _print_witnesses(rows: list[WitnessRow], console: Console) -> None:
    if console.width < NARROW_COLUMNS:
        print_lines(console, witness_lines(rows))
        return
    if any(row.stale for row in rows):
        console.print("etcd is unreachable, so heartbeats and votes are out of date.", style="yellow")
    table = make_table("witness", "site", "region", "heartbeat", "may vote", "can't reach")
    for row in rows:
        health = [
            _describe_heartbeat(row),
            "yes" if row.may_vote else "no",
            ", ".join(row.unreachable) or "-",
        ]
        if row.stale:
            health = ["unknown"] * len(health)
        table.add_row(row.name, row.site, row.region, *health)
    console.print(table)


@api_command
async def services(
    access: ApiAccess,
    watch: WatchOption = False,
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Show each service's traffic split, by source.

    Examples:

    gtm services

    gtm services --watch
    """
    async with access.connect() as client:
        fetch = partial(_fetch_services, client, namespace)
        if watch:
            await cli_watch.watch(client, fetch, list[NotedServiceRow], print_services, service_lines, output)
        rows = await fetch()
    show(rows, output, partial(print_services, decode(list[NotedServiceRow], rows)))


async def _fetch_services(client: ApiClient, namespace: str) -> list[dict[str, object]]:
    """Return the JSON rows, with `stale` during an etcd outage and `source_liveness` for a silent source."""
    rows, cluster_rows = await client.get("services"), decode(list[ClusterRow], await client.get("clusters"))
    stale = {"stale": True} if any(row.stale for row in cluster_rows) else {}
    silent = {
        f"cluster:{row.name}": {"source_liveness": row.liveness}
        for row in cluster_rows
        if describe_agent(row) in ("STALE", "LOST")
    }
    return [
        json_row | stale | silent.get(row.source, {})
        for json_row, row in zip(rows, decode(list[ServiceRow], rows), strict=True)
        if namespace in ("", row.service.partition("/")[0])
    ]
