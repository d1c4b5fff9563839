# SPDX-License-Identifier: Apache-2.0
"""Describes a single-active service's record and its clusters' gates, for `gtm explain`."""

from collections.abc import Iterator

from gtm.model.plan import Liveness
from gtm.model.world import World
from gtm.policy.analysis.lockouts import served_lockouts
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.single_active.candidates import leader_candidates
from gtm.routing.single_active.commands import move_command
from gtm.routing.single_active.following import passing_clusters


def describe_active(service: ServiceInputs, world: World) -> Iterator[tuple[str, str]]:
    """Yield the subject and the text of each line. Other services have none."""
    mode, key = service.spec.routing.single_active, str(service.key)
    if mode is None:
        return
    yield key, f"singleActive is {mode}: {_describe_record(service, world)}"
    if mode != "manual":
        passing = ", ".join(passing_clusters(service))
        yield key, f"the health check passes in {passing or 'no cluster'}"
        if not passing and service.report_by_cluster:
            yield key, "gateways use no endpoint that fails the check, even where a route below fails open"
    if service.spec.targets or service.spec.headless:
        yield key, "DNS cannot fence: open connections and cached answers can still reach a passive cluster"
    lockouts = served_lockouts(world, [key])
    for name, report in service.report_by_cluster.items():
        for endpoint in report.failing:
            yield name, f"{endpoint.address} port {endpoint.port} is unhealthy: {endpoint.reason}"
        if not (gate := report.gate):
            yield name, "its agent has not reported whether its gateways are open"
            continue
        is_locked_out = any(lockout.affects(name) for lockout in lockouts)
        opened = "its gateways are " + ("active, but a policy closes a port" if is_locked_out else "open")
        closed = "its gateways use no local endpoint" if mode == "leader" else "its gateways are closed"
        facts = [opened if gate.is_open else closed, gate.reason]
        if gate.unconfirmed:
            facts.append(f"not yet confirmed by {', '.join(gate.unconfirmed)}")
        if service.cluster_views[name].verdict.liveness is not Liveness.FRESH:
            facts.append("this is the last report of a silent agent")
        yield name, "; ".join(filter(None, facts))


def _describe_record(service: ServiceInputs, world: World) -> str:
    record = service.active_record
    command = f"`{move_command(world, service.key)}`"
    if record is not None and record.switchover is not None:
        if plan := record.switchover.recovery_plan:
            return f"the recovery plan {plan} is moving it to {record.switchover.target}"
        return f"a switchover to {record.switchover.target} is at stage {record.switchover.stage}"
    if service.spec.routing.single_active == "leader":
        order = ", then ".join(candidate.cluster for candidate in leader_candidates(service))
        if not order:
            return "no cluster may serve"
        return f"gateways check for the leader themselves, and prefer {order}"
    if not service.is_active_record_current:
        return f"after a takeover or restore, confirm the active cluster with {command}"
    if record is not None and record.cluster:
        return f"{record.cluster} is the active cluster"
    if service.spec.routing.single_active == "manual":
        return f"no cluster is active; open one with {command}"
    return "no cluster is active until exactly one passes its health check"
