# SPDX-License-Identifier: Apache-2.0
"""Classifies etcd errors by gRPC status and message, to decide whether a request can be retried.

The messages come from etcd's api/v3rpc/rpctypes/error.go, and are the same from 3.4 to 3.7.
"""

from enum import Enum, auto

import grpc

from gtm.model.errors import StoreUnavailable


class TimedOut(StoreUnavailable):
    """A request got no response within the request timeout. The member may still be healthy."""

    def __init__(self, message: str, *, is_member_healthy: bool) -> None:
        self.is_member_healthy = is_member_healthy
        super().__init__(message)


class Denied(StoreUnavailable):
    """etcd's access control denied the request."""


class OutcomeUnknown(Exception):
    """The request was sent and its outcome isn't known."""


class Compacted(Exception):
    """The requested revision has been compacted."""


class LeaseGone(Exception):
    """The lease has expired or never existed."""


class EtcdErrorClass(Enum):
    NOT_EXECUTED = auto()
    UNCERTAIN = auto()
    TOKEN = auto()
    REFUSED = auto()
    OVERSIZED = auto()
    COMPACTED = auto()
    LEASE_GONE = auto()


_BY_DETAIL: tuple[tuple[str, EtcdErrorClass], ...] = (
    ("no leader", EtcdErrorClass.NOT_EXECUTED),  # from the interceptor, before the request is processed
    ("too many requests", EtcdErrorClass.NOT_EXECUTED),
    ("failed to connect", EtcdErrorClass.NOT_EXECUTED),
    ("invalid auth token", EtcdErrorClass.TOKEN),
    ("user name is empty", EtcdErrorClass.TOKEN),
    ("revision of auth store is old", EtcdErrorClass.TOKEN),
    ("revision has been compacted", EtcdErrorClass.COMPACTED),
    ("requested lease not found", EtcdErrorClass.LEASE_GONE),
    ("request is too large", EtcdErrorClass.OVERSIZED),
    ("too many operations", EtcdErrorClass.OVERSIZED),
    ("larger than max", EtcdErrorClass.OVERSIZED),
)
_BY_CODE: dict[grpc.StatusCode, EtcdErrorClass] = {
    grpc.StatusCode.UNAUTHENTICATED: EtcdErrorClass.TOKEN,
    grpc.StatusCode.PERMISSION_DENIED: EtcdErrorClass.REFUSED,
    grpc.StatusCode.RESOURCE_EXHAUSTED: EtcdErrorClass.REFUSED,
    grpc.StatusCode.INVALID_ARGUMENT: EtcdErrorClass.REFUSED,
    grpc.StatusCode.FAILED_PRECONDITION: EtcdErrorClass.REFUSED,
    grpc.StatusCode.UNIMPLEMENTED: EtcdErrorClass.REFUSED,
}
_ADVICE_BY_DETAIL: tuple[tuple[str, str], ...] = (
    ("database space exceeded", "compact and defragment etcd, then disarm its NOSPACE alarm"),
    (
        "permission denied",
        "grant this user's role access to the keys under the prefix, with `gtm bootstrap etcd`",
    ),
    ("invalid user ID or password", "check the user name and the password file"),
    (
        "user name is empty",
        "etcd requires authentication: configure a username and password file, or a client certificate",
    ),
)


def classify_etcd_error(code: grpc.StatusCode, details: str) -> EtcdErrorClass:
    for text, error_class in _BY_DETAIL:
        if text in details:
            return error_class
    return _BY_CODE.get(code, EtcdErrorClass.UNCERTAIN)


def etcd_error_advice(details: str) -> str:
    """Return advice to append to an etcd error message, or an empty string."""
    return next((f"; {advice}" for text, advice in _ADVICE_BY_DETAIL if text in details), "")
