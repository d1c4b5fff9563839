# SPDX-License-Identifier: Apache-2.0
"""Rotations with real signers, etcd members and followers, each VM on its own loopback address.

A task stands in for the other processes: it loads their identities and writes their heartbeats.
"""

import asyncio
import shutil
import uuid
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial

import grpc.aio
import pytest
from cryptography.hazmat.primitives.serialization import Encoding
from etcd3 import etcdrpc

from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import issue_identity, issue_request
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.svid import chains_to_anchor, load_pem_chain
from gtm.model.agent_access import OpenWatches
from gtm.model.vote import WitnessHeartbeat
from gtm.renewal.signer.roster import Member, MemberState, Role, Roster
from gtm.renewal.signer.roster_files import read_roster, store_fleet_roster, store_signer_roster
from gtm.renewal.signer.server import merge_other_rosters, start_signer
from gtm.renewal.signer.sync import MESSAGE_PREFIX
from gtm.runtime.waiting import cancel_and_wait
from gtm.settings.address import ListenAddress
from gtm.site import SiteError
from gtm.site.access import root_etcd_channel
from gtm.site.identities import control_identities
from gtm.site.layout import Layout
from gtm.site.rotation import records, rotate
from gtm.site.rotation.ca import note_issued, require_no_rotation
from gtm.site.rotation.exposure import record_exposure
from gtm.site.rotation.follower import Follower, read_progress
from gtm.site.rotation.processes import ETCD_UNIT, MANAGER_UNIT, EtcdReader, read_processes
from gtm.site.rotation.rotate import Coordinator
from gtm.site.rotation.sealing import ensure_sealing_key
from gtm.site.rotation.signatures import sign
from gtm.site.rotation.steps import MemberId, Rotation, Step, orders
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.skipif(not shutil.which("etcd"), reason="needs etcd")]

DOMAIN = "control.test"


class Vm:
    """Also the follower's `Units`."""

    def __init__(self, fleet, name, role):
        self.fleet, self.name, self.layout = fleet, name, Layout(fleet.directory / name)
        address = f"127.0.0.{len(fleet.vms) + 1}"
        member = Member(name=name, site=name, role=role, address=address, state=MemberState.ACTIVE)
        requests = control_identities(self.layout, member, DOMAIN)
        leaves = tuple(issue_request(fleet.ca, request).chain_pem for request in requests)
        self.member = member.updated(certificates=leaves, hpke_public_key=ensure_sealing_key(self.layout))
        self.follower = Follower(self.layout, self.member, DOMAIN, self)
        self.etcd = self.signer = self.task = None
        self.instance = uuid.uuid4().hex
        self.restarted, self.output = [], []
        self.is_stuck = False
        """Whether its processes keep their old identities."""
        self.loaded = {}

    def processes(self):
        return read_processes(self.layout, self.member, DOMAIN)

    @property
    def step(self):
        progress = read_progress(self.layout)
        return progress.step if progress else Step.NONE

    async def boot(self):
        self.layout.fleet.mkdir()
        store_fleet_roster(self.layout.fleet, self.fleet.roster)
        if self.member.role is Role.CONTROL:
            shutil.copytree(self.fleet.ca.directory, self.layout.control_ca)
            Authority.create(self.layout.cluster_ca, f"{self.name}.test")
            store_signer_roster(self.layout.signer, self.fleet.roster)
            self.signer = await start_signer(self.layout.signer, ListenAddress(self.member.endpoint(8470)))
        if self.member.role.is_voter:
            await self._start_etcd()

    async def run(self):
        while True:
            if self.signer:
                await merge_other_rosters(self.layout.signer)
            await self.follower.exchange()
            self._load()
            await self.follower.advance()
            self.fleet.check()
            await asyncio.sleep(0.5)

    def _load(self):
        for process in self.processes():
            if process.unit != ETCD_UNIT and not self.is_stuck:
                self.loaded[process.name] = IdentityFiles(process.directory).load().digest

    async def power_off(self):
        await cancel_and_wait(*filter(None, [self.task]))
        if self.signer:
            self.signer.close()
        await self._stop_etcd()

    async def rotate(self, *without):
        command = asyncio.create_task(Coordinator(self.layout, self.name, self.output.append).rotate(without))
        try:
            await self.fleet.until(command.done)
            command.result()
        finally:
            await cancel_and_wait(command)

    async def is_stopped(self, unit):
        return False

    async def start(self, unit):
        pass

    async def restart(self, unit):
        self.restarted.append(unit)
        if unit == MANAGER_UNIT:
            self.instance = uuid.uuid4().hex
            return
        for other in self.fleet.running():
            if other is not self and other.member.role.is_voter:
                await other.require_healthy(self)
        await self._stop_etcd()
        await self._start_etcd()

    async def require_healthy(self, client):
        await EtcdReader(client.processes()[-1], {"it": self.member.endpoint(2379)}).require_healthy("it")

    async def _start_etcd(self):
        files, url = self.layout.config / "etcd", f"https://{self.member.endpoint(2379)}"
        tls = {"cert-file": "svid.pem", "key-file": "key.pem", "trusted-ca-file": "bundle.pem"}
        cluster = ",".join(f"{voter.name}={voter.peer_url}" for voter in self.fleet.roster.voters)
        with (self.layout.root / "etcd.log").open("ab") as log:
            self.etcd = await asyncio.create_subprocess_exec(
                *("etcd", f"--name={self.name}", f"--data-dir={self.layout.etcd_data}"),
                *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
                *(f"--{flag}-peer-urls={self.member.peer_url}" for flag in ("listen", "initial-advertise")),
                *(f"--initial-cluster={cluster}", "--client-cert-auth", "--peer-client-cert-auth"),
                *(f"--{side}{flag}={files / name}" for side in ("", "peer-") for flag, name in tls.items()),
                stderr=log,
            )

    async def _stop_etcd(self):
        if self.etcd and self.etcd.returncode is None:
            self.etcd.kill()
            await self.etcd.wait()


