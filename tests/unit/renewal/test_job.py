# SPDX-License-Identifier: Apache-2.0
"""The renewal jobs of a fleet in virtual time. They run daily here, which is harder than hourly."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.verification import VerificationError

from gtm.identity.ca.certificates import alternative_names, build_subject
from gtm.identity.ca.operations import init_trust_domain, issue_identity
from gtm.identity.spiffe_id import SpiffeId
from gtm.model.errors import WireError
from gtm.model.ids import DocumentKey
from gtm.renewal.agent_request import (
    accept_response,
    build_signing_request,
    certificate_exchange_key,
    sign_request,
)
from gtm.renewal.ca_secret import CaSecret, RotationStage
from gtm.renewal.identity_secret import IdentitySecret
from gtm.store import keys
from gtm.store.protocol import Delete, Put
from tests.unit.renewal.fleet import AGENT_JOB, CLUSTERS, MANAGER_JOB, SITES, START, Fleet, verify

HOUR, DAY = timedelta(hours=1), timedelta(days=1)


@pytest.fixture
async def fleet() -> Fleet:
    fleet = Fleet()
    await fleet.declare_clusters()
    return fleet


def names(data) -> tuple[x509.Name, list[x509.GeneralName]]:
    leaf = x509.load_pem_x509_certificate(data["tls.crt"])
    return leaf.subject, list(leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)


async def test_an_untouched_fleet_stays_valid_for_a_year_with_the_same_names_and_new_keys(
    fleet: Fleet,
) -> None:
    original = list(fleet.control_identities())
    for _ in range(366):
        assert await fleet.advance(DAY) == []
        fleet.verify_all()
    for before, after in zip(original, fleet.control_identities(), strict=True):
        assert names(after) == names(before)
        assert after["tls.key"] != before["tls.key"]
    assert [name for name, data in fleet.secrets["ap"].items() if "ca.key" in data] == ["edge-ca"]


@pytest.mark.parametrize("offline", [("ap",), ("eu",), SITES, CLUSTERS], ids="+".join)
@pytest.mark.parametrize("first_day", [9, 10, 11])
async def test_a_week_offline_around_a_renewal_expires_nothing(
    fleet: Fleet, offline: tuple[str, ...], first_day: int
) -> None:
    for day in range(32):
        errors = await fleet.advance(DAY, offline if first_day <= day < first_day + 7 else ())
        fleet.verify_all()
    assert errors == []


async def test_a_job_changes_nothing_before_a_third_of_the_lifetime(fleet: Fleet) -> None:
    before = {cluster: dict(secrets) for cluster, secrets in fleet.secrets.items()}
    assert await fleet.advance(9 * DAY) == []
    assert fleet.secrets == before


async def test_after_expiry_a_site_recovers_and_an_agent_reports_that_it_cannot(fleet: Fleet) -> None:
    fleet.now += 60 * DAY
    assert await fleet.run_job("eu", MANAGER_JOB) == []
    verify(fleet.secrets["eu"]["manager"], fleet.secrets["eu"]["etcd"], fleet.now)
    (error,) = await fleet.run_job("ap", AGENT_JOB)
    assert error.startswith("Secret agent: the certificate has expired")
    assert fleet.identity("ap", "gateway").not_after > fleet.now


async def test_a_deleted_cluster_is_not_renewed_and_its_job_fails_early(fleet: Fleet) -> None:
    await fleet.store.commit([], [Delete(keys.document(DocumentKey("Cluster", "", "ap")))])
    for _ in range(15):
        errors = await fleet.advance(DAY)
    (error,) = errors
    assert "no site has signed its renewal" in error
    assert fleet.identity("ap", "agent").not_after == START + 30 * DAY


async def test_a_request_that_etcd_lost_is_sent_again(fleet: Fleet) -> None:
    await fleet.advance(10 * DAY)
    await fleet.store.commit([], [Delete(certificate_exchange_key("ap"))])
    await fleet.advance(HOUR)
    await fleet.advance(HOUR)
    assert fleet.identity("ap", "agent").not_after == fleet.now + 30 * DAY


@pytest.mark.parametrize(("user", "path"), [("root", "/gtm/manager/eu"), ("agent-eu", "/gtm/agent/eu")])
async def test_the_names_in_a_request_are_ignored(fleet: Fleet, user: str, path: str) -> None:
    sans = [*alternative_names(SpiffeId("control.test", path), [], []), x509.DNSName("etcd.gtm.internal")]
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(build_subject(user))
        .add_extension(x509.SubjectAlternativeName(sans), False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), True)
        .sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    )
    value = msgspec.json.encode({"request": request.public_bytes(Encoding.PEM).decode()})
    await fleet.store.commit([], [Put(certificate_exchange_key("ap"), value)])
    assert await fleet.run_job("eu", MANAGER_JOB) == []
    (entry,) = (await fleet.store.list(certificate_exchange_key("ap"))).entries
    signed = {"tls.crt": msgspec.json.decode(entry.value)["certificate"].encode()}
    assert names(signed) == names(fleet.secrets["ap"]["agent"])
    verify(signed, fleet.secrets["eu"]["etcd"], fleet.now)  # also rejects a CA certificate


def _agent(
    fleet: Fleet, name: str, user: str, *, signer=("eu", MANAGER_JOB.ca_secret_name)
) -> IdentitySecret:
    ca = CaSecret.from_data(fleet.secrets[signer[0]][signer[1]])
    return IdentitySecret.issue(ca, "agent", name, START, etcd_user=user)


async def test_a_rebuilt_agent_keeps_its_etcd_user(fleet: Fleet) -> None:
    fleet.secrets["ap"]["agent"] = _agent(fleet, "ap", "agent-ap.2").to_data()
    for _ in range(40):
        assert await fleet.advance(DAY) == []
    renewed = fleet.identity("ap", "agent")
    assert (renewed.etcd_user, renewed.not_after > fleet.now) == ("agent-ap.2", True)


@pytest.mark.parametrize(
    ("user", "signer"),
    [
        ("agent-eu.1", ("eu", MANAGER_JOB.ca_secret_name)),
        ("root", ("eu", MANAGER_JOB.ca_secret_name)),
        ("agent-ap.1", ("ap", "edge-ca")),
    ],
)
async def test_a_request_cannot_borrow_another_user(fleet: Fleet, user: str, signer) -> None:
    borrowed = _agent(fleet, "ap", user, signer=signer)
    request = build_signing_request(borrowed.key, borrowed.chain[0])
    await fleet.store.commit([], [Put(certificate_exchange_key("ap"), request)])
    await fleet.run_job("eu", MANAGER_JOB)
    (entry,) = (await fleet.store.list(certificate_exchange_key("ap"))).entries
    assert entry.value == request


async def test_a_cluster_without_the_control_key_cannot_issue_control_identities(fleet: Fleet) -> None:
    with pytest.raises(WireError, match=r"has no ca\.key"):
        IdentitySecret.issue(
            CaSecret.from_data(fleet.secrets["ap"]["edge-control-ca"]), "manager", "eu", START
        )
    issued = IdentitySecret.issue(CaSecret.from_data(fleet.secrets["ap"]["edge-ca"]), "manager", "eu", START)
    with pytest.raises(VerificationError):
        verify(issued.to_data(), fleet.secrets["eu"]["etcd"], START)


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"\xff",
        b"[]",
        b'{"request": "x"}',
        build_signing_request(ec.generate_private_key(ec.SECP384R1())),
    ],
    ids=["empty", "binary", "list", "not-pem", "other-curve"],
)
async def test_an_invalid_request_does_not_affect_other_clusters(fleet: Fleet, value: bytes) -> None:
    await fleet.advance(10 * DAY)
    await fleet.store.commit([], [Put(certificate_exchange_key("ap"), value)])
    assert await fleet.advance(HOUR, offline=["ap"]) == []
    assert fleet.identity("us", "agent").not_after > START + 30 * DAY
    assert (await fleet.store.list(certificate_exchange_key("ap"))).entries[0].value == value


@pytest.mark.parametrize("wrong", ["nothing", "key", "cluster", "ca", "time"])
async def test_an_agent_accepts_only_the_certificate_that_it_requested(fleet: Fleet, wrong: str) -> None:
    await fleet.advance(10 * DAY)
    identity = fleet.identity("ap", "agent")
    response = sign_request(
        "eu" if wrong == "cluster" else "ap",
        build_signing_request(identity.key if wrong == "key" else identity.pending_key),
        CaSecret.create("control.test", START) if wrong == "ca" else fleet.control_ca,
        START if wrong == "time" else fleet.now,
        DAY,
    )
    accepted = accept_response(identity, response, fleet.control_ca, fleet.now)
    assert (accepted is not identity) == (wrong == "nothing")


async def test_broken_secrets_are_reported_and_the_others_are_renewed(fleet: Fleet) -> None:
    secrets = fleet.secrets["eu"]
    foreign = IdentitySecret.issue(CaSecret.create("control.test", START), "root", "root", START).to_data()
    del secrets["dns"]
    secrets["operator"] = {**secrets["operator"], "tls.key": secrets["etcd"]["tls.key"]}
    secrets["root"] = foreign
    fleet.now += 10 * DAY
    missing, mismatch, untrusted = await fleet.run_job("eu", MANAGER_JOB)
    assert missing == "Secret dns: not found"
    assert mismatch == "Secret operator: tls.key does not match tls.crt"
    assert "was not issued by this CA" in untrusted
    assert secrets["root"] == foreign
    assert fleet.identity("eu", "etcd").not_after == fleet.now + 30 * DAY


async def test_an_expiring_root_fails_the_job_90_days_ahead_and_renewal_continues(fleet: Fleet) -> None:
    fleet.now = fleet.control_ca.not_after - 91 * DAY
    assert await fleet.run_job("eu", MANAGER_JOB) == []
    for days_left in (80, 20):
        fleet.now = fleet.control_ca.not_after - days_left * DAY
        (error,) = await fleet.run_job("eu", MANAGER_JOB)
        assert "rotate the root" in error
        assert fleet.identity("eu", "manager").not_after == fleet.now + min(days_left, 30) * DAY


async def test_a_root_rotation_keeps_every_pair_of_identities_compatible(fleet: Fleet) -> None:
    old_identity = fleet.secrets["eu"]["root"]
    stages = []
    for _ in range(3):
        fleet.control_ca = CaSecret.from_data(fleet.control_ca.next_stage(fleet.now).to_data())
        stages.append(fleet.control_ca.stage)
        for cluster in reversed(CLUSTERS):  # The agent-only cluster is ahead of the sites.
            assert not fleet.identity(cluster, "agent").is_synced(fleet.control_ca)
            fleet.install_control_ca(cluster)
            for _ in range(2):
                assert await fleet.advance(HOUR) == []
                fleet.verify_all()
        for data in fleet.control_identities():
            assert IdentitySecret.from_data(data).is_synced(fleet.control_ca)
    assert stages == [RotationStage.TRUST_NEW_ROOT, RotationStage.SIGN_WITH_NEW_ROOT, RotationStage.STABLE]
    with pytest.raises(VerificationError):
        verify(old_identity, fleet.secrets["eu"]["etcd"], fleet.now)


def test_an_identity_from_gtm_ca_is_adopted(tmp_path: Path) -> None:
    init_trust_domain(tmp_path, "control.test")
    issued = issue_identity(tmp_path, "etcd", "eu", tmp_path / "out", extra_dns_names=["etcd.example.com"])
    before = {"tls.crt": issued.chain_pem, "tls.key": issued.key_pem, "ca.crt": issued.bundle_pem}
    root = {"ca.crt": (tmp_path / "root.pem").read_bytes(), "ca.key": (tmp_path / "root.key").read_bytes()}
    later = datetime.now(UTC) + 400 * DAY  # The intermediate CA has expired by then.
    after = IdentitySecret.from_data(before).renew_if_due(CaSecret.from_data(root), later, DAY).to_data()
    verify(after, before, later)
    assert names(after) == names(before)
