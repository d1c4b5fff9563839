# SPDX-License-Identifier: Apache-2.0
"""Defines and reads a gateway's counts of failed and abandoned calls, by virtual host. Pure.

Only the caller's first gateway counts a call, after all retries. A successful call runs no logger: the
successes are the offered load (gtm.xds.server.load_reports) without the failures that it includes.
No tag holds text from a request, so all unknown hosts share one series. A recently removed host is not
unknown (gtm.xds.removed_hosts).
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import NamedTuple

from gtm.model.ids import ServiceKey
from gtm.model.signals import ABANDONED
from gtm.xds.resources import names

STAT = f"{names.ERRORS_STAT}_by_host"
HOST_TAG, CLUSTER_TAG = "gtm_host", "gtm_destination"
FLAGS_TAG, ATTEMPTS_TAG = "gtm_flags", "gtm_attempt_count"
FORMAT_BY_TAG = {
    HOST_TAG: "%CEL(xds.virtual_host_name)%",
    CLUSTER_TAG: "%UPSTREAM_CLUSTER_RAW%",
    names.STATUS_TAG: "%RESPONSE_CODE%",
    names.GRPC_STATUS_TAG: "%GRPC_STATUS_NUMBER%",
    FLAGS_TAG: "%RESPONSE_FLAGS%",
    ATTEMPTS_TAG: "%UPSTREAM_REQUEST_ATTEMPT_COUNT%",
}
_DROPPED_FLAGS = frozenset({"UH", "UO", "DO", "UDO"})
"""The router counts these requests as offered load, although it may make no attempt."""
NO_VALUE = ("", "-")


class FailureSeries(NamedTuple):
    """The failed calls with one status. A service is empty if it is unknown."""

    host_service: str
    destination_service: str
    status: int
    is_offered: bool
    """Whether the destination's offered load includes these calls."""


def read_failures(counters: Iterable[tuple[Mapping[str, str], int | None, int]]) -> Counter[FailureSeries]:
    """Add up (tags, status from 400 on, increase) by series. Calls to external hosts are omitted."""
    failures = Counter[FailureSeries]()
    for tags, failure_status, count in counters:
        if HOST_TAG not in tags or count <= 0:
            continue
        cluster, flags = tags.get(CLUSTER_TAG, ""), set(tags.get(FLAGS_TAG, "").split(","))
        host = _own_service(names.virtual_host_service(tags[HOST_TAG]))
        destination = _own_service(names.egress_service(cluster))
        if not (host or destination or cluster in NO_VALUE):
            continue
        has_response = tags.get(names.STATUS_TAG) != str(ABANDONED)
        # A gRPC call that fails on the server's side has the HTTP status 200.
        status = failure_status or (HTTPStatus.INTERNAL_SERVER_ERROR if has_response else ABANDONED)
        if "RL" in flags:  # a rate limit can have any status
            status = HTTPStatus.TOO_MANY_REQUESTS
        is_routed = tags.get(ATTEMPTS_TAG, "") not in ("0", *NO_VALUE) or bool(flags & _DROPPED_FLAGS)
        failures[FailureSeries(host, destination, int(status), has_response and is_routed)] += count
    return failures


def _own_service(service: ServiceKey | None) -> str:
    return "" if service is None or names.is_service_entry_host(service) else str(service)
