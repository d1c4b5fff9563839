# SPDX-License-Identifier: Apache-2.0
"""The message in which an agent without etcd reports to the managers and DNS nodes at its own site."""

import msgspec

from gtm.health.overlay import SiteReport
from gtm.model.errors import RecordError
from gtm.model.ids import ClusterName, ProcessInstanceId, ServiceName, StoreKey
from gtm.model.report import ClusterProfile, ServiceReport
from gtm.store import codec
from gtm.store.codec import StoreKeyKind

SITE_REPORT_PATH = "/.gtm/site-report"
MAX_REPORT_BYTES = 8 << 20
REPORT_INTERVAL_S = 2.0
SILENT_AFTER_S = 20.0
"""Replicas that share an address each receive only some of the reports."""


class SentReport(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster's profile and all its service reports, by their keys and as etcd would store them."""

    instance: ProcessInstanceId
    sequence: int
    records: dict[StoreKey, msgspec.Raw]

    def follows(self, other: SentReport) -> bool:
        """Return False if the same process sent `other` later, so that this one was delayed."""
        return self.instance != other.instance or self.sequence >= other.sequence

    def has_records_of(self, other: SentReport) -> bool:
        return self.records == other.records


def is_site_record(key: StoreKey) -> bool:
    parsed = codec.parse_store_key(key)
    return parsed is not None and parsed.kind in (StoreKeyKind.PROFILE, StoreKeyKind.SERVICE)


def decode_report(cluster: ClusterName, message: SentReport) -> SiteReport:
    """Raises PermissionError for a record that `cluster` may not report, and RecordError for a bad one."""
    profile = None
    services: dict[ServiceName, ServiceReport] = {}
    for key, value in message.records.items():
        if not (key.startswith(f"clusters/{cluster}/") and is_site_record(key)):
            raise PermissionError(f"the agent of {cluster} may report only its own profile and services")
        record = codec.decode(key, bytes(value))
        if isinstance(record, ServiceReport):
            services["/".join(key.split("/")[-2:])] = record
        elif isinstance(record, ClusterProfile):
            profile = record
    if profile is None:
        raise RecordError(f"the report has no profile of {cluster}")
    return SiteReport(profile=profile, services=services)
