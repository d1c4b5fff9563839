# SPDX-License-Identifier: Apache-2.0
"""A tie-breaker's life, with real API servers, Helm releases, etcd members and the VM's own files."""

import asyncio
import os
import shutil
import ssl
import sys
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml

from gtm.control.writes.transactions import Actor, write_documents
from gtm.installer.certificates.inventory import ClusterSecretRef
from gtm.installer.certificates.secret_store import SecretStore
from gtm.installer.cluster import InstallError
from gtm.installer.etcd.checks import check_members
from gtm.installer.etcd.repair import repair_etcd
from gtm.installer.etcd.sites import open_site
from gtm.installer.installation import FleetApplyStage
from gtm.installer.membership import remove_etcd_member
from gtm.installer.outage.detection import find_down_clusters
from gtm.installer.releases import MANAGER
from gtm.installer.resources import fleet_resources
from gtm.installer.tie_breaker.files import identity_files, write_files
from gtm.installer.tie_breaker.machine import (
    invite_machine,
    reject_root_rotation,
    remaining_steps,
    repair_machine,
    update_machine,
)
from gtm.lab.process import ProcessSpec, ProcessTable
from gtm.model.errors import GuardRefused
from gtm.policy.load import load_documents
from gtm.renewal.ca_secret import CaSecret
from gtm.store.etcd.rbac import bootstrap_etcd
from gtm.takeover.local_member import read_environment_file
from gtm.takeover.member_state import MemberClient, probe_others, world_of
from gtm.takeover.rejoin import plan_rejoin, rejoin
from tests.integration.installer.test_etcd_recovery import _installed
from tests.support.etcd_pods import _is_older_etcd
from tests.support.expiry import DAY_S, with_dates
from tests.support.fleet_api import fleet_api
from tests.support.kubernetes import needs
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]
_SITES = ["eu", "us"]
_PORTS = {"etcd": 2380, "witness": 8080}
_LOGIN = """#!/bin/bash
vm=$(dirname "$0")/..
cd "$vm/home" && [ ! -e denied ] || exit 255
echo "$*" >> logins
if [[ $0 = */scp ]]; then exec cp -rp "${@: -2:1}" .; fi
sed "s|sudo ||g; s|-o gtm -g gtm||g; s|/etc/gtm|$vm|g" <<< "${@: -1}" | sh
"""


async def test_a_tie_breaker_in_a_cluster_joins_a_live_fleet_rejoins_and_leaves(test_fleet):
    entry = {"name": "ap", "region": "ap", "kubeconfig": str(test_fleet.planes["ap"].kubeconfig())}
    async with _installed(test_fleet, _SITES, spare=["ap"]) as fleet:
        await fleet.apply(names=_SITES, tie_breaker=entry)
        assert await _voters(fleet) == {"eu", "us", "ap"}
        assert set(await test_fleet.objects("ap", "statefulsets")) == {"gtm-etcd", "gtm-manager"}
        secrets = {name for name in await test_fleet.objects("ap", "secrets") if "helm" not in name}
        assert secrets == {"gtm-ca", "gtm-root", "gtm-dns-identity", "gtm-etcd-identity"}
        async with open_site(fleet.file, "us", print) as site:
            assert set(await probe_others(site)) == {"eu", "ap"}

        for name in ("eu", "ap"):
            await fleet.nodes[name].lose()
        await fleet.take_over("us")
        for name in ("ap", "eu"):
            fleet.nodes[name].come_back()
            async with open_site(fleet.file, name, print, rejoining=True) as site:
                await rejoin(site, await plan_rejoin(site), fleet.report)
        assert await _voters(fleet) == {"eu", "us", "ap"}

        installation = await fleet.inspect(names=_SITES)
        await remove_etcd_member(installation, *installation.plan.removed_clusters)
        await fleet.put("us", "test/removed", b"")
        assert await _voters(fleet) == {"eu", "us"}


