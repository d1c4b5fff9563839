# SPDX-License-Identifier: Apache-2.0
"""Certificates that expire, with a real etcd that requires them."""

import asyncio

import pytest
import uvloop

from gtm.api.client import ApiUnreachable
from gtm.identity.sources.expiry import etcd_dates
from gtm.manager.break_glass import BreakGlassClient
from gtm.model.errors import ConfigError, StoreUnavailable
from gtm.store import codec, keys
from gtm.store.etcd.channel import TlsFiles
from gtm.store.protocol import Put
from gtm.takeover.local_member import DirectMember
from gtm.takeover.member_state import probe
from tests.integration.manager.stage import ADDRESSES, Stage, addresses, documents, reports, running
from tests.support.etcd import EtcdCluster, EtcdTls, patient_store
from tests.support.expiry import DAY_S, redate
from tests.support.pki import make_pki
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.support.webhooks import Receiver, destination

pytestmark = pytest.mark.integration


@pytest.fixture
async def stage(tmp_path):
    pki = make_pki(tmp_path / "pki", list(ADDRESSES))
    root = pki.etcd_root()
    async with EtcdCluster(tls=EtcdTls.of(pki.etcd().directory, root.directory)) as etcd:
        store = patient_store(etcd.endpoints, tls=TlsFiles(root.bundle_path, root.svid_path, root.key_path))
        try:
            puts = [Put(keys.document(document.key), codec.encode(document)) for document in documents()]
            await store.commit([], puts + reports(pki))
            yield Stage(etcd, pki, tmp_path, store)
        finally:
            await store.close()


def node_with(stage, files, **changes):
    tls = {"ca": str(files.bundle_path), "certificate": str(files.svid_path), "key": str(files.key_path)}
    etcd = {"endpoints": list(stage.etcd.endpoints), "tls": tls}
    return stage.node("m1", etcd=etcd, identity={"dir": str(files.directory)}, **changes)


def incidents(app, kind="certificate-expiring"):
    return [incident for incident in app.incident_tracker.latest if incident.kind == kind]


async def test_overdue_renewals_are_announced_until_they_happen(stage):
    manager, etcd = stage.pki.manager(), stage.pki.etcd()
    redate(stage.pki, manager, -30 * DAY_S, 3600)
    redate(stage.pki, etcd, -26 * DAY_S, 4 * DAY_S)
    member = f"etcd member {stage.etcd.endpoints[0]}"
    async with Receiver().running() as receiver:
        notifications = {"destinations": [destination(stage.root, receiver.url)], "group_wait": "200ms"}
        node = node_with(stage, manager, dns=None, notifications=notifications)
        async with running(node) as app:
            await until(lambda: len(incidents(app)) == 2)
            assert {incident.id.partition("/")[2]: incident.severity for incident in incidents(app)} == {
                "m1": "critical",
                member: "warning",
            }
            await until(lambda: "the certificate of m1 expires" in str(receiver.accepted))
            assert f"the certificate of {member} expires" in str(await stage.ask(node, "doctor"))
            stage.pki.renew(manager, etcd)
            await until(lambda: not incidents(app))


@pytest.mark.faults
async def test_the_certificates_of_encrypted_dns_and_of_a_bundle_endpoint_are_announced(stage):
    def expiring(name):
        files = stage.pki.dns(name)
        redate(stage.pki, files, -80 * DAY_S, 10 * DAY_S)
        return {"certificate": str(files.svid_path), "key": str(files.key_path)}

    plain, encrypted, web = (f"127.0.0.1:{free_port()}" for _ in range(3))
    dns = {"listen": [plain], "tls": {"listen": [encrypted], **expiring("ns")}}
    endpoints = [{"listen": web, **expiring("bundles")}]
    async with running(node_with(stage, stage.pki.manager(), dns=dns, bundle_endpoints=endpoints)) as app:
        await until(lambda: len(incidents(app)) == 2)
        assert all("from its issuer" in incident.next_step for incident in incidents(app))


async def test_a_dns_node_with_an_invalid_identity_serves_saved_answers_and_reconnects(stage):
    files = stage.pki.dns("m1")
    node = node_with(stage, files, xds=None)
    async with running(node):
        await stage.settled(node)
        await stage.until_resolved(node)
        await until((node.state / "world").exists)
    for start_s, end_s, problem in ((-DAY_S, -60, "has expired"), (3600, DAY_S, "is not valid yet")):
        redate(stage.pki, files, start_s, end_s)
        async with running(node) as app:
            assert set(addresses(await stage.resolve(node))) & set(ADDRESSES.values())
            with pytest.raises(ApiUnreachable, match=f"{node.api}: its certificate {problem}.*gtm ca renew"):
                await stage.ask(node)
            await until(lambda: app.quorum_facts().etcd_members and incidents(app))
            assert not app.connected
            (outage,) = incidents(app, "etcd-unreachable")
            assert "gtm ca renew" in outage.next_step
            assert "takeover" not in outage.next_step
            stage.pki.renew(files)
            await stage.settled(node)


async def test_commands_name_the_expired_certificate(stage):
    operator = stage.pki.operator()
    redate(stage.pki, stage.pki.etcd(), -DAY_S, -60)
    with pytest.raises(ConfigError, match=r"etcd member eu expired at .*gtm ca renew"):
        await probe(DirectMember(site="eu", client=stage.store.pool.options), 90)
    with pytest.raises(StoreUnavailable, match=r"etcd member .* expired at .*gtm ca renew"):
        async with BreakGlassClient(stage.etcd.endpoints, operator.directory):
            pass
    redate(stage.pki, operator, -DAY_S, -60)
    with pytest.raises(ConfigError, match=r"expired at .*gtm ca issue CA_DIR operator op --out"):
        stage.client(stage.node("m1"))


async def test_reading_a_members_certificate_leaves_no_warning_in_its_log(stage):
    files, member = stage.pki.manager(), stage.etcd.members[0]
    member.log.clear()
    for _ in range(5):
        reading = etcd_dates(stage.etcd.endpoints[0], files.svid_path, files.key_path)
        assert await asyncio.to_thread(uvloop.run, reading)
    _, writer = await asyncio.open_connection("127.0.0.1", member.client_port)
    writer.write(b"plain text marks the end of the log")
    await until(lambda: "does not look like a TLS handshake" in str(member.log))
    writer.close()
    assert len([line for line in member.log if "rejected connection" in line]) == 1, member.log
