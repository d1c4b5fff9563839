# SPDX-License-Identifier: Apache-2.0
"""The tables of clients' sites and of real traffic, as plain text for the HTML and Markdown reports."""

from typing import NamedTuple

from gtm.drill.report.measurements import stored_client
from gtm.drill.report.result import Report
from gtm.drill.report.summary import format_rate, format_served, has_fault
from gtm.drill.report.traffic import PERIODS, SNAPSHOT_S, ClientSites, Served


class NotedTable(NamedTuple):
    """A table, and a note that says how to read it."""

    title: str
    headers: tuple[str, ...]
    rows: list[tuple[str, ...]]
    note: str


def client_table(report: Report) -> NotedTable:
    """Return each client's site by period. Clients of one service with the same result share a row."""
    traffic = report.traffic if has_fault(report) else None
    groups: dict[tuple[str, tuple[str, ...], bool], list[ClientSites]] = {}
    for client in traffic.clients if traffic else ():
        service, source = stored_client(client.label, client.service, client.source)
        key = (service or source, _site_cells(client), bool(client.failed))
        groups.setdefault(key, []).append(client)
    services = {service for service, _, _ in groups}
    is_one_service = len(services) == 1
    rows: list[tuple[str, ...]] = [
        (
            _describe_clients(service, clients, with_service=not is_one_service),
            *cells,
            f"{sum(client.failed for client in clients):,}",
        )
        for (service, cells, _), clients in groups.items()
    ]
    note = (
        f"Each column shows the last {SNAPSHOT_S:g} s of its period. "
        "During the fault, only requests after the move count. "
        "Failed requests count from the first phase to the end of the drill."
    )
    if traffic and any(map(_is_not_back, traffic.clients)):
        note += (
            " The drill does not wait for clients to return: a client keeps a cached DNS answer until its "
            "TTL expires."
        )
    if traffic and traffic.omitted_clients:
        note += f" The report has no room for {traffic.omitted_clients:,} more clients."
    title = f"Site of each client of {min(services)}" if is_one_service else "Site of each client"
    return NotedTable(title, ("clients", *PERIODS, "failed"), rows, note)


def real_traffic_table(report: Report) -> NotedTable:
    """Return the measured traffic of each service, above the drill's own requests to it."""
    rows: list[tuple[str, ...]] = [
        (f"{rates.service}, {origin}", *(format_rate(by_period.get(period)) for period in PERIODS))
        for rates in (report.traffic.services if report.traffic and has_fault(report) else ())
        for origin, by_period in (("real traffic", rates.real), ("this drill", rates.drill))
    ]
    note = (
        "Real traffic is the mean of the signals of the clusters that report. Signals count attempts, "
        "including the drill's own and those that a retry repaired. They cover a minute or more, so they lag."
    )
    return NotedTable("Real traffic", ("service", *PERIODS), rows, note)


def _site_cells(client: ClientSites) -> tuple[str, ...]:
    before, during, after = (client.periods.get(period, Served()) for period in PERIODS)
    note = " (not back yet)" if _is_not_back(client) else ""
    return format_served(before), format_served(during), format_served(after) + note


def _is_not_back(client: ClientSites) -> bool:
    """Return whether a site that took over the client during the fault still serves it afterwards."""
    before, during, after = (client.periods.get(period, Served()).sites.keys() for period in PERIODS)
    return bool(before and (after & during) - before)


def _describe_clients(service: str, clients: list[ClientSites], *, with_service: bool) -> str:
    senders = (stored_client(client.label, client.service, client.source) for client in clients)
    sources = [source for known_service, source in senders if known_service]
    names = [source.removeprefix("clients:").replace("cluster:", "cluster ") for source in sources]
    prefix = f"{service} from " if with_service else ""
    return prefix + ", ".join(names) if names else service
