# SPDX-License-Identifier: Apache-2.0
"""Tells a target's failures from the errors of the checking process, which must never count against it."""

import errno
import socket
import ssl
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from gtm.model.check_failure import CheckFailure, FailureKind
from gtm.monitor.checks.target import LocalCheckError

NO_DESCRIPTORS = "out of file descriptors"
RESOLVER_FAILED = "name resolution failed"
NO_SUCH_NAME = frozenset({socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)})
_LOCAL_ERRORS = {
    errno.EMFILE: NO_DESCRIPTORS,
    errno.ENFILE: NO_DESCRIPTORS,
    errno.ENOSPC: "out of epoll watches",
    errno.ENOBUFS: "out of memory",
    errno.ENOMEM: "out of memory",
    errno.EAGAIN: "no local address or port is available",
    errno.EADDRINUSE: "no local address or port is available",
    errno.EADDRNOTAVAIL: "no local address or port is available",
    errno.EAFNOSUPPORT: "IPv6 is disabled",
    errno.EPERM: "a local policy forbids the connection",
}
_FAILURES = {
    errno.ECONNREFUSED: "connect refused",
    errno.ECONNRESET: "connection reset",
    errno.EPIPE: "connection reset",
    errno.ENOTCONN: "connection reset",
    errno.EHOSTUNREACH: "no route to host",
    errno.ENETUNREACH: "network unreachable",
    errno.ETIMEDOUT: "connect timed out",
}


def failure_reason(error: OSError) -> str:
    """Describe the target's failure. Raises LocalCheckError if the error is not the target's."""
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError):
        return "TLS: connection closed"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"TLS: {error.strerror or error}"
    if isinstance(error, ssl.SSLError):
        name = getattr(error, "reason", None) or "error"
        if name in {"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"}:
            return "not a TLS response"
        return f"TLS: {name.lower().replace('_', ' ')}"
    raise_if_local(error)
    if reason := _FAILURES.get(error.errno or 0):
        return CheckFailure(reason, FailureKind.NO_RESPONSE)
    return error.strerror or type(error).__name__


def raise_if_local(error: OSError) -> None:
    """Raise LocalCheckError if this host caused a socket error. Do not pass an SSLError."""
    if isinstance(error, socket.gaierror) and error.errno not in NO_SUCH_NAME:
        raise LocalCheckError(RESOLVER_FAILED) from None
    if reason := _LOCAL_ERRORS.get(error.errno or 0):
        raise LocalCheckError(reason) from None


@contextmanager
def unexpected_errors_are_local(*passthrough_errors: type[Exception]) -> Iterator[None]:
    """Turn every other exception into a LocalCheckError.

    The message has the exception's type and origin, but not its text, which may quote a secret.
    """
    try:
        yield
    except Exception as error:
        if isinstance(error, (LocalCheckError, *passthrough_errors)):
            raise
        *_, (frame, line) = traceback.walk_tb(error.__traceback__)
        origin = f"{Path(frame.f_code.co_filename).name}:{line}"
        raise LocalCheckError(f"internal error: {type(error).__name__} at {origin}") from error
