# SPDX-License-Identifier: Apache-2.0
"""The demo's database pair."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack
from functools import partial

import pytest

from gtm.lab.demo import _database
from gtm.lab.demo._database import query
from gtm.runtime.retry import Backoff
from tests.support.ports import free_port


@pytest.mark.integration
async def test_a_planned_switchover_keeps_the_rows_and_reverses_the_replication(tmp_path):
    eu, us = (f"127.0.0.1:{free_port()}" for _ in range(2))
    with ExitStack() as stack:
        for address, peer in ((eu, us), (us, eu)):
            command = [sys.executable, "-I", _database.__file__, "serve", address, peer, tmp_path / address]
            stack.callback(stack.enter_context(await asyncio.to_thread(subprocess.Popen, command)).kill)
            read = partial(asyncio.to_thread, query, address, "read 0")
            await Backoff(0.05, 0.5).call(read, retry_on=OSError, timeout_s=90)
        query(eu, "promote")
        assert [query(address, "insert a")[0] for address in (eu, us)] == [True, False]
        assert query(eu, "demote") == (True, ["gtm-output: 1"])
        assert [query(us, command)[0] for command in ("check", "promote 2", "promote 1")] == [
            False,
            False,
            True,
        ]
        query(us, "insert b")
        assert [query(address, "check")[0] for address in (eu, us)] == [True, False]
        assert query(eu, "read 0") == (False, ["a", "b"])
