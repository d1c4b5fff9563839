# SPDX-License-Identifier: Apache-2.0
"""Recognizes the errors of the checking process itself, which must never count as a target's failure."""

import errno
import socket
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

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
