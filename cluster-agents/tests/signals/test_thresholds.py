# SPDX-License-Identifier: Apache-2.0
"""The agent reads `routing.grayFailure` from the stored GlobalServices."""

import asyncio

from gtm.model.document import GlobalService
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Put
from gtm_agent.signals.thresholds import follow_thresholds
from tests.support.waiting import until


async def test_thresholds_follow_the_resource_and_survive_an_invalid_one():
    routing = {"grayFailure": {"errorRate": "1%", "failureStatuses": [401, "403-404"]}}
    service = GlobalService.model_validate(
        {
            "apiVersion": "gtm.internal/v1alpha1",
            "kind": "GlobalService",
            "metadata": {"namespace": "shop", "name": "web"},
            "spec": {"ports": [{"name": "http", "port": 80}], "routing": routing},
        }
    )
    store, key, settings = MemoryStore(), keys.document(service.key), {}
    await store.commit([], [Put(f"{key}-invalid", b"[1"), Put(key, codec.encode(service))])
    task = asyncio.create_task(follow_thresholds(store, settings))
    try:
        await until(lambda: settings)
        assert settings == {service.service: service.spec.routing.gray_failure}
        assert settings[service.service].failing_4xx == {401, 403, 404}
        await store.commit([], [Delete(key)])
        await until(lambda: not settings)
    finally:
        await cancel_and_wait(task)
