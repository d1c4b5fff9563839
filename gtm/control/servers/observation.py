# SPDX-License-Identifier: Apache-2.0
"""Reads a server's state from its agent's report. Pure."""

from msgspec import UNSET

from gtm.control.servers.edits import ServerRef
from gtm.model.document import Servers
from gtm.model.document.servers import assigned_json, digest_of_assigned, servers_key
from gtm.model.report import ServiceReport
from gtm.model.server_state import ServerState
from gtm.model.world import World


def observe(world: World, ref: ServerRef) -> tuple[ServerState, str] | None:
    """Return the state and its reason, or None until the agent reports on the stored list."""
    stored = world.documents.get(servers_key(ref.service))
    spec = stored.spec if isinstance(stored, Servers) else None
    assigned = spec.assigned_to(ref.cluster) if spec else None
    reports = world.services.get(ref.service)
    report = reports.get(ref.cluster) if reports else None
    if spec is None or assigned is None:
        return (ServerState.REMOVED, "") if report is None or report.servers is UNSET else None
    if report is None or report.servers is UNSET:
        return None
    if report.servers.digest != digest_of_assigned(assigned_json(assigned)):
        return None
    if report.servers.ignored:
        return ServerState.IGNORED, report.servers.ignored
    listed = [each for each in spec.endpoints if (each.cluster, each.socket) == (ref.cluster, ref.socket)]
    if not listed:
        return ServerState.REMOVED, ""
    if listed[0].drained:
        return ServerState.DRAINED, ""
    for rejected in report.servers.rejected:
        if (rejected.address, rejected.port) == (ref.address, ref.port):
            return ServerState.IGNORED, rejected.reason
    return _health(report, ref, checked_count=len(assigned.endpoints) - len(report.servers.rejected))


def _health(report: ServiceReport, ref: ServerRef, *, checked_count: int) -> tuple[ServerState, str]:
    """The report's total omits the failing servers that have never passed, so it cannot be used here."""
    for failing in report.failing:
        if (failing.address, failing.port) == (ref.address, ref.port):
            return ServerState.UNHEALTHY, failing.reason
    if report.doubt:
        return ServerState.UNKNOWN, f"the health check is inconclusive: {report.doubt}"
    if (unhealthy := checked_count - report.healthy) > len(report.failing):
        return ServerState.UNKNOWN, f"{unhealthy} servers are unhealthy, and the report names only some"
    return ServerState.HEALTHY, ""
