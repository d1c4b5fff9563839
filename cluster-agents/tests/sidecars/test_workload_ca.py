# SPDX-License-Identifier: Apache-2.0
"""The CA that signs sidecars' certificates."""

import shutil
import time
from dataclasses import replace

import pytest

from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import SpiffeId
from gtm.model.errors import ConfigError
from gtm_agent.sidecars.tokens import WorkloadServiceAccount
from gtm_agent.sidecars.workload_ca import ca_dates, issue_workload_svid, workload_trust_domain
from tests.support.expiry import DAY_S, with_dates

ORDERS = WorkloadServiceAccount("shop", "orders")


def load(folder, issued):
    write_identity(folder, issued)
    return IdentityFiles(folder).load()


def as_secret(ca, folder):
    folder.mkdir()
    for name, key in (
        ("intermediate.pem", "tls.crt"),
        ("intermediate.key", "tls.key"),
        ("root.pem", "ca.crt"),
    ):
        shutil.copy(ca.directory / name, folder / key)
    return folder


@pytest.fixture
def own(tmp_path):
    ca = Authority.create(tmp_path / "cluster", "eu.test")
    return [load(tmp_path / "agent", ca.issue(SpiffeId.of("eu.test", "agent", "eu")))]


@pytest.mark.parametrize("mounted", [False, True])
def test_it_issues_a_valid_svid(tmp_path, own, mounted):
    ca = Authority.create(tmp_path / "ca", "workloads.test")
    folder = as_secret(ca, tmp_path / "secret") if mounted else ca.directory
    identity = load(tmp_path / "out", issue_workload_svid(folder, ORDERS, 7200, own))
    assert str(identity.spiffe_id) == "spiffe://workloads.test/ns/shop/sa/orders"
    assert (identity.not_after - identity.not_before).total_seconds() == 7200 + 300


def test_a_ca_that_could_issue_the_agents_identities_is_rejected(tmp_path, own):
    for ca in (Authority.open(tmp_path / "cluster"), Authority.create(tmp_path / "same-name", "eu.test")):
        with pytest.raises(ConfigError, match="could issue gtm's own identities"):
            issue_workload_svid(ca.directory, ORDERS, 60, own)
        with pytest.raises(ConfigError, match="could issue gtm's own identities"):
            workload_trust_domain(ca.directory, 60, own)


def test_a_ca_whose_root_is_in_the_agents_bundle_is_rejected(tmp_path, own):
    ca = Authority.create(tmp_path / "ca", "workloads.test")
    trusting = replace(own[0], bundle_pem=own[0].bundle_pem + ca.bundle().pem())
    with pytest.raises(ConfigError, match="could issue gtm's own identities"):
        issue_workload_svid(ca.directory, ORDERS, 60, [trusting])


@pytest.mark.parametrize("name", ["tls.crt", "tls.key", "ca.crt"])
def test_a_damaged_secret_is_reported(tmp_path, own, name):
    folder = as_secret(Authority.create(tmp_path / "ca", "workloads.test"), tmp_path / "secret")
    (folder / name).write_text("damaged")
    with pytest.raises(ConfigError, match="is unusable"):
        issue_workload_svid(folder, ORDERS, 60, own)


@pytest.mark.parametrize("mounted", [False, True])
@pytest.mark.parametrize("period", [(-DAY_S, -60), (3600, DAY_S)])
def test_a_ca_outside_its_validity_period_lets_the_agent_start_but_signs_nothing(
    tmp_path, own, mounted, period
):
    ca = Authority.create(tmp_path / "ca", "workloads.test")
    path = as_secret(ca, tmp_path / "secret") / "tls.crt" if mounted else ca.directory / "root.pem"
    path.write_bytes(with_dates(path.read_bytes(), ca.directory / "root.key", *period))
    with pytest.raises(ConfigError):
        issue_workload_svid(path.parent, ORDERS, 60, own)
    assert workload_trust_domain(path.parent, 60, own) == "workloads.test"


@pytest.mark.parametrize(
    ("signer", "day", "overdue"),
    [
        ("intermediate", 340, []),
        ("intermediate", 360, ["intermediate"]),
        ("root", 3610, []),
        ("root", 3640, ["root"]),
    ],
)
def test_a_secrets_ca_is_overdue_shortly_before_it_expires(tmp_path, signer, day, overdue):
    ca = Authority.create(tmp_path / "ca", "workloads.test")
    secret = as_secret(ca, tmp_path / "secret")
    shutil.copy(ca.directory / f"{signer}.pem", secret / "tls.crt")
    now_s = time.time() + day * DAY_S
    found = [dates for dates in ca_dates("eu", secret, DAY_S) if dates.needs_attention(now_s)]
    assert ["root" if dates.is_root else "intermediate" for dates in found] == overdue
