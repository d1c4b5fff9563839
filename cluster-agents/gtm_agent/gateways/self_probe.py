# SPDX-License-Identifier: Apache-2.0
"""Health-checks the cluster's own gateways, to detect failures seconds before other clusters do.

The results are not votes, because a site's own witness does not count.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

import structlog
from prometheus_client import CollectorRegistry, Gauge

from gtm.health.hysteresis import RiseFallThresholds
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.errors import ConfigError
from gtm.model.ids import Side
from gtm.model.report import Gateway
from gtm.monitor.witness.prober import Prober
from gtm.monitor.witness.targets import ListenerTarget, gateway_listener_targets
from gtm.monitor.witness.votes import ClusterProbeTally, WitnessProbeResult, apply_probe_round

_log = structlog.get_logger()

INTERVAL_S = 0.5
TIMEOUT_S = 0.5
THRESHOLDS = RiseFallThresholds(rise=2, fall=2)


class SelfProbe:
    """Probes the local gateways and calls `on_change` when a listener's health changes."""

    def __init__(
        self,
        cluster: str,
        get_gateways: Callable[[], Sequence[Gateway]],
        control_identity: IdentityFiles,
        identity_with_gateway_bundle: IdentityFiles,
        on_change: Callable[[], None],
        registry: CollectorRegistry,
        gateways_with_sds_secret: Collection[str] = (),
    ) -> None:
        self._cluster = cluster
        self._gateways = get_gateways
        self._cluster_identity = identity_with_gateway_bundle
        self._on_change = on_change
        # The probes take no turns, because there are few targets and their round-trip times are unused.
        self._prober = Prober(control_identity, TIMEOUT_S, gateways_to_inspect=gateways_with_sds_secret)
        self.certificates = self._prober.certificates
        """Only a handshake shows the certificate that Envoy gets from an external SDS server."""
        self._bundle: Bundle | None = None
        self._bundle_text = ""
        self._tally = ClusterProbeTally()
        self._up = Gauge(
            "gtm_gateway_self_probe",
            "1 while a local gateway's listener passes its health check",
            ["gateway", "side"],
            registry=registry,
        )

    def is_up(self, gateway_name: str, listener: Side) -> bool:
        """Return False only if the listener is known to be down."""
        return self._tally.listener_states[gateway_name, listener].up is not False

    async def run(self) -> None:
        try:
            while True:
                await self._probe_once()
                await asyncio.sleep(INTERVAL_S)
        finally:
            self._prober.close()

    async def _probe_once(self) -> None:
        targets = self._targets()
        outcomes = await self._prober.probe(targets)
        results: dict[tuple[str, Side], WitnessProbeResult] = {
            (target.gateway, target.listener): outcome
            for target, outcome in outcomes.items()
            if isinstance(target, ListenerTarget)
        }
        listeners = {(target.gateway, target.listener) for target in targets}
        before = self._tally
        after = apply_probe_round(before, listeners, results, 0, THRESHOLDS)
        self._tally = replace(after, changed_round_by_gateway={})
        changed = [
            key for key, state in after.listener_states.items() if before.listener_states[key].up != state.up
        ]
        for gateway, listener in changed:
            up = after.listener_states[gateway, listener].up
            self._up.labels(gateway, listener.value).set(bool(up))
            reason = results[gateway, listener].failure_reason
            _log.info("own_gateway", gateway=gateway, side=listener.value, answers=up, reason=reason)
        if changed:
            self._on_change()

    def _targets(self) -> list[ListenerTarget]:
        try:
            identity = self._cluster_identity.current()
        except ConfigError:
            return []
        if identity.bundle is not self._bundle:
            self._bundle, self._bundle_text = identity.bundle, render_bundle(identity.bundle)
        domain = identity.spiffe_id.trust_domain
        return [
            target
            for gateway in self._gateways()
            for target in gateway_listener_targets(self._cluster, gateway, domain, self._bundle_text)
        ]
