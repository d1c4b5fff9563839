# SPDX-License-Identifier: Apache-2.0
"""Saving and resuming a TLS session leaks no memory."""

import ctypes
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from gtm.monitor.checks.tls_session import _SESSION_PROPERTY_LEAKS, resume_session, session_of
from tests.support.checked_servers import Ca, server_context

HOST = "www.shop.test"


class MallocInfo(ctypes.Structure):
    _fields_ = (("before", ctypes.c_size_t * 7), ("in_use", ctypes.c_size_t), ("after", ctypes.c_size_t * 2))


def allocated_bytes():
    mallinfo = ctypes.CDLL(None).mallinfo2
    mallinfo.restype = MallocInfo
    return mallinfo().in_use


@contextmanager
def connected(client, server, session):
    near, far = socket.socketpair()
    with (
        ThreadPoolExecutor(1) as pool,
        client.wrap_socket(near, server_hostname=HOST, do_handshake_on_connect=False) as tls,
    ):
        accepting = pool.submit(server.wrap_socket, far, server_side=True)
        if session is not None:
            resume_session(tls, session)
        tls.do_handshake()
        with accepting.result():
            yield tls
            pool.submit(accepting.result().unwrap)
            tls.unwrap()
            pool.shutdown()


def test_sessions_outlive_their_connections_and_are_freed(tmp_path):
    ca = Ca(tmp_path)
    client, server = ssl.create_default_context(cadata=ca.pem), server_context(ca.issue(HOST))
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    client.verify_flags &= ~ssl.VERIFY_X509_STRICT
    with connected(client, server, None) as tls:
        session = session_of(tls)

    with connected(client, server, session) as tls:
        assert tls.session_reused is not _SESSION_PROPERTY_LEAKS
        near, far = socket.socketpair()
        with far, client.wrap_socket(near, server_hostname=HOST, do_handshake_on_connect=False) as unstarted:
            before = allocated_bytes()
            for _ in range(5000):
                if saved := session_of(tls):
                    resume_session(unstarted, saved)
            assert allocated_bytes() - before < 1_000_000
