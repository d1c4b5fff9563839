# SPDX-License-Identifier: Apache-2.0
"""Builds the phrases that several kinds of incident share."""

import re
import zlib
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from gtm.model.incident import Incident
from gtm.model.plan import Route, RoutingPlan
from gtm.model.syntax.printable import escape_line

if TYPE_CHECKING:  # `gtm status` imports this module, and must start without the resource models.
    from gtm.incidents.figures import FleetTrafficSplits

RUNBOOK = "docs/operations/incidents.md#incident-kinds"
MAX_NAMED = 3


def alert_text(incident: Incident) -> str:
    """Return an incident as one line, as in the status field `alarms`."""
    details = " ".join(filter(None, (incident.effect, incident.reaction, incident.next_step)))
    return f"{incident.summary}. {details}" if details else incident.summary


def message_fingerprint(text: str) -> str:
    """Identify a message by its words. Numbers that stand alone, such as ages and counts, do not matter."""
    words = re.sub(r"(?<!\S)[\d.,:]+[a-z%]{0,3}(?!\S)", "", text)
    return f"{zlib.crc32(words.encode(errors='replace')):08x}"


def as_sentence(text: str) -> str:
    """Capitalize a phrase and end it with a period."""
    return f"{text[:1].upper()}{text[1:].rstrip('.')}."


def foreign_text(text: str) -> str:
    """Return another server's text as one printable line. It gets no backticks, which mark gtm's commands."""
    return escape_line(text).replace("`", "'")


def abbreviate_names(names: Sequence[str]) -> str:
    """For example `a, b, c and 4 more`."""
    rest = len(names) - MAX_NAMED
    return ", ".join(names[:MAX_NAMED]) + (f" and {rest} more" if rest > 0 else "")


def failback_command(incident_id: str, services: Sequence[str], cluster: str) -> str:
    """Return the command that fails back all services of an incident, however many they are."""
    names = " ".join(services) if len(services) <= MAX_NAMED else f"--incident {incident_id}"
    return f"gtm failback {names} --cluster {cluster}"


def services_in(plan: RoutingPlan, cluster: str) -> tuple[str, ...]:
    """Return the services that have endpoints or targets in a cluster, sorted."""
    return tuple(sorted(name for name, service in plan.services.items() if cluster in service.clusters))


def _describe_shares(percent_by_cluster: Mapping[str, int]) -> str:
    """For example `us 60 %, ap 40 %`."""
    ranked = sorted(percent_by_cluster, key=lambda cluster: (-percent_by_cluster[cluster], cluster))
    return abbreviate_names([f"{cluster} {percent_by_cluster[cluster]} %" for cluster in ranked])


def describe_traffic_split(split: FleetTrafficSplits, services: Iterable[str]) -> str:
    """Describe the planned shares of the first few services. Those with equal shares are named together."""
    names = list(services)
    by_shares: dict[str, list[str]] = {}
    for name in names[:MAX_NAMED]:
        by_shares.setdefault(_describe_shares(split.percentages(name)) or "no cluster", []).append(name)
    if not by_shares:
        return ""
    splits = "; ".join(f"for {', '.join(group)} goes to {shares}" for shares, group in by_shares.items())
    rest = len(names) - MAX_NAMED
    return f"Traffic {splits}." + (f" `gtm services` shows the other {rest}." if rest > 0 else "")


def describe_failover(split: FleetTrafficSplits, services: Sequence[str], cluster: str) -> str:
    """Say where a cluster's own clients go. An average over all localities would mix in everyone else's."""
    by_destinations: dict[str, list[str]] = {}
    averaged = []
    for name in services[:MAX_NAMED]:
        routes = split.routes_preferring(name, cluster)
        if routes is not None:
            by_destinations.setdefault(_describe_destinations(routes, cluster), []).append(name)
        if routes is None or split.is_measured(name):
            averaged.append(name)
    sentences = [f"For {', '.join(names)}, {text}." for text, names in by_destinations.items()]
    sentences += [describe_traffic_split(split, averaged)] if averaged else []
    rest = len(services) - MAX_NAMED
    return " ".join(sentences) + (f" `gtm services` shows the other {rest}." if rest > 0 else "")


def _describe_destinations(routes: Sequence[Route], cluster: str) -> str:
    localities: dict[str, list[str]] = {}
    for route in routes:
        shares = route.targets[0].cluster if len(route.targets) == 1 else _describe_shares(route.weights)
        localities.setdefault(shares or "no cluster", []).append(route.source.name)
    if not localities:
        return f"{cluster} is not the first choice of any located clients"
    if len(localities) == 1:
        return f"the clients of {cluster} go to {next(iter(localities))}"
    ranked = sorted(localities, key=lambda shares: (-len(localities[shares]), shares))
    parts = [f"to {shares} (from {abbreviate_names(localities[shares])})" for shares in ranked]
    return f"the clients of {cluster} go {', and '.join(parts)}"
