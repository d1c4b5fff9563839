# SPDX-License-Identifier: Apache-2.0
"""A root rotation with a real etcd that the operator runs. The probe of a manager's pod runs locally."""

import sys

import pytest

from gtm.installer.certificates.consumers import KubernetesConsumers
from gtm.installer.certificates.desired import RootRotationStage, stored_ca
from gtm.installer.certificates.inventory import managed_trust_domains
from gtm.installer.certificates.rotation import rotate_roots
from gtm.installer.cluster import InstallError, run_program
from tests.support.checked_servers import Ca
from tests.support.etcd import EtcdCluster, EtcdTls
from tests.support.fleet_secrets import MemorySecrets
from tests.unit.installer.test_certificates import ETCD, install, make_fleet

pytestmark = pytest.mark.integration


class LocalPod:
    def __init__(self, ready="True"):
        self._ready = ready

    async def list_objects(self, *_):
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": self._ready}]}
        return [{"metadata": {"name": "gtm-manager-0"}, "status": status}]

    async def kubectl(self, *arguments, stdin):
        return await run_program([sys.executable, *arguments[-2:]], "the pod", stdin, 60)


class Rotation(MemorySecrets):
    """A fleet whose pods follow their Secrets at once."""

    def __init__(self):
        super().__init__(install(names=["eu"]))
        self._domains = managed_trust_domains(make_fleet(["eu"]), {})

    @property
    def bundle(self):
        return stored_ca(self._domains[0], self.data).ca.bundle_pem

    async def find_outdated(self, _cas):
        return ""

    async def restart_etcd(self, _ca):
        """The operator restarts this etcd."""

    async def run(self, stage, etcd, pods=None, **settings):
        fleet = make_fleet(["eu"], etcd={"endpoints": list(etcd.endpoints), **settings})
        self.try_on_etcd = KubernetesConsumers(fleet, pods or [LocalPod()], None, print, 0).try_on_etcd
        await rotate_roots(self._domains, self, self, print, 0, RootRotationStage(stage))

    async def rejection(self, *arguments, **settings):
        before = dict(self.data)
        with pytest.raises(InstallError, match="has not begun") as error:
            await self.run(*arguments, **settings)
        assert self.data == before
        return str(error.value)


def tls_files(ca, server):
    return EtcdTls(
        ca=ca, server_certificate=server, server_key=server, client_certificate=server, client_key=server
    )


async def restart(member):
    await member.kill()
    await member.start()


async def test_stage_2_waits_until_every_member_trusts_the_new_root(tmp_path):
    rotation, etcd_ca = Rotation(), Ca(tmp_path)
    server, trusted, ca = etcd_ca.issue("127.0.0.1"), tmp_path / "client-cas.pem", tmp_path / "etcd-ca.pem"
    ca.write_text(etcd_ca.pem)
    trusted.write_bytes(ca.read_bytes() + rotation.bundle)
    async with EtcdCluster(3, tls=tls_files(trusted, server)) as etcd:
        await rotation.run(1, etcd, ca=ca)
        trusted.write_bytes(ca.read_bytes() + rotation.bundle)
        *first, last = etcd.members
        for member in first:
            await restart(member)
        message = await rotation.rejection(2, etcd, ca=ca)
        assert [member for member in etcd.members if f"{member.endpoint}:" in message] == [last]

        await restart(last)
        assert "No ready manager" in await rotation.rejection(2, etcd, [LocalPod("False")], ca=ca)
        await rotation.run(3, etcd, [LocalPod("False"), LocalPod()], ca=ca)
        assert rotation.bundle.count(b"BEGIN") == 1


async def test_stage_3_waits_while_a_member_has_a_certificate_from_the_old_root(tmp_path):
    rotation = Rotation()
    server, trusted = tmp_path / "server.pem", tmp_path / "client-cas.pem"
    server.write_bytes(rotation.data[ETCD]["tls.crt"] + rotation.data[ETCD]["tls.key"])
    trusted.write_bytes(rotation.bundle)
    async with EtcdCluster(tls=tls_files(trusted, server)) as etcd:
        await rotation.run(1, etcd)
        trusted.write_bytes(rotation.bundle)
        await restart(etcd.members[0])
        await rotation.run(2, etcd)
        assert "CERTIFICATE_VERIFY_FAILED" in await rotation.rejection(3, etcd)
