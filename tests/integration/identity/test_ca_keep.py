# SPDX-License-Identifier: Apache-2.0
"""`gtm ca issue --keep` renews an identity until it is stopped."""

import asyncio
import signal
import sys
from pathlib import Path

import pytest

from gtm.identity.ca.operations import init_trust_domain
from gtm.identity.sources.svid_files import IdentityFiles
from tests.support.envoy import eventually

pytestmark = pytest.mark.integration


async def test_an_identity_is_renewed_until_the_command_is_stopped(tmp_path: Path) -> None:
    init_trust_domain(tmp_path / "ca", "a.test")
    out = tmp_path / "id"
    arguments = [
        "ca",
        "issue",
        str(tmp_path / "ca"),
        "manager",
        "m1",
        "--out",
        str(out),
        "--ttl",
        "4s",
        "--keep",
    ]
    program = str(Path(sys.executable).parent / "gtm")
    process = await asyncio.create_subprocess_exec(program, *arguments, stderr=asyncio.subprocess.DEVNULL)
    try:
        await eventually((out / "svid.pem").exists, "a first identity")
        first = (out / "svid.pem").read_bytes()
        await eventually(lambda: (out / "svid.pem").read_bytes() != first, "a second identity")
        assert str(IdentityFiles(out).load().spiffe_id) == "spiffe://a.test/gtm/manager/m1"
        process.send_signal(signal.SIGINT)
        assert await process.wait() == 130
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
