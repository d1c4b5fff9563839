# SPDX-License-Identifier: Apache-2.0
"""Passes local changes to the reporter once the agent reports. A standby ignores them."""

import asyncio
from collections.abc import Callable, Iterable

from gtm.identity.sources.svid_files import Identity
from gtm.model.ids import ServiceKey
from gtm_agent.reporting.reporter import ClusterReporter


class ReportUpdates:
    """Republishes the records that a local change affects. Does nothing before `start`."""

    def __init__(self) -> None:
        self.reporter: ClusterReporter | None = None
        self._assignment_version: Callable[[], str] = str
        self._is_gateway_report_scheduled = False

    def start(self, reporter: ClusterReporter, received_assignment_version: Callable[[], str]) -> None:
        """Publish the gateways' statuses now, and each change from now on."""
        self.reporter = reporter
        self._assignment_version = received_assignment_version
        reporter.publish_gateways(received_assignment_version())

    def services_changed(self, services: Iterable[ServiceKey]) -> None:
        if self.reporter:
            self.reporter.publish_services(services)

    def addresses_changed(self) -> None:
        if self.reporter:
            self.reporter.publish_profile()

    def cluster_identity_changed(self, identity: Identity) -> None:
        if self.reporter:
            self.reporter.publish_bundle(identity.bundle)

    def gateways_changed(self) -> None:
        # ACKs arrive in bursts, so report once per event loop iteration.
        if self.reporter and not self._is_gateway_report_scheduled:
            self._is_gateway_report_scheduled = True
            asyncio.get_running_loop().call_soon(self._report_gateways, self.reporter)

    def _report_gateways(self, reporter: ClusterReporter) -> None:
        self._is_gateway_report_scheduled = False
        reporter.publish_gateways(self._assignment_version())
