# SPDX-License-Identifier: Apache-2.0
"""Saves and resumes TLS sessions, and works around the session property on older versions of CPython.

There, each access parses the server's certificate again, and each read leaks the result
(https://github.com/python/cpython/issues/116810). This module calls OpenSSL directly on those versions. If it
cannot, it saves no sessions, because full handshakes are better than a leak.
"""

import ctypes
import ssl
import sys
import weakref
from functools import cache

_VERSION = tuple(sys.version_info[:3])
_SESSION_PROPERTY_LEAKS = sys.implementation.name == "cpython" and (
    _VERSION < (3, 12, 8) or _VERSION == (3, 13, 0)
)


class _SocketFields(ctypes.Structure):
    """The fields that follow the object header in CPython's struct PySSLSocket."""

    _fields_ = (("socket", ctypes.c_void_p), ("ssl", ctypes.c_void_p), ("context", ctypes.c_void_p))


class _OpenSslSession:
    """Owns one OpenSSL session."""

    def __init__(self, library: ctypes.PyDLL, session_pointer: int, context: ssl.SSLContext) -> None:
        self._library = library
        self._pointer = session_pointer
        self._context = context
        weakref.finalize(self, library.SSL_SESSION_free, session_pointer)

    def resume_on(self, tls: ssl.SSLSocket) -> None:
        if tls.context is not self._context:
            raise ValueError("the session was verified with another TLS context")
        # OpenSSL invalidates the session of a connection that ends abruptly, so the connection gets a copy.
        if (connection := _ssl_pointer(tls)) and (copy := self._library.SSL_SESSION_dup(self._pointer)):
            self._library.SSL_set_session(connection, copy)
            self._library.SSL_SESSION_free(copy)


TlsSession = ssl.SSLSession | _OpenSslSession


def session_of(tls: ssl.SSLSocket) -> TlsSession | None:
    """Return the session of an open connection, or None if it cannot be saved."""
    if not _SESSION_PROPERTY_LEAKS:
        return tls.session
    library, connection = _load_openssl(), _ssl_pointer(tls)
    if library is None or connection is None:
        return None
    session = library.SSL_get_session(connection)
    copy = library.SSL_SESSION_dup(session) if session else None
    return _OpenSslSession(library, copy, tls.context) if copy else None


def resume_session(tls: ssl.SSLSocket, session: TlsSession) -> None:
    """Offer `session` in the handshake, which must not have begun."""
    if isinstance(session, _OpenSslSession):
        session.resume_on(tls)
    else:
        tls.session = session


def _ssl_pointer(tls: ssl.SSLSocket) -> int | None:
    """Return the socket's OpenSSL connection, or None if it is not connected or has an unexpected layout."""
    native_socket = vars(tls).get("_sslobj")
    if native_socket is None:
        return None
    fields = _SocketFields.from_address(id(native_socket) + object.__basicsize__)
    pointer: int | None = fields.ssl
    return pointer if fields.context == id(tls.context) else None


@cache
def _load_openssl() -> ctypes.PyDLL | None:
    """Return the OpenSSL that the `ssl` module is linked to, or None if its symbols are hidden."""
    pointer = ctypes.c_void_p
    try:
        library = ctypes.PyDLL(vars(sys.modules["_ssl"])["__file__"])
        for function in (library.SSL_get_session, library.SSL_SESSION_dup):
            function.argtypes, function.restype = [pointer], pointer
        library.SSL_SESSION_free.argtypes, library.SSL_SESSION_free.restype = [pointer], None
        library.SSL_set_session.argtypes = [pointer, pointer]
    except (KeyError, OSError, AttributeError):
        return None
    return library
