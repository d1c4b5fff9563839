# SPDX-License-Identifier: Apache-2.0
"""Saving and resuming a TLS session leaks no memory."""

import ctypes
import gc

from tests.support.checked_servers import Ca, Site, server_context
from tests.unit.monitor.checks.test_protocols import prepare


class MallocInfo(ctypes.Structure):
    _fields_ = (("before", ctypes.c_size_t * 7), ("in_use", ctypes.c_size_t), ("after", ctypes.c_size_t * 2))


def allocated_bytes():
    mallinfo = ctypes.CDLL(None).mallinfo2
    mallinfo.restype = MallocInfo
    return mallinfo().in_use


async def test_a_busy_process_leaks_no_sessions(tmp_path):
    ca = Ca(tmp_path)
    async with Site().running(tls=server_context(ca.issue())) as site:
        check = prepare(site.port, protocol="HTTPS", tls={"ca": ca.pem}, busy=True)

        async def allocated_after(count):
            for _ in range(count):
                assert await check.run() is None
            site.requests.clear()
            gc.collect()
            return allocated_bytes()

        before = await allocated_after(20)
        assert await allocated_after(200) - before < 500_000
    assert site.resumed[-1]
