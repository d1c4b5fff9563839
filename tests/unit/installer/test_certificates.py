# SPDX-License-Identifier: Apache-2.0
"""The installer's CAs and identities, and root rotations that are interrupted."""

from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from gtm.identity.ca.certificates import build_subject, new_leaf
from gtm.identity.ca.operations import init_trust_domain, issue_identity
from gtm.installer.addresses import ClusterAddresses
from gtm.installer.certificates.consumers import is_mount_current
from gtm.installer.certificates.desired import RootRotationStage, desired_secrets, stored_ca
from gtm.installer.certificates.inventory import (
    ClusterSecretRef,
    managed_trust_domains,
    operator_supplied_secrets,
)
from gtm.installer.certificates.rotation import describe_roots, rotate_roots
from gtm.installer.cluster import InstallError
from gtm.installer.fleet_file import FleetFile, load_fleet_file
from gtm.installer.identities import plan_secrets
from gtm.installer.values import manager_values
from gtm.model.errors import ConfigError
from gtm.renewal.identity_secret import IdentitySecret
from tests.support.fleet_secrets import MemorySecrets
from tests.unit.installer.test_plan import fleet_of
from tests.unit.renewal.fleet import verify

EXAMPLES = Path(__file__).parents[3] / "deploy" / "examples"
MANAGER = ClusterSecretRef("eu", "gtm-manager-identity")
ETCD = ClusterSecretRef("eu", "gtm-etcd-identity")
AGENT = ClusterSecretRef("ap", "edge-control")


def make_fleet(names=("eu", "us", "ap"), **fields):
    clusters = [
        {"name": name, "region": name, "context": name, "control_plane": name != "ap"} for name in names
    ]
    return FleetFile.model_validate({"domain": "gtm.test", "clusters": clusters} | fields)


def install(stored=None, *, etcd_host="192.0.2.1", import_dir=None, **fields):
    fleet = make_fleet(**fields)
    addresses = {cluster.name: ClusterAddresses(etcd=etcd_host) for cluster in fleet.clusters}
    return plan_secrets(
        fleet, managed_trust_domains(fleet, addresses), stored or {}, ca_import_dir=import_dir
    )


@pytest.fixture
def domains():
    return managed_trust_domains(make_fleet(), {})


def test_an_agent_only_cluster_gets_no_other_clusters_key():
    stored = install()
    local = {secret.name: data for secret, data in stored.items() if secret.cluster == "ap"}
    assert set(local) == {"edge-ca", "edge-control-ca", "edge-control", "edge-cluster", "edge-gateway"}
    assert set(local["edge-control-ca"]) == {"ca.crt"}
    assert [data.get("ca.key") for data in stored.values()].count(local["edge-ca"]["ca.key"]) == 1


def test_sidecars_get_a_ca_unless_the_operator_supplies_one():
    before = install()
    after = install(before, sidecars=True)
    assert {secret: after[secret] for secret in before} == before
    assert len({after[secret]["tls.key"] for secret in after.keys() - before.keys()}) == 3
    values = {"agent": {"agent": {"sidecarsPort": 18003, "sidecarsCaSecret": "sidecars-ca"}}}
    for sidecars in (False, True):
        assert install(before, sidecars=sidecars, values=values) == before


def test_adding_a_cluster_keeps_all_keys():
    before = install(names=["eu"])
    after = install(before, names=["us", "ap", "eu"])
    assert {secret: after[secret] for secret in before} == before
    verify(after[AGENT], before[MANAGER], datetime.now(UTC))


@pytest.mark.parametrize("host", ["etcd.elb.test", "2001:db8::1"])
def test_a_new_etcd_address_replaces_only_the_etcd_certificates(host):
    before = install()
    after = install(before, etcd_host=host)
    assert {secret.name for secret in after if after[secret] != before[secret]} == {ETCD.name}
    extensions = x509.load_pem_x509_certificate(after[ETCD]["tls.crt"]).extensions
    names = {
        str(name.value) for name in extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    }
    assert names >= {host, "127.0.0.1", "gtm-etcd.gtm.svc"}
    assert install(after, etcd_host=host) == after