async def test_a_vm_joins_renews_keeps_the_quorum_and_returns_after_a_takeover(test_fleet, tmp_path):
    async with (
        _machine(tmp_path / "vm") as machine,
        _installed(test_fleet, _SITES, tie_breaker=machine.entry) as fleet,
    ):
        installation = await _add(fleet, machine)
        with pytest.raises(GuardRefused, match="cannot give the new roots to the tie-breaker"):
            await reject_root_rotation(installation.clusters)
        resources = yaml.safe_dump_all(fleet_resources(fleet.file, installation.addresses))
        await _start_witness(fleet, installation, machine)
        await _renew(test_fleet, installation, machine)

        await fleet.nodes["eu"].lose()
        await fleet.put("us", "test/without-eu", b"")
        await machine.processes.kill("etcd", "witness")
        await fleet.take_over("us")
        world = world_of(await fleet.call("us", lambda store: store.list()))
        assert world.lineage.takeover.lost_sites == ("ap", "eu")
        fleet.nodes["eu"].come_back()
        await machine.start("etcd")
        await _add(fleet, machine)
        assert len(list(machine.directory.glob("state/etcd/*/member"))) == 2

        assert not await find_down_clusters(fleet.file)
        await machine.processes.kill("etcd")
        await fleet.put("us", "test/without-ap", b"")
        installation = await fleet.inspect(tie_breaker=machine.entry, timeout_s=1)
        await update_machine(installation)
        with pytest.raises(InstallError, match="cannot reach the etcd member of ap"):
            await check_members(installation)
        down = await find_down_clusters(fleet.file)
        await fleet.apply(tie_breaker=machine.entry, down=down, values={"manager": {"dns": {"replicas": 1}}})
        assert (await test_fleet.objects("us", "statefulsets"))["gtm-dns"]["spec"]["replicas"] == 1
        assert await _voters(fleet) == {"eu", "us", "ap"}

        installation = await fleet.inspect()
        async with fleet_api(fleet.file, resources) as (installation.api, store):
            witnesses = set(world_of(await store.list()).witnesses())
            await update_machine(installation)
            assert witnesses - set(world_of(await store.list()).witnesses()) == {"ap-gtm-witness"}
        assert await _voters(fleet) == {"eu", "us"}
        await reject_root_rotation(installation.clusters)


@pytest.mark.faults
async def test_apply_repairs_an_expired_vm_without_restarting_it(test_fleet, tmp_path, monkeypatch):
    async with (
        _machine(tmp_path / "vm") as machine,
        _installed(test_fleet, _SITES, tie_breaker=machine.entry) as fleet,
    ):
        home = machine.accept_logins(monkeypatch)
        installation = await _add(fleet, machine)
        await _start_witness(fleet, installation, machine)
        secret = ClusterSecretRef("eu", "gtm-ca")
        ca = CaSecret.from_data((await SecretStore(installation.clusters, [secret]).read())[secret])

        async def restart(unit, age_days, issuer=ca):
            issued_at = datetime.now(UTC) - timedelta(days=age_days)
            files = identity_files(fleet.file, installation.machine, issuer, issued_at, timedelta(days=30))
            write_files(machine.directory, {name: files[name] for name in files if name.startswith(unit)})
            await machine.start(unit)
            await until_answered(lambda: machine.listens(_PORTS[unit]))

        async def is_repaired(unit):
            with suppress(ssl.SSLCertVerificationError):
                return await machine.presents(unit, _PORTS[unit])

        async def replaces_keys():
            before = (machine.directory / "etcd/tls.key").read_bytes()
            await repair_machine(installation)
            return (machine.directory / "etcd/tls.key").read_bytes() != before

        await restart("witness", 40)
        assert not await is_repaired("witness")
        await fleet.apply(tie_breaker=machine.entry)
        assert (home / "logins").exists()
        await until_answered(lambda: is_repaired("witness"))
        assert [path.name for path in home.iterdir()] == ["logins"]
        assert not await replaces_keys()

        await restart("witness", 40, CaSecret.create(ca.trust_domain, datetime.now(UTC) - timedelta(days=50)))
        assert not await replaces_keys(), "the address now belongs to another fleet"
        await restart("witness", 27)
        assert await replaces_keys(), "the renewal is overdue"
        await until_answered(lambda: is_repaired("witness"))

        # A member that starts with an expired certificate never serves its client port.
        await restart("etcd", 40)
        (home / "denied").touch()
        assert not await replaces_keys()
        assert any("scp" in line for line in remaining_steps(installation))
        (home / "denied").unlink()
        assert await replaces_keys()
        assert await is_repaired("etcd")
        assert not remaining_steps(installation)

        await fleet.nodes["eu"].lose()
        await fleet.put("us", "test/without-eu", b"")
        assert len(list(machine.directory.glob("state/etcd/*/member"))) == 1


