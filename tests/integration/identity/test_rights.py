# SPDX-License-Identifier: Apache-2.0
"""A compromised agent can change only its own cluster's records in etcd."""

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import grpc
import pytest
from etcd3.etcdrpc import auth_pb2, rpc_pb2, rpc_pb2_grpc
from prometheus_client import CollectorRegistry

from gtm.identity.ca.authority import Authority
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.errors import StoreUnavailable
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.world import World
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease, TakenOver
from gtm.store import codec, keys
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.store.etcd.store import EtcdStore
from gtm.store.follower import Follower
from gtm.store.protocol import Delete, Put
from gtm.xds.resources.tls.trust_bundles import read_gateway_trust_bundles
from tests.integration.identity.conftest import TlsEtcd
from tests.support.gateway_world import cluster_document
from tests.support.pki import cluster_trust_domain
from tests.support.waiting import until

pytestmark = pytest.mark.integration

SAMPLES: dict[str, object] = {
    "key": DocumentKey("Cluster", "", "eu"),
    "service": ServiceKey("shop", "web"),
    "plan": ServiceKey("shop", "shop"),
    "cluster": "us",
    "witness": "us",
    "override_id": "drain-us",
    "trust_domain": cluster_trust_domain("us"),
    "record_id": "000000000001",
}


def foreign_keys() -> set[str]:
    """Return one key of every kind in the store. None belongs to cluster eu."""
    made = {keys.CLOCK, keys.EPOCH, keys.CONFIRM, keys.OVERRIDES_REVISION, "config/", "anything"}
    for function_name, spell in inspect.getmembers(keys, inspect.isfunction):
        if function_name == "__getattr__":  # added by the alias table
            continue
        wanted = inspect.signature(spell).parameters
        made.add(spell(**{name: SAMPLES.get(name, "x") for name in wanted}))
    return made


@asynccontextmanager
async def store_as(etcd: TlsEtcd, files: IdentityFiles) -> AsyncIterator[EtcdStore]:
    tls = TlsFiles(files.bundle_path, files.svid_path, files.key_path)
    store = EtcdStore(EtcdClientConfig((etcd.endpoint,), tls=tls, request_timeout_s=5.0), CollectorRegistry())
    try:
        yield store
    finally:
        await store.close()


async def test_an_agent_changes_no_key_outside_its_own_prefixes(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu", "us")
    async with store_as(etcd, etcd.pki.agent("eu")) as eu, store_as(etcd, etcd.pki.manager()) as manager:
        await manager.commit([], [Put(key, b"true") for key in foreign_keys()])
        before = (await manager.list()).entries
        own = Put(keys.profile("eu"), b"{}")
        for key in sorted(foreign_keys()):
            for change in (Put(key, b"lie"), Delete(key)):
                with pytest.raises(StoreUnavailable, match="permission denied"):
                    await eu.commit([], [change])
                with pytest.raises(StoreUnavailable, match="permission denied"):
                    await eu.commit([], [own, change])  # a right change doesn't carry a wrong one in
        assert (await manager.list()).entries == before
        await eu.commit([], [own])


async def test_an_agent_cannot_revoke_another_agents_lease_or_grant_itself_permissions(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu", "us")
    beat = keys.heartbeat("us")
    async with store_as(etcd, etcd.pki.agent("us")) as us, etcd.channel(etcd.pki.agent("eu")) as channel:
        lease = await us.grant(60)
        await us.commit([], [Put(beat, b"x", lease)])
        auth, role = rpc_pb2_grpc.AuthStub(channel), "agent-eu"
        everything = auth_pb2.Permission(permType=auth_pb2.Permission.READWRITE, key=b"\0", range_end=b"\0")
        ways: list[tuple[Callable[..., Awaitable[object]], object]] = [
            (rpc_pb2_grpc.LeaseStub(channel).LeaseRevoke, rpc_pb2.LeaseRevokeRequest(ID=lease)),
            (auth.RoleGrantPermission, rpc_pb2.AuthRoleGrantPermissionRequest(name=role, perm=everything)),
            (auth.UserGrantRole, rpc_pb2.AuthUserGrantRoleRequest(user=role, role="root")),
            (auth.AuthDisable, rpc_pb2.AuthDisableRequest()),
        ]
        for method, request in ways:
            with pytest.raises(grpc.aio.AioRpcError, match="permission denied"):
                await method(request, timeout=45)
        assert (await us.list(beat)).entries


async def test_an_agents_bundle_applies_only_to_its_own_trust_domain(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu", "us")
    pki, us = etcd.pki, cluster_trust_domain("us")
    forged = Authority.create(pki.root / "forged", us)
    async with store_as(etcd, pki.agent("eu")) as agent, store_as(etcd, pki.manager()) as manager:
        documents = [cluster_document(name, cluster_trust_domain(name)) for name in ("eu", "us")]
        puts = [Put(keys.document(document.key), codec.encode(document)) for document in documents]
        puts += [Put(keys.bundle(name), pki.clusters[name].bundle_json().encode()) for name in ("eu", "us")]
        await manager.commit([], puts)
        lie = await agent.commit([], [Put(keys.bundle("eu"), forged.bundle_json().encode())])
        follower, seen = Follower(manager, registry=CollectorRegistry()), asyncio.Event()

        def look(world: World, _changed: frozenset[str]) -> None:
            if world.position.revision >= lie.revision:
                seen.set()

        following = asyncio.create_task(follower.run(look))
        await until(seen.is_set)
        anchors = read_gateway_trust_bundles(follower.world).fleet_pem_by_domain
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
    assert anchors[us] == pki.clusters["us"].bundle().pem().decode()
    assert anchors[cluster_trust_domain("eu")] == forged.bundle().pem().decode()  # its own callers suffer


async def test_a_late_write_after_a_takeover_is_rejected(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu")
    files = etcd.pki.agent("eu")
    async with store_as(etcd, files) as old_store, store_as(etcd, files) as new_store:
        old, new = (HeartbeatLease("eu", store, 60, CollectorRegistry()) for store in (old_store, new_store))
        await old.write([Put(keys.profile("eu"), b"old")])
        await new.write([Put(keys.profile("eu"), b"new")])
        with pytest.raises(TakenOver):
            await old.write([Put(keys.profile("eu"), b"late")])
        (entry,) = (await new_store.list(keys.profile("eu"))).entries
        assert entry.value == b"new"
