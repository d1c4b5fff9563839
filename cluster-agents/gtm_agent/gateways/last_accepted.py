# SPDX-License-Identifier: Apache-2.0
"""Saves the last known good resources of a gateway that NACKs an EnvoyFilter, to survive restarts.

Each gateway's file exists from the NACK until the gateway is synced. It holds no private keys, because
listeners, routes and EnvoyClusters refer to secrets by name.
"""

import asyncio
from collections.abc import Mapping
from pathlib import Path

import structlog

from gtm.runtime.waiting import until_tick_s
from gtm.xds.resource import XdsSnapshot
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.replica_set import GatewayReplicas

_log = structlog.get_logger()

POLL_INTERVAL_S = 1.0


class LastAcceptedStore:
    """Saves last known good resources in `state_dir`, and restores them on construction."""

    def __init__(self, state_dir: Path, replicas_by_gateway: Mapping[str, GatewayReplicas]) -> None:
        self._replicas = replicas_by_gateway
        self._files = {name: AssignmentCache(state_dir / "accepted" / name) for name in replicas_by_gateway}
        self._saved = {name: loaded[0] for name, file in self._files.items() if (loaded := file.load())}
        for name, accepted in self._saved.items():
            replicas_by_gateway[name].restore_accepted(accepted)

    async def run(self) -> None:
        """Keep the files up to date until cancelled."""
        while True:
            await asyncio.sleep(until_tick_s(POLL_INTERVAL_S))
            for name in self._replicas:
                try:
                    await self._update_file(name)
                except OSError as error:
                    _log.error("stand_in_not_saved", gateway=name, reason=str(error))

    async def _update_file(self, gateway_name: str) -> None:
        status = self._replicas[gateway_name].status
        file = self._files[gateway_name]
        if any(nack.documents for nack in status.nacks):
            accepted = XdsSnapshot(resources=self._replicas[gateway_name].nack_state.acked_resources)
            if accepted != self._saved.get(gateway_name):
                self._saved[gateway_name] = accepted
                await asyncio.to_thread(file.save, accepted, "")
        elif gateway_name in self._saved and self._replicas[gateway_name].is_synced:
            del self._saved[gateway_name]
            file.remove()
