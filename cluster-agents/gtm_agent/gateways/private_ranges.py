# SPDX-License-Identifier: Apache-2.0
"""Follows the private ranges that the Cluster lists.

The agent reads the Cluster from etcd, so the restriction does not depend on a manager's release. It saves the
list, so that a restart without etcd locks out no listed caller.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

import structlog

from gtm.model.private_ranges import Network, parse_ranges
from gtm.monitor.witness.registry import WitnessView
from gtm.runtime.waiting import until_tick_s, wait_for_event
from gtm_agent.saved_file import SavedFile

_log = structlog.get_logger()

FILE_NAME = "private-ranges"
FIRST_READ_TIMEOUT_S = 10.0
"""Without a saved list, gateways keep their configuration for this long while the agent waits for etcd."""
_POLL_INTERVAL_S = 1.0


class PrivateRangesWatcher:
    """Calls `on_change` with the saved list on construction, and with each new list."""

    def __init__(
        self, cluster: str, state_dir: Path, on_change: Callable[[tuple[Network, ...]], None]
    ) -> None:
        self._cluster = cluster
        self._file = SavedFile(state_dir / FILE_NAME, _encode, lambda data: parse_ranges(data.decode()))
        self._on_change = on_change
        self._saved = self._file.load()
        if self._saved is not None:
            on_change(self._saved)

    async def run(self, etcd_view: WitnessView) -> None:
        """Follow the Cluster until cancelled. While it is missing, the last list stays in effect."""
        if self._saved is None and not await wait_for_event(etcd_view.listed, FIRST_READ_TIMEOUT_S):
            _log.warning("private_ranges_unknown", effect="only the default ranges are admitted")
        ranges = self._saved or ()
        while True:
            if cluster := etcd_view.world.clusters().get(self._cluster):
                ranges = cluster.private_ranges
            self._on_change(ranges)
            if cluster and ranges != self._saved and await asyncio.to_thread(self._file.try_write, ranges):
                self._saved = ranges
            await asyncio.sleep(until_tick_s(_POLL_INTERVAL_S))


def _encode(ranges: tuple[Network, ...]) -> bytes:
    return ",".join(map(str, ranges)).encode()
