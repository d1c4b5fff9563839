# SPDX-License-Identifier: Apache-2.0
"""Keeps one probe and TLS context per target, and runs the probes concurrently."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import structlog

from gtm.identity.spiffe_id import DNS, MANAGER, SpiffeId, allow_kinds
from gtm.model.errors import ConfigError, WireError
from gtm.model.ids import Side
from gtm.monitor.checks.runner import TLS_COST
from gtm.monitor.checks.tls_expiry import SeenCertificates
from gtm.monitor.witness.http_probe import LoadBalancerTcpProbe, PublicProbe, ReadyConnection
from gtm.monitor.witness.targets import ListenerTarget, PeerWitnessTarget
from gtm.monitor.witness.votes import ProbeResultByListener, WitnessProbeResult
lazy from gtm.federation.bundle import parse_bundle
lazy from gtm.identity.mtls.ssl_context import client_ssl_context, gateway_probe_context

if TYPE_CHECKING:
    from gtm.identity.sources.svid_files import IdentityFiles

_log = structlog.get_logger()

ListenerOrWitnessTarget = ListenerTarget | PeerWitnessTarget
WitnessProbeClient = ReadyConnection | PublicProbe | LoadBalancerTcpProbe
TakeTurn = Callable[[int], Awaitable[None]]
"""Waits until the scheduler starts a probe of this cost."""

PEER_SERVER_NAME = "witness.gtm.internal"


def results_by_cluster(
    outcomes: Mapping[ListenerOrWitnessTarget, WitnessProbeResult],
) -> Mapping[str, ProbeResultByListener]:
    """Return the best result of each listener. It is reachable if at least one of its addresses responds."""
    best: dict[str, dict[tuple[str, Side], WitnessProbeResult]] = {}
    for target, result in sorted(
        outcomes.items(), key=lambda item: (not item[1].ok, item[1].round_trip_ms or 0)
    ):
        if isinstance(target, ListenerTarget):
            best.setdefault(target.cluster, {}).setdefault((target.gateway, target.listener), result)
    return best


class Prober:
    """Probes targets with this process's SVID.

    A target that cannot be probed for a local reason, such as a missing trust bundle or a lack of file
    descriptors, has no result, so that it does not count as a failure.
    The overdue public certificates of `gateways_to_inspect` are recorded in `certificates`.
    Without `take_turn`, all probes start at once, which inflates the round-trip times of many targets.
    """

    def __init__(
        self,
        identity: IdentityFiles | None,
        timeout_s: float,
        take_turn: TakeTurn | None = None,
        *,
        gateways_to_inspect: Collection[str] = (),
    ) -> None:
        self._take_turn = take_turn
        self._gateways_to_inspect = gateways_to_inspect
        self.certificates = SeenCertificates()
        self._identity = identity
        self._timeout_s = timeout_s
        self._probes: dict[ListenerOrWitnessTarget, WitnessProbeClient] = {}
        self.local_errors: dict[ListenerOrWitnessTarget, str] = {}
        """The probes of the last round that this process could not run, with the reason."""

    async def probe(
        self, targets: Iterable[ListenerOrWitnessTarget]
    ) -> Mapping[ListenerOrWitnessTarget, WitnessProbeResult]:
        """Probe each verifiable target once. Each probe's timeout runs from its own start."""
        self._sync_probes(targets)
        async with asyncio.TaskGroup() as group:
            tasks = {target: group.create_task(self._run(probe)) for target, probe in self._probes.items()}
        results = {target: task.result() for target, task in tasks.items()}
        errors = {
            target: result.failure_reason for target, result in results.items() if result.is_local_error
        }
        if self._identity and not self._identity.current().is_valid(datetime.now(UTC)):
            # Healthy peers reject this process too, so these failures must not become votes.
            errors |= {
                target: "this process's certificate has expired or is not valid yet"
                for target, result in results.items()
                if not result.ok and isinstance(self._probes.get(target), ReadyConnection)
            }
        for error in set(errors.values()) - set(self.local_errors.values()):
            _log.warning("probe_not_run", error=error, kept="the last result")
        self.local_errors = errors
        return {target: result for target, result in results.items() if target not in errors}

    def close(self) -> None:
        for probe in self._probes.values():
            probe.close()
        self._probes.clear()

    async def _run(self, probe: WitnessProbeClient) -> WitnessProbeResult:
        if self._take_turn:
            await self._take_turn(1 if isinstance(probe, LoadBalancerTcpProbe) else TLS_COST)
        return await probe.probe(self._timeout_s)

    def _sync_probes(self, targets: Iterable[ListenerOrWitnessTarget]) -> None:
        desired = dict.fromkeys(targets)
        for target in self._probes.keys() - desired.keys():
            self._probes.pop(target).close()
            self.certificates.forget(target)
        for target in desired:
            if target not in self._probes and (probe := self._create_probe(target)):
                self._probes[target] = probe

    def _create_probe(self, target: ListenerOrWitnessTarget) -> WitnessProbeClient | None:
        try:
            if isinstance(target, PeerWitnessTarget):
                return ReadyConnection(target.address, target.port, PEER_SERVER_NAME, self._peer_context())
            if target.is_tcp_check_only:
                return LoadBalancerTcpProbe(target.address, target.port)
            if target.listener is Side.PUBLIC:
                return self._public_probe(target)
            context = self._gateway_context(target)
            return ReadyConnection(target.address, target.port, target.server_name, context)
        except (ConfigError, WireError) as error:
            _log.debug("target_not_probed", target=str(target), reason=str(error))
            return None

    def _public_probe(self, target: ListenerTarget) -> PublicProbe:
        probe = PublicProbe(target.address, target.port)
        if target.gateway in self._gateways_to_inspect:
            place = f"gateway {target.gateway} of {target.cluster}"
            probe.on_chain = lambda chain: self.certificates.record(target, chain, place, "")
        return probe

    def _required_identity(self) -> IdentityFiles:
        if self._identity is None:
            raise WireError("this process has no identity for mutual TLS")
        return self._identity

    def _peer_context(self) -> ssl.SSLContext:
        identity = self._required_identity()
        spiffe_id = identity.current().spiffe_id
        return client_ssl_context(identity, authorizer=allow_kinds(spiffe_id.trust_domain, MANAGER, DNS))

    def _gateway_context(self, target: ListenerTarget) -> ssl.SSLContext:
        trust_domain = SpiffeId.parse(target.spiffe_id).trust_domain
        if not target.spiffe_bundle_json:
            raise WireError(f"no bundle of {trust_domain} is known")
        return gateway_probe_context(
            self._required_identity(), parse_bundle(target.spiffe_bundle_json, trust_domain), target.cluster
        )
