# SPDX-License-Identifier: Apache-2.0
"""Starts and ends injected faults. gtm_agent.drills.verify decides whether they are allowed."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from gtm.kubernetes.client import KubernetesApi
from gtm.model.document.drill_plan import (
    CutFault,
    DelayFault,
    DrillFault,
    ErrorFault,
    FreezeFault,
    ProcessFault,
)
from gtm.model.ids import ServiceKey
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease
from gtm.xds.gateway.drill_faults import abort_settings, delay_settings, partition_settings
from gtm_agent.drills.pods import kill_pods
from gtm_agent.drills.verify import OrderRejected
from gtm_agent.gateways.replica_set import GatewayReplicas
from gtm_agent.reporting.etcd_writer import ReportPublisher


def _do_nothing() -> None:
    """Do nothing. Kubernetes replaces deleted pods by itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PreparedFault:
    """A prepared fault.

    The agent reports its description, then calls `start_fault`. `stop_fault` removes the fault.
    """

    description: str
    start_fault: Callable[[], None] = _do_nothing
    stop_fault: Callable[[], None] = _do_nothing


class FaultInjector:
    """Injects faults. `kubernetes` is None without an API server. `gateway_services` select the local
    gateways, and `get_backing_services` maps each exported service to its backing Services.
    """

    def __init__(
        self,
        heartbeat: HeartbeatLease,
        publisher: ReportPublisher,
        replicas_by_gateway: Mapping[str, GatewayReplicas],
        kubernetes: KubernetesApi | None,
        gateway_services: Sequence[ServiceKey],
        get_backing_services: Callable[[], Mapping[ServiceKey, Sequence[ServiceKey]]],
    ) -> None:
        self._heartbeat = heartbeat
        self._publisher = publisher
        self._gateways = replicas_by_gateway
        self._kubernetes = kubernetes
        self._gateway_services = gateway_services
        self._backing_services = get_backing_services
        self._active_settings: dict[int, Mapping[str, float]] = {}

    async def prepare(
        self, fault: DrillFault, partitioned_caller_spiffe_ids: Sequence[str], *, is_resumed: bool
    ) -> PreparedFault:
        """Prepare a fault. Pods are deleted immediately, unless `is_resumed` is set.

        `partitioned_caller_spiffe_ids` are the remote end of a cut link. Raises OrderRejected.
        """
        match fault:
            case ProcessFault(fault="pause"):
                return PreparedFault(
                    description="the agent is silent",
                    start_fault=self._heartbeat.pause_writes,
                    stop_fault=self._heartbeat.resume_writes,
                )
            case ProcessFault():
                return PreparedFault(description="ended pods" if is_resumed else await self._kill(fault))
            case FreezeFault():
                publisher = self._publisher
                return PreparedFault(
                    description="health reports are frozen",
                    start_fault=publisher.freeze,
                    stop_fault=publisher.thaw,
                )
            case DelayFault():
                description = f"{fault.share:.0%} of requests take {fault.latency:g} s longer"
                return self._prepare_at_gateways(description, delay_settings(fault.latency, fault.share))
            case ErrorFault():
                description = f"{fault.share:.0%} of requests get HTTP {fault.status}"
                return self._prepare_at_gateways(description, abort_settings(fault.status, fault.share))
            case CutFault():
                names = ", ".join(
                    dict.fromkeys(caller.rpartition("/")[2] for caller in partitioned_caller_spiffe_ids)
                )
                return self._prepare_at_gateways(
                    f"requests from {names} get no response",
                    partition_settings(partitioned_caller_spiffe_ids),
                )
        raise OrderRejected(f"{fault.fault}: agents cannot inject this fault")

    async def _kill(self, pod_kill_fault: ProcessFault) -> str:
        if self._kubernetes is None:
            raise OrderRejected("this agent has no Kubernetes source, so it cannot delete pods")
        services = self._gateway_services
        if pod_kill_fault.process == "backend":
            exported = self._backing_services()
            targets = [ServiceKey.parse(pod_kill_fault.service)] if pod_kill_fault.service else list(exported)
            if not exported.keys() >= set(targets):
                raise OrderRejected(f"{pod_kill_fault.service} isn't exported here")
            services = list(dict.fromkeys(backing for key in targets for backing in exported[key]))
        elif not services:
            raise OrderRejected("no gateway in agent.yaml names its Service, so its pods aren't known")
        killed = await kill_pods(self._kubernetes, services, only_one=pod_kill_fault.count == "one")
        return f"ended {', '.join(killed)}"

    def _prepare_at_gateways(
        self, fault_description: str, runtime_settings: Mapping[str, float]
    ) -> PreparedFault:
        if not self._gateways:
            raise OrderRejected("this agent serves no gateway, so it cannot inject faults")
        if too_old := sorted(name for name, each in self._gateways.items() if each.status.old_bootstrap):
            raise OrderRejected(
                f"{', '.join(too_old)}: the bootstrap is older than the minimum version, so it may ignore "
                "injected faults; regenerate it with `gtm xds bootstrap`"
            )
        key = id(runtime_settings)

        def apply(new_settings: Mapping[str, float] | None) -> None:
            self._active_settings.pop(key, None)
            if new_settings is not None:
                self._active_settings[key] = new_settings
            merged = {
                name: value
                for fault_settings in self._active_settings.values()
                for name, value in fault_settings.items()
            }
            for gateway in self._gateways.values():
                gateway.set_faults(merged)

        names = ", ".join(sorted(self._gateways))
        return PreparedFault(
            description=f"{fault_description} at {names}",
            start_fault=lambda: apply(runtime_settings),
            stop_fault=lambda: apply(None),
        )