def test_a_member_without_the_peer_name_gets_a_new_certificate(domains):
    def names(secrets):
        extensions = x509.load_pem_x509_certificate(secrets[ETCD]["tls.crt"]).extensions
        return list(extensions.get_extension_for_class(x509.SubjectAlternativeName).value)

    stored, now, peer_name = install(), datetime.now(UTC), x509.DNSName("etcd.gtm.internal")
    ca = stored_ca(domains[0], stored).ca
    other_names = x509.SubjectAlternativeName(name for name in names(stored) if name != peer_name)
    leaf = new_leaf(build_subject(""), other_names, ca.signer(now), now, now + timedelta(days=30))
    stored[ETCD] = IdentitySecret((leaf.certificate,), leaf.key, ca.bundle_pem).to_data()
    assert peer_name in names(install(stored))


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, "etcd.gtm.internal"),
        ({"etcd": {"member": {"identitySecret": "own"}}}, "*"),
        ({"identity": {"provider": "cert-manager"}}, "*"),
    ],
)
def test_a_member_requires_only_a_name_that_the_other_sites_have(values, expected):
    fleet = fleet_of("eu us ap")
    *others, last = fleet.clusters
    last = last.model_copy(update={"values": last.values.model_copy(update={"manager": values})})
    fleet = fleet.model_copy(update={"clusters": (*others, last)})
    assert manager_values(fleet, others[0], {})["etcd"]["member"]["peerName"] == expected


def test_with_cert_manager_the_peer_name_is_the_name_of_the_service():
    fleet = load_fleet_file(EXAMPLES / "cert-manager/fleet.yaml")
    assert manager_values(fleet, fleet.clusters[0], {})["etcd"]["member"]["peerName"] == "gtm-etcd.gtm.svc"


def test_an_expired_agent_certificate_is_replaced(domains):
    stored, later = install(), datetime.now(UTC) + timedelta(days=60)
    renewed = desired_secrets(domains[0], stored_ca(domains[0], stored), stored, later)
    verify(renewed[AGENT], stored[ETCD], later)


def test_adoption_needs_the_ca_that_issued_the_identities(tmp_path):
    for name in ("right", "wrong"):
        init_trust_domain(tmp_path / name / "control", "control.gtm.test")
    issued = issue_identity(tmp_path / "right/control", "manager", "eu", tmp_path / "id", ttl_s=86400)
    stored = {MANAGER: {"tls.crt": issued.chain_pem, "tls.key": issued.key_pem, "ca.crt": issued.bundle_pem}}
    with pytest.raises(ConfigError, match="no cluster has the key"):
        install(stored)
    with pytest.raises(ConfigError, match="another CA"):
        install(stored, import_dir=tmp_path / "wrong")
    adopted = install(stored, import_dir=tmp_path / "right")
    assert adopted[MANAGER] == stored[MANAGER]
    verify(adopted[AGENT], stored[MANAGER], datetime.now(UTC))
    assert install(adopted, import_dir=tmp_path / "wrong") == adopted


def test_secrets_of_another_fleet_are_not_overwritten():
    with pytest.raises(ConfigError, match="cluster us: Secret gtm-ca has another CA than cluster eu"):
        install(install(names=["eu"]) | install(names=["us"]))
    with pytest.raises(ConfigError, match=r"CA of control\.gtm\.test, not of control\.other\.test"):
        install(install(), domain="other.test")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"etcd": {"endpoints": ["127.0.0.1:2379"]}}, "an existing etcd must already trust"),
        ({"import_dir": Path(__file__)}, "is not a directory"),
        ({"values": {"agent": {"identity": {"provider": "cert-manager"}}}}, "set the same provider"),
        ({"values": {"manager": {"identity": {"provider": "cert-manager"}}}}, "set the same provider"),
        ({"values": {"agent": {"identity": {"renewal": {"lifetime": "5s"}}}}}, "at least 1m"),
    ],
)
def test_bad_input_is_rejected(fields, message):
    with pytest.raises(ConfigError, match=message):
        install(**fields)


def test_the_cert_manager_example_supplies_every_required_secret():
    fleet = load_fleet_file(EXAMPLES / "cert-manager/fleet.yaml")
    certificates = yaml.safe_load_all((EXAMPLES / "cert-manager/operators.yaml").read_text())
    supplied = {certificate["spec"]["secretName"] for certificate in certificates}
    assert {secret.name for secret in operator_supplied_secrets(fleet)} == supplied
    assert managed_trust_domains(fleet, {}) == []


