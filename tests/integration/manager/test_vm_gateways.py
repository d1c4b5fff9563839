# SPDX-License-Identifier: Apache-2.0
"""A real manager's API shows which clusters have gateways outside Kubernetes, and their addresses."""

import msgspec
import pytest
from msgspec.structs import replace

from gtm.api.vm_gateways import read_vm_gateway_addresses
from gtm.model.report import Exposure, GatewayStatus, ServiceReport
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import ADDRESSES, WEB, running
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration


async def test_only_clusters_with_gateways_and_without_kubernetes_services_are_listed(stage):
    node = stage.node("m1", dns=None)
    async with running(node), stage.client(node) as client:
        await stage.settled(node)

        async def lists(*clusters):
            return await read_vm_gateway_addresses(client) == {name: {ADDRESSES[name]} for name in clusters}

        assert await lists()
        status = codec.encode(GatewayStatus(connected=True))
        await stage.store.commit([], [Put(keys.gateway_status(name, "gw-0"), status) for name in ADDRESSES])
        await until_answered(lambda: lists("eu", "us"))
        stored = (await client.get(f"services/{WEB}"))["reports"]["us"]
        from_kubernetes = replace(msgspec.convert(stored, ServiceReport), exposure=Exposure())
        await stage.store.commit([], [Put(keys.service_report("us", WEB), codec.encode(from_kubernetes))])
        await until_answered(lambda: lists("eu"))
