# SPDX-License-Identifier: Apache-2.0
"""Collects a node's overlay without etcd: its own site's reports, and lookups of load balancers. IO."""

import asyncio
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial

import structlog
from msgspec.structs import replace

from gtm.health.overlay import NO_OVERLAY, Overlay, SiteReport, load_balancer_hosts, next_overlay
from gtm.model.ids import ClusterName, MonotonicTime, UnixTime
from gtm.model.world import World
from gtm.monitor.checks.resolver import HostResolution, Resolver
from gtm.monitor.witness.site_reports import SILENT_AFTER_S, SentReport, decode_report

_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Received:
    message: SentReport
    report: SiteReport
    at: MonotonicTime
    at_s: UnixTime


class OverlaySources:
    """Starts from the `saved` overlay, and calls `on_change` when a report or a lookup has changed."""

    def __init__(self, node_name: str, saved: Overlay, on_change: Callable[[], None]) -> None:
        self._name = node_name
        self._on_change = on_change
        started_s = time.time()
        reports = {
            cluster: replace(report, silent_since_s=report.silent_since_s or started_s)
            for cluster, report in saved.reports.items()
        }
        self._overlay = replace(saved, reports=reports)
        self._is_from_previous_run = True
        self._is_active = False
        self._received: dict[ClusterName, _Received] = {}
        self._resolved: dict[str, tuple[str, ...]] = {}
        self._hosts: set[str] = set()
        self._has_new_hosts = asyncio.Event()

    def receive(self, world: World, cluster: ClusterName, message: SentReport) -> None:
        """Take a report of `cluster`, unless the node has etcd or a later report.

        Raises PermissionError for a cluster at another site, and RecordError for an invalid record.
        """
        resource, witness = world.clusters().get(cluster), world.witnesses().get(self._name)
        if resource is None or witness is None or resource.site != witness.site:
            raise PermissionError(f"cluster {cluster} is not at the site of {self._name}")
        last = self._received.get(cluster)
        is_same = last is not None and last.message.has_records_of(message)
        report = last.report if last and is_same else decode_report(cluster, message)
        if not self._is_active or (last and not message.follows(last.message)):
            return
        if last is None:
            _log.info("following_agent", cluster=cluster)
        self._received[cluster] = _Received(message, report, time.monotonic(), time.time())
        self._is_from_previous_run = False
        self._on_change()

    def update(self, world: World, passing_addresses: Collection[str]) -> Overlay:
        """Return the overlay on the stored state `world`."""
        self._is_active = True
        if self._is_from_previous_run and world.position > self._overlay.stored_position:
            self._overlay = NO_OVERLAY  # etcd had a quorum while this process was stopped
            self._is_from_previous_run = False
        heard_since = time.monotonic() - SILENT_AFTER_S
        reports = self._overlay.reports | {
            cluster: each.report if each.at > heard_since else replace(each.report, silent_since_s=each.at_s)
            for cluster, each in self._received.items()
        }
        self._overlay = next_overlay(
            world, self._overlay, reports=reports, resolved=self._resolved, passing=passing_addresses
        )
        self._set_hosts(load_balancer_hosts(world, self._overlay))
        return self._overlay

    def clear(self) -> Overlay:
        """Forget everything, because the stored state is current again. Returns the empty overlay."""
        self._is_active = self._is_from_previous_run = False
        self._overlay, self._received, self._resolved = NO_OVERLAY, {}, {}
        self._set_hosts(set())
        return NO_OVERLAY

    async def run(self) -> None:
        """Resolve the load balancers' names while there is no etcd, until cancelled."""
        resolver = Resolver()
        lookups: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                self._has_new_hosts.clear()
                for host in lookups.keys() - self._hosts:
                    lookups.pop(host).cancel()
                for host in self._hosts - lookups.keys():
                    lookups[host] = group.create_task(
                        resolver.watch(host, partial(self._on_resolution, host))
                    )
                await self._has_new_hosts.wait()

    def _set_hosts(self, hosts: set[str]) -> None:
        if hosts != self._hosts:
            self._hosts = hosts
            self._has_new_hosts.set()

    def _on_resolution(self, host: str, resolution: HostResolution) -> None:
        """A failed lookup, or a name that no longer exists, changes nothing."""
        if resolution.addresses and host in self._hosts and resolution.addresses != self._resolved.get(host):
            self._resolved[host] = resolution.addresses
            self._on_change()
