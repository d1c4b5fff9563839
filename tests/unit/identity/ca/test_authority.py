# SPDX-License-Identifier: Apache-2.0
"""The built-in CA: file modes, signing and certificate lifetimes."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest
from cryptography import x509

from gtm.federation.bundle import parse_bundle
from gtm.identity.ca.authority import Authority, IssuedSvid, write_identity
from gtm.identity.ca.operations import (
    KINDS,
    bundle_json,
    identity_request,
    init_trust_domain,
    issue_identity,
)
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import chains_to_anchor, check_leaf, load_certificate, load_pem_chain
from gtm.identity.trust_bundle import Bundle
from gtm.model.errors import ConfigError

DOMAIN = "a.test"
ID = SpiffeId(DOMAIN, "/x")


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority.create(tmp_path / "a", DOMAIN)


def seconds_left(issued: IssuedSvid) -> float:
    return (issued.not_after - datetime.now(UTC)).total_seconds()


def test_files_are_private(authority: Authority, tmp_path: Path) -> None:
    write_identity(tmp_path / "id", authority.issue(ID))
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.rglob("[!.]*")}
    assert modes.pop("a") == modes.pop("id") == 0o700
    assert modes == {
        "authority.json": 0o600,
        "root.key": 0o600,
        "intermediate.key": 0o600,
        "root.pem": 0o644,
        "intermediate.pem": 0o644,
        "svid.pem": 0o644,
        "key.pem": 0o600,
        "bundle.pem": 0o644,
    }


@pytest.mark.parametrize(("name", "mode"), [("", 0o750), ("root.key", 0o640), ("intermediate.key", 0o604)])
def test_a_ca_with_too_permissive_file_modes_is_rejected(
    authority: Authority, tmp_path: Path, name: str, mode: int
) -> None:
    (tmp_path / "a" / name).chmod(mode)
    with pytest.raises(ConfigError, match="is too permissive; run `chmod"):
        Authority.open(tmp_path / "a")


def test_creating_a_ca_never_overwrites_an_existing_one(authority: Authority, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="a CA already exists"):
        init_trust_domain(tmp_path / "a", DOMAIN)
    assert Authority.open(tmp_path / "a").bundle() == authority.bundle()


@pytest.mark.parametrize("name", ["authority.json", "root.pem", "root.key", "intermediate.key"])
def test_missing_and_broken_files_are_named(authority: Authority, tmp_path: Path, name: str) -> None:
    path = tmp_path / "a" / name
    path.write_bytes(b"broken")
    with pytest.raises(ConfigError, match=str(path.with_suffix(""))):
        Authority.open(tmp_path / "a")
    path.unlink()
    with pytest.raises(ConfigError, match=str(path.with_suffix(""))):
        Authority.open(tmp_path / "a")


def test_an_issued_identity_has_the_names_and_times_asked_for(authority: Authority) -> None:
    issued = authority.issue(
        ID, common_name="manager", dns_names=["m.test"], ip_addresses=["127.0.0.1", "::1"], ttl_s=60
    )
    leaf, intermediate = load_pem_chain(issued.chain_pem)
    assert check_leaf(leaf, datetime.now(UTC)) == ID
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["m.test"]
    assert [str(a) for a in names.get_values_for_type(x509.IPAddress)] == ["127.0.0.1", "::1"]
    assert leaf.subject.rfc4514_string() == "CN=manager"
    assert timedelta(0) < leaf.not_valid_after_utc - datetime.now(UTC) <= timedelta(seconds=60)
    assert leaf.not_valid_before_utc < datetime.now(UTC) - timedelta(seconds=10)
    assert intermediate.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length == 0
    serials = {load_pem_chain(authority.issue(ID).chain_pem)[0].serial_number for _ in range(5)}
    assert len(serials) == 5
    assert "PRIVATE" not in repr(issued)


def test_invalid_certificate_requests_are_rejected(authority: Authority) -> None:
    with pytest.raises(ConfigError, match=r"signs for a\.test only"):
        authority.issue(SpiffeId("b.test", "/x"))
    with pytest.raises(ConfigError) as caught:
        authority.issue(SpiffeId(DOMAIN), common_name="x" * 65, ttl_s=0)
    assert len(caught.value.faults) == 3
    for names in ({"dns_names": ["ü"]}, {"ip_addresses": ["127.0.0.256"]}):
        with pytest.raises(ConfigError, match="invalid name for a certificate"):
            authority.issue(ID, **names)  # type: ignore[arg-type]
    with pytest.raises(ConfigError, match="trust domain"):
        init_trust_domain(Path("/nonexistent/never-made"), "A.test")


def test_an_svid_never_outlives_its_ca(tmp_path: Path) -> None:
    authority = Authority.create(tmp_path / "a", DOMAIN, root_lifetime_s=100)
    assert seconds_left(authority.issue(ID, ttl_s=3600)) <= 100
    # Nor does the next request make a new intermediate that could live no longer.
    assert len({load_pem_chain(authority.issue(ID, ttl_s=3600).chain_pem)[1] for _ in range(2)}) == 1


def test_the_intermediate_is_replaced_before_it_cuts_an_svid_short(tmp_path: Path) -> None:
    authority = Authority.create(tmp_path / "a", DOMAIN, intermediate_lifetime_s=1000)
    first = authority.issue(ID, ttl_s=60)
    assert load_pem_chain(first.chain_pem)[1] == load_pem_chain(authority.issue(ID, ttl_s=60).chain_pem)[1]
    aged = Authority.create(tmp_path / "b", DOMAIN, intermediate_lifetime_s=50)
    before = (tmp_path / "b" / "intermediate.pem").read_bytes()
    issued_at = datetime.now(UTC)
    second = aged.issue(ID, ttl_s=60)
    assert (tmp_path / "b" / "intermediate.pem").read_bytes() != before
    assert (second.not_after - issued_at).total_seconds() >= 59
    assert Authority.open(tmp_path / "b").issue(ID, ttl_s=60).bundle_pem == second.bundle_pem


def test_each_kind_of_identity_gets_its_spiffe_id_and_names(tmp_path: Path) -> None:
    init_trust_domain(tmp_path / "a", DOMAIN)
    for kind in KINDS:
        issue_identity(tmp_path / "a", kind, "shop/web" if kind == "workload" else "eu", tmp_path / kind)
        assert IdentityFiles(tmp_path / kind).load().spiffe_id.trust_domain == DOMAIN
    agent = identity_request(DOMAIN, "agent", "eu", tmp_path, extra_dns_names=["x.test"])
    assert (str(agent.spiffe_id), agent.common_name) == ("spiffe://a.test/gtm/agent/eu", "agent-eu")
    assert agent.dns_names == ("agent.gtm.internal", "x.test")
    gateway = identity_request(DOMAIN, "gateway", "eu", tmp_path)
    assert (str(gateway.spiffe_id), gateway.common_name) == ("spiffe://a.test/gtm/gateway/eu", "")
    assert parse_bundle(bundle_json(tmp_path / "a"), DOMAIN).x509_authorities
    for kind, name in (
        ("agents", "eu"),
        ("agent", "EU"),
        ("agent", "a/b"),
        ("agent", "-a"),
        ("agent", "a\n"),
    ):
        with pytest.raises(ConfigError):
            identity_request(DOMAIN, kind, name, tmp_path)


def believed(issued: IssuedSvid, bundle: Bundle) -> bool:
    return chains_to_anchor(
        load_pem_chain(issued.chain_pem), [load_certificate(der) for der in bundle.x509_authorities]
    )


def test_a_new_intermediate_signs_at_once_and_earlier_identities_stay_valid(
    authority: Authority,
) -> None:
    before = authority.issue(ID)
    authority.renew_intermediate()
    after = authority.issue(ID)
    assert load_pem_chain(before.chain_pem)[1] != load_pem_chain(after.chain_pem)[1]
    assert believed(before, authority.bundle())
    assert believed(after, authority.bundle())


def turn_clock(folder: Path, **turn: float | None) -> None:
    """Simulate elapsed time by changing the rotation's deadlines in the CA directory."""
    state = msgspec.json.decode((folder / "authority.json").read_bytes())
    state["turn"] |= turn
    (folder / "authority.json").write_bytes(msgspec.json.encode(state))


