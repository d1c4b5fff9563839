# SPDX-License-Identifier: Apache-2.0
"""Defines and reads a gateway's counts of the calls that it ends itself. Pure.

Connections from outside the private ranges count by port, and other calls by service. Requests need no logger
of their own, because the counts of failed calls (response_stats) show who responded.
No tag holds the caller's address, because strangers could then create any number of statistics.
"""

from collections.abc import Iterable, Iterator, Mapping
from http import HTTPStatus

from gtm.model.denials import Denial
from gtm.model.ids import ServiceName
from gtm.xds.resources import names
from gtm.xds.resources.telemetry.response_stats import (
    ATTEMPTS_TAG,
    CLUSTER_TAG,
    FLAGS_TAG,
    HOST_TAG,
    NO_VALUE,
)

DENIED_STAT, DENIED_PORT_TAG = f"{names.ERRORS_STAT}_by_source", "gtm_denied_port"
CONNECTIONS_STAT, DIALLED_TAG = f"{names.ERRORS_STAT}_of_connections", "gtm_dialled"
"""Counts the TCP and TLS connections that end with one of `CONNECTION_FLAGS`, by the service dialled."""
LISTENER_TAG = "gtm_listener"
OUTSIDE_STAT, CALLER_KIND_TAG, CLOSED_HOST_TAG = (
    f"{names.ERRORS_STAT}_of_ingress",
    "gtm_caller_kind",
    "gtm_closed_host",
)
"""Counts the requests of partners and of plaintext callers for a port that is not open to them."""
_BLACKHOLE_FLAG, _UNREACHABLE_FLAGS = "NC", ("UH", "UF")
CONNECTION_FLAGS = (_BLACKHOLE_FLAG, *_UNREACHABLE_FLAGS)
_GRPC_UNIMPLEMENTED = "12"
"""Envoy's own 404 for a gRPC call."""
_BY_ROUTE_STATUS: Mapping[int | None, Denial] = {
    HTTPStatus.FORBIDDEN: Denial.FORBIDDEN,
    HTTPStatus.NOT_FOUND: Denial.NOT_FOUND,
}


def read_denied_ports(counters: Iterable[tuple[Mapping[str, str], int]]) -> frozenset[int]:
    """Return the ports that have closed a connection, from the (tags, increase) pairs of a load report."""
    ports = (tags.get(DENIED_PORT_TAG, "") for tags, count in counters if count > 0)
    return frozenset(int(port) for port in ports if port.isdecimal())


def read_ingress_denials(
    counters: Iterable[tuple[Mapping[str, str], int]],
) -> Iterator[tuple[str, ServiceName]]:
    """Read the denied partners and plaintext callers from the (tags, increase) pairs of a load report."""
    for tags, count in counters:
        if (
            count > 0
            and CLOSED_HOST_TAG in tags
            and (service := names.virtual_host_service(tags[CLOSED_HOST_TAG]))
        ):
            yield Denial.NOT_OPEN.at(tags.get(CALLER_KIND_TAG, "")), str(service)


def read_denials(
    counters: Iterable[tuple[Mapping[str, str], int | None, int]],
) -> Iterator[tuple[str, ServiceName]]:
    """Read (tags, status from 400 on, increase). Calls to unknown hosts belong to no service."""
    for tags, status, count in counters:
        if count <= 0 or not (HOST_TAG in tags or DIALLED_TAG in tags):
            continue
        flags = set(tags.get(FLAGS_TAG, "").split(",")).difference(NO_VALUE)
        destination = str(names.egress_service(tags.get(CLUSTER_TAG, "")) or "")
        # A removed host, or one that no service owns, has a virtual host with another name.
        is_own_host = str(names.virtual_host_service(tags.get(HOST_TAG, ""))) == tags.get(HOST_TAG)
        dialled = tags[HOST_TAG] if is_own_host else tags.get(DIALLED_TAG, destination)
        if flags.intersection(_UNREACHABLE_FLAGS):
            denial, service = Denial.UNREACHABLE, destination or dialled
        elif DIALLED_TAG in tags:
            denial, service = Denial.CLOSED, dialled
        elif own_reply := _own_reply(tags, flags, status):
            denial, service = own_reply, dialled
        else:
            continue
        if service:
            yield denial.at(tags.get(LISTENER_TAG, "")), service


def _own_reply(tags: Mapping[str, str], flags: set[str], status: int | None) -> Denial | None:
    if tags.get(ATTEMPTS_TAG, "") not in ("0", *NO_VALUE) or tags.get(names.STATUS_TAG, "")[:1] == "3":
        return None
    if flags:
        return Denial.NO_ROUTE if "NR" in flags else Denial.ABORTED if "FI" in flags else None
    if tags.get(CLUSTER_TAG, "") not in NO_VALUE:
        return Denial.POLICY if status == HTTPStatus.FORBIDDEN else None
    if tags.get(names.GRPC_STATUS_TAG) == _GRPC_UNIMPLEMENTED:
        return Denial.NOT_FOUND
    return _BY_ROUTE_STATUS.get(status, Denial.ABORTED)
