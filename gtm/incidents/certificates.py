# SPDX-License-Identifier: Apache-2.0
"""Incidents of certificates that were not renewed in time, or that Envoy cannot use."""

from collections.abc import Iterator, Mapping, Sequence

from gtm.incidents._unusable_identity import unusable_identity_incident
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.wording import as_sentence
from gtm.model.expiry import CertificateDates, CertificateUse
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World

_AFFECTED_BY_USE = {
    CertificateUse.IDENTITY: "failover and east-west traffic",
    CertificateUse.SIDECAR_CA: "the sidecars' traffic and their injection into new pods",
    CertificateUse.PUBLIC: "that listener's traffic",
}


def overdue_certificates(
    heartbeats: Mapping[str, WitnessHeartbeat], observed: Sequence[CertificateDates], now_s: float
) -> list[CertificateDates]:
    """Return the certificates that need attention, the earliest expiry first."""
    reported: list[CertificateDates] = []
    for name, heartbeat in heartbeats.items():
        if heartbeat.identity_from_s and heartbeat.identity_until_s:
            own = CertificateDates.of_leaf(name, heartbeat.identity_from_s, heartbeat.identity_until_s)
            # A heartbeat outlives an etcd outage, during which its sender may have renewed.
            if own.needs_attention(heartbeat.wall_time_s or now_s):
                reported.append(own)
        reported += heartbeat.overdue_certificates or ()
    # etcd accepted each sender, so a start in the future only shows that this process's clock is behind.
    started = [dates for dates in reported if dates.from_s <= now_s]
    overdue = {
        (dates.is_root, dates.name): dates for dates in (*started, *observed) if dates.needs_attention(now_s)
    }
    return sorted(overdue.values(), key=lambda dates: (dates.until_s, not dates.is_root, dates.name))


def certificate_incidents(world: World, facts: LocalProcessHealth) -> Iterator[Incident]:
    """Without etcd, heartbeats are ignored, because their senders may have renewed since."""
    heartbeats = world.member_heartbeats() if facts.is_etcd_connected else {}
    for name, heartbeat in sorted(heartbeats.items()):
        if heartbeat.unusable_identity:
            yield unusable_identity_incident(name, heartbeat)
    now_s = facts.unix_time_s
    if now_s is None:
        return
    for dates in overdue_certificates(heartbeats, facts.certificates, now_s):
        kind = "root-expiring" if dates.is_root else "certificate-expiring"
        rejected = "every certificate under it" if dates.is_root else "it"
        when = "After that, peers reject" if dates.is_valid(now_s) else "Peers reject"
        yield Incident(
            id=f"{kind}/{dates.name}",
            kind=kind,
            severity=IncidentSeverity.CRITICAL if dates.is_urgent(now_s) else IncidentSeverity.WARNING,
            summary=dates.problem(now_s),
            effect=f"{when} {rejected} on new connections, which can stop {_AFFECTED_BY_USE[dates.use]}.",
            reaction="Processes keep serving, and load a renewed certificate without a restart.",
            next_step=as_sentence(dates.fix(now_s)),
        )