@pytest.mark.faults
async def test_apply_repairs_two_sites_whose_certificates_have_expired(test_fleet, tmp_path):
    async with _installed(test_fleet, _SITES) as fleet:
        clusters, ca = (await fleet.inspect()).clusters, ClusterSecretRef("eu", "gtm-ca")
        key_file = tmp_path / "ca.key"
        key_file.write_bytes((await SecretStore(clusters, [ca]).read())[ca]["ca.key"])
        secrets = [
            ClusterSecretRef(site, name) for site in _SITES for name in ("gtm-root", "gtm-etcd-identity")
        ]

        def expire(stored):
            return {
                secret: {**data, "tls.crt": with_dates(data["tls.crt"], key_file, -40 * DAY_S, -10 * DAY_S)}
                for secret, data in stored.items()
            }

        async def reload_secrets():
            """These pods read a Secret only when they start."""
            for node in fleet.nodes.values():
                await node.lose()
                node.come_back()
                await node.sync()

        await SecretStore(clusters, secrets).update(expire)
        await reload_secrets()
        await fleet.apply(stop_after=FleetApplyStage.IDENTITIES)
        await reload_secrets()
        await fleet.apply()
        assert await fleet.get("us", "test/first") == b"kept"


async def _voters(fleet):
    await fleet.get("us", "test/first")
    return set(await fleet.call("us", lambda store: MemberClient(store).membership.voter_urls()))


async def _add(fleet, machine):
    installation = await fleet.inspect(tie_breaker=machine.entry)
    await repair_etcd(installation)
    await invite_machine(installation)
    await update_machine(installation)
    assert await _voters(fleet) == {"eu", "us"}

    (copy_command,) = (line for line in remaining_steps(installation) if "scp" in line)
    written = Path(copy_command.split()[2])
    machine.install(written)
    await machine.start("etcd")

    async def has_vote():
        await update_machine(installation)
        return not remaining_steps(installation)

    await until_answered(has_vote)
    assert await _voters(fleet) == {"eu", "us", "ap"}
    assert not await asyncio.to_thread(written.exists)
    return installation


async def _start_witness(fleet, installation, machine):
    """Stands in for the bootstrap Job and the managers' API."""
    nodes = installation.values(installation.clusters[0], MANAGER)["etcd"]["bootstrap"]["dnsNodes"]
    resources = fleet_resources(fleet.file, installation.addresses)
    witnesses, _ = load_documents(
        yaml.safe_dump_all(row for row in resources if row["spec"].get("site") == "ap")
    )

    async def register(store):
        await bootstrap_etcd(MemberClient(store).channel, dns_nodes=nodes, timeout_s=90)
        await write_documents(
            store, world_of(await store.list()), witnesses, [], Actor(name="bob", reason="a test"), "apply"
        )

    await fleet.call("us", register)
    await machine.start("witness")
    await until_answered(lambda: fleet.get("us", "witnesses/ap-gtm-witness/heartbeat"))