class Fleet:
    def __init__(self, directory, stack):
        self.directory, self.stack, self.vms = directory, stack, {}
        self.ca = Authority.create(directory / "ca", DOMAIN)
        (self.ca.directory / "renew").mkdir()
        self.roster = Roster(DOMAIN)
        self.tasks = []

    async def start(self, **roles):
        for name, role in roles.items():
            self.vms[name] = Vm(self, name, role)
        self.roster = self.roster.with_records(*(vm.member for vm in self.vms.values()))
        for vm in self.vms.values():
            self.stack.push_async_callback(vm.power_off)
            await vm.boot()
        for vm in self.vms.values():
            vm.task = asyncio.create_task(vm.run())
        self.tasks = [*(vm.task for vm in self.vms.values()), asyncio.create_task(self._write_heartbeats())]
        self.stack.push_async_callback(cancel_and_wait, *self.tasks)
        await self.exposed()
        return self.vms.values()

    def running(self):
        return [vm for vm in self.vms.values() if vm.task and not vm.task.done()]

    async def until(self, condition):
        async def holds():
            for task in self.tasks:
                if task.done() and not task.cancelled():
                    task.result()
            return condition()

        await until_answered(holds, 600, pause_s=0.2)

    def check(self):
        processes = [process for vm in self.running() for process in vm.processes()]
        for bundle in {process.bundle_pem for process in processes}:
            for process in processes:
                assert chains_to_anchor(load_pem_chain(process.chain_pem), load_pem_chain(bundle))

    def new_root(self):
        """Return the one root that all running VMs have."""
        [root] = {root for vm in self.running() for process in vm.processes() for root in process.roots}
        assert root != self.ca.root
        for vm in self.running():
            if vm.signer:
                assert load_pem_chain(Authority.open(vm.layout.control_ca).bundle().pem()) == [root]
                require_no_rotation(vm.layout)
        return root

    async def exposed(self):
        return {each.name for each in await records.with_etcd(self.vms["eu"].layout, records.exposed_members)}

    async def note_open_watches(self, cluster):
        put = Put(keys.open_watches(cluster), codec.encode(OpenWatches(is_due_to_deletion=False)))
        await records.with_etcd(self.vms["eu"].layout, lambda store: store.commit([], [put]))

    async def open_watches(self):
        prefix = keys.open_watches("")
        listing = await records.with_etcd(self.vms["eu"].layout, lambda store: store.list(prefix))
        return {entry.key.removeprefix(prefix) for entry in listing.entries}

    async def remove(self, vm):
        eu = self.vms["eu"].layout
        async with root_etcd_channel(eu) as channel:
            assert await record_exposure(channel, eu, vm.member)
            await vm.power_off()
            cluster = etcdrpc.ClusterStub(channel)
            members = (await cluster.MemberList(etcdrpc.MemberListRequest())).members
            [member_id] = [member.ID for member in members if member.name == vm.name]
            while True:  # etcd rejects a removal until it has seen the others for 5 s.
                with suppress(grpc.aio.AioRpcError):
                    await cluster.MemberRemove(etcdrpc.MemberRemoveRequest(ID=member_id), timeout=10)
                members = (await cluster.MemberList(etcdrpc.MemberListRequest())).members
                if member_id not in [member.ID for member in members]:
                    break
                await asyncio.sleep(0.5)
        store_signer_roster(eu.signer, self.roster.with_records(vm.member.updated(state=MemberState.REMOVED)))

    async def _write_heartbeats(self):
        async def write(store):
            puts = [
                Put(keys.heartbeat(name), codec.encode(beat))
                for vm in self.running()
                for name, digest in vm.loaded.items()
                for beat in [WitnessHeartbeat(instance=vm.instance, sequence=1, identity_digest=digest)]
            ]
            await store.commit([], puts)

        while True:
            await asyncio.sleep(0.5)
            await records.with_etcd(self.vms["eu"].layout, write)