def test_the_spire_example_leaves_only_the_control_plane_to_the_installer():
    fleet = load_fleet_file(EXAMPLES / "spire/fleet.yaml")
    assert [domain.cluster_or_control for domain in managed_trust_domains(fleet, {})] == ["control"]


class SlowFleet(MemorySecrets):
    """Pods get their files only when the rotation waits for them. Every write must be safe for every peer."""

    def __init__(self, domains, stored, failing_write=None):
        super().__init__(stored)
        self._domains = domains
        self._failing_write = failing_write
        self._writes = count()
        self._mounted = dict(stored)
        self.etcd_at_startup = stored[ETCD]
        self.obstacle = ""

    async def update(self, compute):
        for secret, data in compute(self.data).items():
            if data != self.data[secret]:
                if next(self._writes) == self._failing_write:
                    raise InstallError("interrupted")
                self.data[secret] = data
                self._verify(secret)

    def _verify(self, secret):
        now = datetime.now(UTC)
        if "tls.crt" in self.data[secret]:
            verify(self.data[secret], self._mounted[secret], now)
            verify(self._mounted[secret], self.data[secret], now)
        if secret in self._domains[0].identities:
            verify(self.data[secret], self.etcd_at_startup, now)

    async def find_outdated(self, issuers):
        for secret, ca in issuers.items():
            self._mounted[secret] = data = self.data[secret]
            assert data["ca.crt"] == ca.bundle_pem
        return self.obstacle

    async def try_on_etcd(self, _next_ca):
        """The rotation restarts this etcd itself."""

    async def restart_etcd(self, _ca):
        self.etcd_at_startup = self.data[ETCD]

    async def rotate(self, **options):
        await rotate_roots(self._domains, self, self, lambda _line: None, 0, **options)


def assert_rotated(before, fleet):
    for secret, data in fleet.data.items():
        assert len(x509.load_pem_x509_certificates(data["ca.crt"])) == 1
        assert data["ca.crt"] != before[secret]["ca.crt"]
        assert "next-ca.key" not in data
    assert fleet.etcd_at_startup == fleet.data[ETCD]


async def test_a_rotation_resumes_after_an_interruption():
    names = ["eu", "us"]
    before, domains = install(names=names), managed_trust_domains(make_fleet(names), {})
    # Each stage writes every Secret. The offsets fall between the CA's copies, identities and trust domains.
    writes = [stage * len(before) + offset for stage in range(3) for offset in (0, 1, 7, len(before) - 3)]
    for failing_write in (*writes, 3 * len(before) + 1):
        fleet = SlowFleet(domains, before, failing_write)
        with pytest.raises(InstallError, match="interrupted"):
            await fleet.rotate()
        await fleet.rotate()
        assert_rotated(before, fleet)
        assert {data["rotation"] for data in fleet.data.values() if "ca.key" in data} == {b"1.4"}


async def test_a_rotation_does_not_pass_an_outdated_pod(domains):
    fleet = SlowFleet(domains, install())
    fleet.obstacle = "pod edge-agent-0 is outdated"
    for _ in range(2):
        with pytest.raises(InstallError, match=fleet.obstacle):
            await fleet.rotate()
    assert all("stage 1 of 3" in line for line in describe_roots(domains, fleet.data))


async def test_a_cluster_can_join_during_a_rotation_and_a_second_rotation_follows(domains):
    before = install(names=["eu"])
    first = SlowFleet(managed_trust_domains(make_fleet(["eu"]), {}), before)
    await first.rotate(last_stage=RootRotationStage.SIGN_WITH_NEW_ROOT)
    ca, current = stored_ca(domains[0], first.data).ca, first.data[MANAGER]
    assert is_mount_current(current["tls.crt"] + current["ca.crt"], ca)
    assert not is_mount_current(before[MANAGER]["tls.crt"] + current["ca.crt"], ca)
    assert not is_mount_current(current["tls.crt"] + current["ca.crt"], ca.next_stage(datetime.now(UTC)))

    fleet = SlowFleet(domains, install(first.data))
    for _ in range(2):
        before = dict(fleet.data)
        await fleet.rotate()
        assert_rotated(before, fleet)
