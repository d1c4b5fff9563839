# SPDX-License-Identifier: Apache-2.0
"""etcd's users and roles, against a real etcd with TLS, client certificates and authentication."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path

import grpc
import grpc.aio
import pytest
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc
from structlog.testing import capture_logs

from gtm.identity.ca.operations import init_trust_domain, issue_identity
from gtm.identity.mtls.ssl_context import IdentityFiles
from gtm.model.errors import ConfigError, StoreUnavailable
from gtm.store.etcd.rbac import bootstrap_etcd, remove_agent
from tests.integration.identity.conftest import TlsEtcd
from tests.support.command import Command
from tests.support.pki import CONTROL
from tests.support.waiting import until

pytestmark = pytest.mark.integration


async def refused(call: object) -> str:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call  # type: ignore[misc]
    return f"{caught.value.code().name}: {caught.value.details()}"


async def test_an_agent_can_write_only_its_own_keys(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu", "us")
    eu = etcd.pki.agent("eu")
    await etcd.put(eu, "/gtm/v1/clusters/eu/profile")
    await etcd.put(eu, "/gtm/v1/witnesses/eu/heartbeat")
    assert await etcd.read(eu, "/gtm/v1/clusters/eu/profile") == b"x"
    assert await etcd.read(eu, "/gtm/v1/clusters/us/profile") is None
    for key in (
        "clusters/us/profile",
        "clusters/eu2/profile",
        "witnesses/us/heartbeat",
        "clock",
        "ledger/eu",
    ):
        assert "permission denied" in await refused(etcd.put(eu, f"/gtm/v1/{key}")), key
    assert "permission denied" in await refused(etcd.read(eu, "/other/key"))


async def test_dns_nodes_managers_and_operators_can_write_only_their_roles_keys(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu")
    pki = etcd.pki
    for key in ("ledger/eu", "clock", "epoch", "witnesses/d1/heartbeat"):
        await etcd.put(pki.dns("d1"), f"/gtm/v1/{key}")
    for key in (
        "config/cluster/_/eu",
        "witnesses/eu/heartbeat",
        "clusters/eu/profile",
        "overrides/o1",
        "clocks",
    ):
        assert "permission denied" in await refused(etcd.put(pki.dns("d1"), f"/gtm/v1/{key}")), key
    for who in (pki.manager(), pki.operator()):
        await etcd.put(who, "/gtm/v1/config/cluster/_/eu")
        assert "permission denied" in await refused(etcd.put(who, "/other/key"))


async def test_an_etcd_that_is_still_starting_is_waited_for(etcd: TlsEtcd) -> None:
    (member,) = etcd.cluster.members
    await member.kill()
    with capture_logs() as entries:
        async with etcd.channel(etcd.pki.etcd_root()) as channel:
            with pytest.raises(StoreUnavailable, match="etcd did not respond"):
                await bootstrap_etcd(channel)
            made = asyncio.create_task(bootstrap_etcd(channel, timeout_s=300))
            await until(lambda: any(entry["event"] == "etcd_awaited" for entry in entries))
            await member.start()
            assert "authentication switched on" in (await made).change_messages


async def test_missing_forged_and_unregistered_certificates_are_rejected(
    etcd: TlsEtcd, tmp_path: Path
) -> None:
    await etcd.bootstrap("eu")
    assert "UNAVAILABLE" in await refused(etcd.put(None, "/gtm/v1/clock"))

    init_trust_domain(tmp_path / "other", CONTROL)
    issue_identity(tmp_path / "other", "root", "root", tmp_path / "forged")
    (tmp_path / "forged" / "bundle.pem").write_bytes(etcd.pki.etcd_root().bundle_path.read_bytes())
    forged = IdentityFiles(tmp_path / "forged")
    with pytest.raises(ConfigError, match="does not chain to a CA"):
        forged.load()
    assert "UNAVAILABLE" in await refused(put_with_raw_files(etcd, forged))

    # A member's own certificate, and an agent nobody told etcd of, are no users.
    for who in (etcd.pki.etcd(), etcd.pki.agent("us")):
        assert await refused(etcd.put(who, "/gtm/v1/clock"))


async def put_with_raw_files(etcd: TlsEtcd, files: IdentityFiles) -> None:
    """Write with a certificate directly, bypassing the validation in IdentityFiles."""
    credentials = grpc.ssl_channel_credentials(
        files.bundle_path.read_bytes(), files.key_path.read_bytes(), files.svid_path.read_bytes()
    )
    async with grpc.aio.secure_channel(etcd.endpoint, credentials) as channel:
        await rpc_pb2_grpc.KVStub(channel).Put(rpc_pb2.PutRequest(key=b"/gtm/v1/clock"), timeout=45)


async def test_bootstrap_is_idempotent_and_adds_and_removes_agents_later(etcd: TlsEtcd) -> None:
    first = await etcd.bootstrap("eu")
    assert "authentication switched on" in first
    assert await etcd.bootstrap("eu") == ()
    us = etcd.pki.agent("us")
    assert await refused(etcd.put(us, "/gtm/v1/clusters/us/profile"))

    second = await etcd.bootstrap("eu", "us", dns_nodes=("d2",))
    assert "user agent-us added" in second
    assert "role dns: /gtm/v1/witnesses/d1/ revoked" in second
    await etcd.put(us, "/gtm/v1/clusters/us/profile")
    assert "permission denied" in await refused(
        etcd.put(etcd.pki.dns("d1"), "/gtm/v1/witnesses/d1/heartbeat")
    )

    async with etcd.channel(etcd.pki.etcd_root()) as channel:
        assert (await remove_agent(channel, "us")).change_messages == (
            "user agent-us removed",
            "role agent-us removed",
        )
        assert (await remove_agent(channel, "us")).change_messages == ()
    assert await refused(etcd.put(us, "/gtm/v1/clusters/us/profile"))
    await etcd.put(etcd.pki.agent("eu"), "/gtm/v1/clusters/eu/profile")


async def test_a_retired_user_is_never_restored_even_by_outdated_arguments(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu", "eu-2")
    async with etcd.channel(etcd.pki.etcd_root()) as channel:

        async def agents() -> list[str]:
            response = await rpc_pb2_grpc.AuthStub(channel).UserList(rpc_pb2.AuthUserListRequest())
            return [user for user in response.users if user.startswith("agent-")]

        await remove_agent(channel, "eu", 1)
        assert (await remove_agent(channel, "eu", 1)).change_messages == ()
        assert await agents() == ["agent-eu-2"]
        for listed, expected in (("eu", "eu.1"), ("eu.10", "eu.10"), ("eu.9", "eu.10")):
            await etcd.bootstrap(listed)
            assert await agents() == ["agent-eu-2", f"agent-{expected}"]
        await remove_agent(channel, "eu")
        assert await agents() == ["agent-eu-2"]
        await etcd.bootstrap("eu")
        assert await agents() == ["agent-eu-2", "agent-eu.10"]
    assert await refused(etcd.put(etcd.pki.agent("eu"), "/gtm/v1/clusters/eu/profile"))


async def test_only_root_can_bootstrap_and_password_login_fails(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu")
    async with etcd.channel(etcd.pki.agent("eu")) as channel:
        with pytest.raises(ConfigError, match=r"permission denied.*`root`"):
            await bootstrap_etcd(channel, "/gtm/v1/", ["eu"])
        stub = rpc_pb2_grpc.AuthStub(channel)
        for user in ("root", "manager"):
            request = rpc_pb2.AuthenticateRequest(name=user, password="")
            assert "authentication failed" in await refused(stub.Authenticate(request, timeout=45))


async def test_etcd_takes_a_renewed_certificate_without_restart(etcd: TlsEtcd) -> None:
    await etcd.bootstrap("eu")
    files = etcd.pki.etcd()
    before = files.load()
    authority = etcd.pki.root / "authorities" / CONTROL
    issue_identity(authority, "etcd", "e1", files.directory, ip_addresses=["127.0.0.1"], ttl_s=7200)
    assert files.load().not_after > before.not_after > datetime.now(UTC)
    await etcd.put(etcd.pki.agent("eu"), "/gtm/v1/clusters/eu/profile")


async def test_the_command_prints_each_change_once(etcd: TlsEtcd, tmp_path: Path) -> None:
    flags = (
        "--endpoint",
        etcd.endpoint,
        "--identity",
        str(etcd.pki.etcd_root().directory),
        "--cluster",
        "eu",
    )
    ran = await Command(tmp_path)("bootstrap", "etcd", *flags)
    assert ran.code == 0
    assert (ran.out + ran.err).count("role agent-eu added") == 1