@pytest.fixture
async def fleet(tmp_path, monkeypatch):
    ports, endpoint = {port: free_port() for port in (2379, 2380, 8470)}, Member.endpoint
    monkeypatch.setattr(Member, "endpoint", lambda member, port: endpoint(member, ports.get(port, port)))
    async with AsyncExitStack() as stack:
        yield Fleet(tmp_path, stack)


async def test_a_rotation_locks_out_a_removed_voter_and_resumes_on_another_vm(fleet):
    eu, us, sa, edge = await fleet.start(eu=Role.CONTROL, us=Role.CONTROL, sa=Role.CONTROL, edge=Role.GATEWAY)
    alice = issue_identity(us.layout.control_ca, "operator", "alice", fleet.directory / "alice")
    note_issued(us.layout.control_ca, "operator alice", alice)
    await eu.require_healthy(sa)
    await fleet.remove(sa)
    await fleet.note_open_watches("sa")
    assert await fleet.exposed() == {"sa"}

    interrupted = asyncio.create_task(eu.rotate())
    await fleet.until(lambda: eu.step >= Step.TRUSTED or interrupted.done())
    await cancel_and_wait(interrupted)
    with pytest.raises(SiteError, match="Run `gtm site rotate-ca` to finish"):
        require_no_rotation(us.layout)
    rotation = read_progress(eu.layout).rotation
    assert set(rotation.sealed_keys) == {"eu", "us"}
    await fleet.note_open_watches("removed-meanwhile")
    assert "sa" in await fleet.open_watches()
    await us.rotate()

    assert await fleet.open_watches() == {"removed-meanwhile"}
    assert fleet.new_root().public_bytes(Encoding.DER) == rotation.certificate
    assert not await fleet.exposed()
    assert eu.restarted == us.restarted == [ETCD_UNIT, ETCD_UNIT, MANAGER_UNIT]
    assert not edge.restarted
    for output in map("\n".join, (eu.output, us.output)):
        assert "etcd will pause" in output
        assert "from us will stop working, so issue it again afterwards: operator alice" in output
    for voter in (eu, us):
        await voter.require_healthy(edge)
        stolen = replace(sa.processes()[-1], bundle_pem=edge.processes()[-1].bundle_pem)
        with pytest.raises(SiteError, match="not healthy"):
            await EtcdReader(stolen, {"it": voter.member.endpoint(2379)}).require_healthy("it")


