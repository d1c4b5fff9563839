# SPDX-License-Identifier: Apache-2.0
"""Describes the labels and ports of each service's endpoints, which policies select by."""

from gtm.model.endpoint_labels import EndpointGroup, EndpointLabels, describe_groups
from gtm.model.ids import ServiceKey
from gtm.model.report import ServiceReport
from gtm_agent.health.summary import labels_of
from gtm_agent.services import DiscoveredService


class LabelReporter:
    """While the labels of a pod are missing, it keeps the last complete groups, so that no policy ends."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._last_complete: dict[ServiceKey, set[EndpointGroup]] = {}
        self._unknown_until: dict[ServiceKey, int] = {}

    def restore(self, key: ServiceKey, stored: ServiceReport, store_revision: int) -> None:
        self._unknown_until[key] = stored.labels.unknown_until if stored.labels else store_revision

    def forget(self, key: ServiceKey) -> None:
        self._last_complete.pop(key, None)
        self._unknown_until.pop(key, None)

    def describe(self, service: DiscoveredService, default_region: str) -> EndpointLabels:
        """Endpoints count before their first check, so that their policies arrive before their traffic."""
        complete, partial = set[EndpointGroup](), set[EndpointGroup]()
        for endpoint in service.endpoints if service.ports else ():
            labels = frozenset(labels_of(endpoint, default_region, self._cluster).items())
            group = EndpointGroup(labels, tuple(service.target_ports(endpoint).items()))
            (partial if endpoint.lacks_labels else complete).add(group)
        if partial:
            complete |= self._last_complete.get(service.key) or partial
        else:
            self._last_complete[service.key] = complete
        return describe_groups(complete, self._unknown_until.get(service.key, 0))
