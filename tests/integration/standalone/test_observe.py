# SPDX-License-Identifier: Apache-2.0
"""`gtm up` with the setting `mode: observe`: the commands agree with DNS about the served hosts."""

import aiohttp
import pytest

from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone

pytestmark = pytest.mark.integration

SERVICE = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: %(name)s}
spec:
  hosts: [%(name)s.shop.test]
  mode: %(mode)s
  targets: [{cluster: eu, address: 127.0.0.11}]
  healthCheck: {protocol: TCP, port: %(port)d}
---
"""
NOT_PUBLISHED = "is not published, because the service is in observe mode"


async def test_only_a_host_that_opts_in_is_called_served(tmp_path):
    up, settings = Standalone(tmp_path), tmp_path / "settings.yaml"
    settings.write_text("mode: observe\n")
    modes = {"web": "null", "api": "serve"}
    services = [SERVICE % {"name": name, "mode": mode, "port": free_port()} for name, mode in modes.items()]
    up.file.write_text(zone() + "".join(services))
    async with up.running("--config", str(settings)):
        await up.until_answer("api.shop.test", "127.0.0.11")
        assert await up.answer("web.shop.test") == []

        headers = {"Authorization": f"Bearer {(up.state / 'token').read_text().strip()}"}
        async with aiohttp.request("GET", f"http://{up.api}/api/v1/shares", headers=headers) as response:
            rows = await response.json()
        served = {host["name"]: host["served"] for row in rows for host in row["hosts"]}
        assert served == {"api.shop.test": True, "web.shop.test": False}
        for name, mode in modes.items():
            explanation = " ".join((await up.gtm("explain", f"shop/{name}")).out.split())
            assert (NOT_PUBLISHED in explanation) == (mode != "serve"), explanation