async def test_two_commands_at_once_share_one_rotation_which_waits_for_a_stuck_process(fleet, monkeypatch):
    monkeypatch.setattr(rotate, "_EXPLAIN_AFTER_S", 0)
    eu, us, ap = await fleet.start(eu=Role.CONTROL, us=Role.CONTROL, ap=Role.TIE_BREAKER)
    await fleet.until(lambda: ap.loaded)
    ap.is_stuck = True
    async with asyncio.TaskGroup() as commands:
        commands.create_task(eu.rotate())
        commands.create_task(us.rotate())
        await fleet.until(lambda: "Waiting for ap: gtm-witness.service has not loaded" in "".join(eu.output))
        assert max(vm.step for vm in (eu, us, ap)) is Step.PUBLISHED
        ap.is_stuck = False

    fleet.new_root()
    assert ap.restarted == [ETCD_UNIT, ETCD_UNIT]
    assert "etcd will pause" not in "".join(eu.output)
    assert "".join(eu.output + us.output).count("Continuing") == 1


async def test_a_vm_that_dies_midway_is_left_out_and_loses_the_root_that_it_got(fleet, monkeypatch):
    eu, us, sa = await fleet.start(eu=Role.CONTROL, us=Role.CONTROL, sa=Role.CONTROL)
    interrupted = asyncio.create_task(eu.rotate())
    await fleet.until(lambda: sa.step >= Step.ACCEPTED or interrupted.done())
    await cancel_and_wait(interrupted)
    with pytest.raises(SiteError, match="has reported in the last"):
        await eu.rotate("sa")
    await sa.power_off()
    silent = Coordinator._silent
    monkeypatch.setattr(
        Coordinator,
        "_silent",
        lambda self, members: ["sa"] if members == [sa.member] else silent(self, members),
    )

    await eu.rotate("sa")

    assert fleet.new_root().public_bytes(Encoding.DER) != read_progress(sa.layout).rotation.certificate
    assert not read_roster(us.layout.signer).member("sa").certificates
    assert not await fleet.exposed()
    assert "etcd will pause" in "".join(eu.output)
    with pytest.raises(SiteError, match="has left sa out"):
        await records.with_etcd(
            eu.layout, partial(records.record_skipped, own=sa.member, skipped=eu.member, root="")
        )


async def test_nothing_starts_with_an_open_invitation_a_silent_vm_or_a_forged_order(fleet, monkeypatch):
    eu, edge = await fleet.start(eu=Role.CONTROL, edge=Role.GATEWAY)
    await edge.power_off()
    with monkeypatch.context() as patch:
        patch.setattr(rotate, "SILENT_S", 0)
        with pytest.raises(SiteError, match=r"has not started.*no report from .*edge"):
            await eu.rotate()
    invited = Member(name="us", site="us", role=Role.CONTROL, address="127.0.0.9")
    store_signer_roster(eu.layout.signer, fleet.roster.with_records(invited))
    with pytest.raises(SiteError, match="us has not finished joining"):
        await eu.rotate()

    await cancel_and_wait(eu.task)
    forger = Authority.create(fleet.directory / "forger", DOMAIN)
    certificate = forger.root.public_bytes(Encoding.DER)
    forged = Rotation(old_root="", certificate=certificate, members=(MemberId("eu", 0),), sealed_keys={})
    [order] = orders(forged, [eu.member], {"eu": Step.NONE})
    for directory in (process.directory for process in eu.processes()):
        with (directory / "bundle.pem").open("ab") as bundle:
            bundle.write(forger.bundle().pem())
    (eu.layout.fleet / f"{MESSAGE_PREFIX}eu").write_bytes(sign(forger, order))
    await eu.follower.run()
    assert read_progress(eu.layout) is None
    require_no_rotation(eu.layout)
