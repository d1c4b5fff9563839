# SPDX-License-Identifier: Apache-2.0
"""Tells the registered servers that have never passed their check from those that have failed since.

A new server that fails, because it is still starting or has a wrong port, is no loss of capacity. Counting it
would move traffic away from the cluster's healthy servers. A drained server is new when it returns.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path

from gtm.model.document.servers import socket_text
from gtm.model.ids import ServiceKey
from gtm_agent.health._saved_addresses import SavedAddresses
from gtm_agent.health.summary import EndpointHealthState, EvaluatedEndpoint
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService


class NewServers:
    """Remembers the servers that have passed, also across restarts if there is a `path`."""

    def __init__(self, path: Path | None) -> None:
        self._passed = SavedAddresses(path)

    async def run(self) -> None:
        """Save each change until cancelled."""
        await self._passed.run()

    def keep_only(self, services: Iterable[ServiceKey]) -> None:
        if self._passed.by_name:
            for name in self._passed.by_name.keys() - set(map(str, services)):
                self._passed.set(name, ())

    def mark(
        self, service: DiscoveredService, results: tuple[EvaluatedEndpoint, ...]
    ) -> tuple[EvaluatedEndpoint, ...]:
        """Record the servers that pass, and return the results with the others marked as not counted.

        If no server has ever passed, all count, so that the cluster is reported as failing and not as empty.
        """
        if service.servers_report is None or service.servers_report.ignored:
            return results
        passed = set(self._passed.get(str(service.key))).intersection(map(_socket, service.endpoints))
        passed.update(
            _socket(each.endpoint) for each in results if each.condition is not EndpointHealthState.UNHEALTHY
        )
        self._passed.set(str(service.key), tuple(sorted(passed)))
        if passed.isdisjoint(_socket(each.endpoint) for each in results):
            return results
        return tuple(
            each if _socket(each.endpoint) in passed else replace(each, is_counted=False) for each in results
        )


def new_server_alerts(service: ServiceKey, results: Sequence[EvaluatedEndpoint]) -> list[str]:
    """Name the servers that are not counted, because the cluster's counts no longer show them."""
    sockets = sorted(_socket(each.endpoint) for each in results if not each.is_counted)
    if not sockets:
        return []
    others = f" (and {len(sockets) - 1} more)" if sockets[1:] else ""
    return [
        (
            f"the server {sockets[0]}{others} of {service} has not passed its health check yet, and gets no "
            f"requests; start it, or run `gtm server remove {service} {sockets[0]}`"
        )
    ]


def _socket(endpoint: DiscoveredEndpoint) -> str:
    return socket_text(endpoint.address, endpoint.port)
