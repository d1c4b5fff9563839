# SPDX-License-Identifier: Apache-2.0
"""Saves and resumes TLS sessions, except on the versions of CPython that leak them.

See https://github.com/python/cpython/issues/116810.
"""

import ssl
import sys

_VERSION = tuple(sys.version_info[:3])
_SESSION_PROPERTY_LEAKS = _VERSION < (3, 12, 8) or _VERSION == (3, 13, 0)

TlsSession = ssl.SSLSession


def session_of(tls: ssl.SSLSocket) -> TlsSession | None:
    """Return the session of an open connection, or None if it cannot be saved."""
    return None if _SESSION_PROPERTY_LEAKS else tls.session


def resume_session(tls: ssl.SSLSocket, session: TlsSession) -> None:
    """Offer `session` in the handshake, which must not have begun."""
    tls.session = session
