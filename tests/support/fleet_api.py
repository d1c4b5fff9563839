# SPDX-License-Identifier: Apache-2.0
"""Connects the installer to the real API handlers, with a store in memory."""

import asyncio
from contextlib import asynccontextmanager, nullcontext

from aiohttp.test_utils import TestServer
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application
from gtm.api.client import ApiClient
from gtm.api.roles import AuthMethod, Caller, Role
from gtm.installer.fleet_api import FleetApi
from gtm.manager.break_glass import BreakGlassBackend, FixedCallerAuthenticator
from gtm.policy.load import load_documents
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put


@asynccontextmanager
async def fleet_api(fleet, manifest):
    """Yield a FleetApi and its store, which starts with the resources in `manifest`."""
    async with memory_api(manifest) as (client, backend):
        api = FleetApi(
            fleet=fleet, connect=lambda: nullcontext(client), track_drain=None, progress=print, timeout_s=90
        )
        yield api, backend.store


@asynccontextmanager
async def memory_api(manifest):
    """Yield an administrator's client of the API, and the process behind it."""
    resources, errors = load_documents(manifest)
    assert not errors
    store = MemoryStore()
    await store.commit(
        [], [Put(keys.document(resource.key), codec.encode(resource)) for resource in resources]
    )
    backend = BreakGlassBackend(store)
    caller = Caller(name="alice", role=Role.ADMIN, auth_method=AuthMethod.BREAK_GLASS)
    planning = asyncio.create_task(backend.run())
    try:
        await backend.wait_for_first_plan(90)
        application = api_application(
            backend, CollectorRegistry(), authenticator=FixedCallerAuthenticator(caller)
        )
        async with TestServer(application) as server, ApiClient([f"127.0.0.1:{server.port}"], None) as client:
            yield client, backend
    finally:
        await cancel_and_wait(planning)