async def _renew(test_fleet, installation, machine):
    secret = ClusterSecretRef("eu", "gtm-ca")
    ca = CaSecret.from_data((await SecretStore(installation.clusters, [secret]).read())[secret])
    issued_at = datetime.now(UTC) - timedelta(days=11)
    due = identity_files(installation.fleet, installation.machine, ca, issued_at, timedelta(days=30))
    write_files(machine.directory, due)
    job = (await test_fleet.objects("eu", "cronjobs"))["gtm-renewal"]["spec"]["jobTemplate"]
    flags = job["spec"]["template"]["spec"]["containers"][0]["args"]
    sign = [
        sys.executable,
        "-m",
        "gtm.renewal",
        *flags,
        f"--kubeconfig={test_fleet.planes['eu'].kubeconfig()}",
    ]
    for command in (machine.command("renewal"), sign, machine.command("renewal")):
        assert await (await asyncio.create_subprocess_exec(*command)).wait() == 0
    for identity, port in _PORTS.items():
        assert (machine.directory / identity / "tls.key").read_bytes() != due[f"{identity}/tls.key"]
        await until_answered(lambda identity=identity, port=port: machine.presents(identity, port))


class _Machine:
    """Runs the units' commands, with a directory and a loopback address in place of the VM."""

    def __init__(self, directory):
        unique = free_port()
        self.directory, self.address = directory, f"127.80.{unique >> 8}.{unique & 255}"
        self.entry = {"name": "ap", "region": "ap", "address": self.address}
        self.processes = ProcessTable(f"tie-breaker-{directory}")

    def install(self, source):
        shutil.copytree(source, self.directory, dirs_exist_ok=True)
        replacements = {
            "/etc/gtm": str(self.directory),
            "/var/lib/gtm": str(self.directory / "state"),
            "/opt/gtm/bin": str(Path(sys.executable).parent),
            "0.0.0.0:": f"{self.address}:",
        }
        if _is_older_etcd():
            replacements["ETCD_PEER_SKIP"] = "ETCD_EXPERIMENTAL_PEER_SKIP"
        for path in filter(Path.is_file, source.iterdir()):
            text = path.read_text()
            for old, new in replacements.items():
                text = text.replace(old, new)
            (self.directory / path.name).write_text(text)

    def accept_logins(self, monkeypatch):
        """Replace ssh and scp, and return the home directory."""
        for name in ("bin", "home"):
            (self.directory / name).mkdir(parents=True)
        for name in ("bin/ssh", "bin/scp"):
            (self.directory / name).write_text(_LOGIN)
            (self.directory / name).chmod(0o700)
        monkeypatch.setenv("PATH", str(self.directory / "bin"), prepend=os.pathsep)
        return self.directory / "home"

    async def listens(self, port):
        with suppress(OSError):
            _, writer = await asyncio.open_connection(self.address, port)
            writer.transport.abort()
            return True

    def command(self, unit):
        command = read_environment_file(self.directory / f"gtm-{unit}.service")["ExecStart"]
        return command.replace(
            "$FLAGS", read_environment_file(self.directory / "renewal.env")["FLAGS"]
        ).split()

    async def start(self, unit):
        if self.processes.pid(unit):
            await self.processes.kill(unit)
        environment = read_environment_file(self.directory / "etcd.env") if unit == "etcd" else {}
        log = self.directory / f"{unit}.log"
        await self.processes.start(
            ProcessSpec(
                name=unit, site="ap", role=unit, command=self.command(unit), log=log, environment=environment
            )
        )

    async def presents(self, identity, port):
        """Return whether the running process has loaded the certificate in its directory."""
        directory = self.directory / identity
        context = ssl.create_default_context(cafile=directory / "ca.crt")
        context.load_cert_chain(directory / "tls.crt", directory / "tls.key")
        _, writer = await asyncio.open_connection(self.address, port, ssl=context)
        presented = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        writer.transport.abort()
        return presented == ssl.PEM_cert_to_DER_cert((directory / "tls.crt").read_text())


@asynccontextmanager
async def _machine(directory):
    machine = _Machine(directory)
    try:
        yield machine
    finally:
        await machine.processes.kill(*filter(machine.processes.pid, ("etcd", "witness")))
