# SPDX-License-Identifier: Apache-2.0
"""`gtm up` serves the README's `gtm.yaml` as it is printed, with a free port for the backends."""

import re

import pytest

from tests.architecture.tree import ROOT
from tests.support.checked_servers import Site
from tests.support.ports import free_port
from tests.support.standalone import Standalone

pytestmark = pytest.mark.integration

HOST, PRIMARY, STANDBY = "www.example.test", "127.0.0.11", "127.0.0.12"


async def test_the_example_fails_over_to_the_standby(tmp_path):
    (manifest,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    assert len(manifest.splitlines()) == 15
    up = Standalone(tmp_path)
    port = free_port()
    up.file.write_text(manifest.replace("port: 8480", f"port: {port}"))
    async with Site().running(PRIMARY, port) as primary, Site().running(STANDBY, port), up.running():
        assert await up.answer(HOST) == [PRIMARY]
        status = await up.gtm("status")
        assert status.code == 0, status.out
        await primary.stop()
        await up.until_answer(HOST, STANDBY)
