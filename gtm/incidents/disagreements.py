# SPDX-License-Identifier: Apache-2.0
"""Incidents of name servers whose answers keep conflicting with this node's."""

from collections.abc import Iterator, Sequence

from gtm.incidents.wording import abbreviate_names, failback_command
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.name_servers import Disagreement
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind


def disagreement_incidents(disagreements: Sequence[Disagreement]) -> Iterator[Incident]:
    """Yield one incident for each cause and site, however many services it affects."""
    groups: dict[str, list[Disagreement]] = {}
    for each in disagreements:
        groups.setdefault(f"name-servers-differ/{each.cause}/{each.site}", []).append(each)
    for incident_id, group in sorted(groups.items()):
        group.sort(key=lambda each: (each.service, each.server))
        services = tuple(dict.fromkeys(each.service for each in group))
        first = group[0]
        effect = "A client's site depends on the name server that it asks, so two sites may take writes."
        if first.cause == "failed-address" or (first.cause == "checks" and first.subject in first.theirs):
            effect = f"Clients that ask {first.server} are sent to addresses that fail this node's checks."
        yield Incident(
            id=incident_id,
            kind="name-servers-differ",
            severity=IncidentSeverity.CRITICAL,
            summary=describe_disagreement(group),
            services=services,
            clusters=(first.site,),
            effect=effect,
            reaction="The nodes share no state, so each keeps its answer.",
            next_step=_advice(incident_id, first, services),
        )


def describe_disagreement(group: Sequence[Disagreement]) -> str:
    """Name the services, and the answers of the first one."""
    first, services = group[0], abbreviate_names(list(dict.fromkeys(each.service for each in group)))
    if first.cause == "failed-address":
        addresses = abbreviate_names(sorted({each.subject for each in group}))
        return f"{services}: {first.server} keeps answering with {addresses}, which this node sees as failed"
    theirs, own = (", ".join(sites) or "no site" for sites in (first.theirs, first.own))
    answers = f"{first.server} answers {theirs}, and this node answers {own}"
    return f"{services}: the name servers disagree: {answers}"


def disagreement_alert(disagreement: Disagreement) -> Problem:
    """Describe one disagreement as an error of this node."""
    kind = AlertKind.OTHER if disagreement.cause == "failed-address" else AlertKind.NAME_SERVERS_DIFFER
    return Problem(describe_disagreement([disagreement]), kind=kind, subject=disagreement.service)


def _advice(incident_id: str, first: Disagreement, services: Sequence[str]) -> str:
    subject, is_avoided_here = first.subject, first.subject not in first.own
    node = "This node" if is_avoided_here else first.server
    where = "here. It reaches every peer" if first.is_peer else "on that node"
    if first.cause == "failback":
        waits = "waits" if is_avoided_here or first.is_reporting else "probably waits"
        return (
            f"{node} {waits} for a failback to {subject}. Once {subject} has the other site's writes, run "
            f"`{failback_command(incident_id, services, subject)}` {where}."
        )
    if first.cause == "unknown":
        return (
            f"{node} avoids {subject}. Give both nodes the same file and overrides. "
            f"`gtm explain {first.service}` on that node shows its reason."
        )
    scope = f" --service {first.service}" if len(services) == 1 else ""
    drain = f"`gtm drain {subject}{scope} --step 100% --reason 'name servers disagree'`"
    if not first.is_reporting:
        return (
            f"{first.server} may be frozen. If gtm does not respond there, run `systemctl restart gtm-up` "
            f"there. Otherwise its checks of {subject} pass, and {drain} on that node moves its clients."
        )
    return f"Only one node's checks of {subject} fail. To move all clients away from it, run {drain} {where}."