def test_a_root_rotation_overlaps_so_that_old_and_new_identities_are_both_trusted(
    authority: Authority, tmp_path: Path
) -> None:
    folder = tmp_path / "a"
    stale = Authority.open(folder)  # another process, which never looks until it issues
    one = authority.issue(ID, ttl_s=7200)
    alone = authority.bundle()
    signs_at = authority.change_root()
    assert 7100 < (signs_at - datetime.now(UTC)).total_seconds() <= 7200  # all are issued anew by then
    with pytest.raises(ConfigError, match="a new root is published and starts signing at"):
        authority.change_root()
    two, both = authority.issue(ID), authority.bundle()
    assert len(both.x509_authorities) == 2
    assert both.sequence == 2
    assert believed(two, alone)  # still signed by the root that everybody knows

    turn_clock(folder, signs_at=0.0)
    three = stale.issue(ID)
    assert not believed(three, alone)
    assert all(believed(issued, both) for issued in (one, two, three))
    assert stale.bundle().x509_authorities == tuple(reversed(both.x509_authorities))
    assert not (folder / "next-root.key").exists()

    turn_clock(folder, retires_at=0.0)
    last = Authority.open(folder)
    assert len(last.bundle().x509_authorities) == 1
    assert last.bundle().sequence == 3
    assert believed(three, last.bundle())
    assert not believed(one, last.bundle())
    assert sorted(path.name for path in folder.iterdir()) == [
        "authority.json",
        "intermediate.key",
        "intermediate.pem",
        "root.key",
        "root.pem",
    ]


def test_an_interrupted_rotation_step_is_repeated(authority: Authority, tmp_path: Path) -> None:
    folder = tmp_path / "a"
    authority.change_root()
    turn_clock(folder, signs_at=0.0)
    before = {path.name: path.read_bytes() for path in folder.iterdir()}
    Authority.open(folder).issue(ID)
    # All files of the step are written but for the state, which comes last.
    for name in ("authority.json", "next-root.key", "next-root.pem"):
        (folder / name).write_bytes(before[name])
        (folder / name).chmod(0o600)
    again = Authority.open(folder)
    assert believed(again.issue(ID), again.bundle())
    assert len(again.bundle().x509_authorities) == 2
