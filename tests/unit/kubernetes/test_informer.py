# SPDX-License-Identifier: Apache-2.0
"""The informer when a kind changes its version or the API server fails."""

import asyncio
import itertools
import statistics
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import msgspec
import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from gtm.kubernetes.client import NOT_FOUND, KubernetesApi, KubernetesApiError
from gtm.kubernetes.informer import Informer, InformerMetrics, InformerState, WatchedResource
from gtm.kubernetes.objects import KubernetesObject, ObjectChange
from tests.support.waiting import until


class Api(KubernetesApi):
    """Serves one kind in one version, if any; watches end with it."""

    def __init__(self, served: str) -> None:
        super().__init__(None)
        self.served = served
        self.names = ["web"]

    async def send[Decoded](
        self, method: str, path: str, response_type: type[Decoded], body: Any = None, **_: object
    ) -> Decoded:
        self._find(path)
        items = [{"metadata": {"name": name, "resourceVersion": "1"}} for name in self.names]
        listed = {"metadata": {"resourceVersion": "1"}, "items": items}
        return msgspec.json.decode(msgspec.json.encode(listed), type=response_type)

    @asynccontextmanager
    async def watch(
        self, path: str, accept_header: str, timeout_s: float
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        served = self._find(path)
        await until(lambda: self.served != served)
        yield _nothing()

    def _find(self, path: str) -> str:
        if not self.served or f"/{self.served}/" not in path:
            raise KubernetesApiError(NOT_FOUND, "the server could not find the requested resource")
        return self.served


async def _nothing() -> AsyncIterator[bytes]:
    return
    yield b""


async def test_a_kind_is_followed_into_another_version_and_held_while_it_has_none() -> None:
    api, told = Api("v1alpha1"), list[ObjectChange[KubernetesObject]]()
    kind = WatchedResource(
        "exports", ("/apis/g/v1beta1/x", "/apis/g/v1alpha1/x"), KubernetesObject, may_be_absent=True
    )
    informer = Informer(api, kind, told.extend, InformerMetrics(CollectorRegistry()))
    following = asyncio.create_task(informer.run())
    await until(lambda: informer.state is InformerState.FOLLOWING or bool(told))
    api.served = ""
    await until(lambda: informer.state is InformerState.WAITING)
    api.served, api.names = "v1beta1", ["web", "cart"]
    await until(lambda: len(told) == 2)
    assert [change.key.name for change in told if change.object] == ["web", "cart"]
    following.cancel()
    await asyncio.gather(following, return_exceptions=True)


class Failing(KubernetesApi):
    def __init__(self, *errors):
        super().__init__(None)
        self.errors = itertools.cycle(errors)

    async def send(self, *_, **__):
        raise next(self.errors).with_traceback(None)


async def delays_of(api, count, **options):
    """Run an informer until it has backed off `count` times."""
    delays = []

    async def record(seconds):
        delays.append(seconds)
        if len(delays) == count:
            raise StopAsyncIteration

    informer = Informer(
        api, WatchedResource("x", ("/v1/x", "/v2/x"), KubernetesObject, **options), list, sleep=record
    )
    with pytest.raises(StopAsyncIteration):
        await informer.run()
    return delays


async def test_100_000_failures_keep_the_delay_bounded_and_log_once():
    with capture_logs() as entries:
        delays = await delays_of(Failing(ConnectionRefusedError()), 100_000)
    assert delays[0] <= 0.1
    assert max(delays) <= 5
    assert statistics.median(delays) >= 2.5
    assert len(entries) == 1


async def test_retry_after_lengthens_the_delay():
    assert await delays_of(
        Failing(KubernetesApiError(429, "", 7.0), KubernetesApiError(503, "", 9.0)), 2
    ) == [7, 9]


async def test_an_optional_kind_is_polled_rarely_and_quietly():
    with capture_logs() as entries:
        delays = await delays_of(
            Failing(KubernetesApiError(NOT_FOUND, "")), 4, may_be_absent=True, missing_crd_poll_s=60
        )
    assert delays[1::2] == [60, 60]
    assert not entries
