# SPDX-License-Identifier: Apache-2.0
"""Validation of leaf and CA certificates, compared with py-spiffe where it checks the same rule."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from ssl import DER_cert_to_PEM_cert

import pytest
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID
from spiffe import X509Svid
from spiffe.errors import PySpiffeError

from gtm.identity.ca.authority import Authority
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import (
    chains_to_anchor,
    check_authority,
    check_leaf,
    load_certificate,
    load_pem_chain,
)
from gtm.model.errors import WireError
from tests.support.pki import Leaf, forge

GOOD = "spiffe://a.test/ns/x"

BAD_LEAVES = {
    "no URI": (Leaf(dns_names=("a.test",)), "exactly one URI SAN, but this certificate has 0"),
    "no names at all": (Leaf(common_name="x"), "exactly one URI SAN"),
    "two URIs": (Leaf(uris=(GOOD, "spiffe://b.test/ns/x")), "this certificate has 2"),
    "same URI twice": (Leaf(uris=(GOOD, GOOD)), "this certificate has 2"),
    "SPIFFE and https": (Leaf(uris=(GOOD, "https://a.test/")), "this certificate has 2"),
    "https": (Leaf(uris=("https://a.test/x",)), "not a SPIFFE ID"),
    "no path": (Leaf(uris=("spiffe://a.test",)), "path is empty"),
    "upper case": (Leaf(uris=("spiffe://A.test/x",)), "trust domain"),
    "port": (Leaf(uris=("spiffe://a.test:1/x",)), "trust domain"),
    "CA": (Leaf(uris=(GOOD,), ca=True), "cA is set"),
    "signs certificates": (Leaf(uris=(GOOD,), key_cert_sign=True), "keyCertSign"),
    "signs CRLs": (Leaf(uris=(GOOD,), crl_sign=True), "cRLSign"),
    "no digitalSignature": (Leaf(uris=(GOOD,), digital_signature=False, crl_sign=True), "digitalSignature"),
    "no key usage": (Leaf(uris=(GOOD,), key_usage=False), "key usage must be present"),
    "key usage not critical": (Leaf(uris=(GOOD,), key_usage_critical=False), "critical"),
    "client only": (Leaf(uris=(GOOD,), purposes=(ExtendedKeyUsageOID.CLIENT_AUTH,)), "both"),
    "names not critical": (Leaf(uris=(GOOD,), names_critical=False), "subject is empty"),
}
# py-spiffe lower-cases trust domains and makes fewer checks than the standard asks for.
ORACLE_IS_LAXER = {
    "upper case",
    "key usage not critical",
    "client only",
    "names not critical",
}


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("authority") / "a"
    Authority.create(folder, "a.test")
    return folder


@pytest.mark.parametrize("case", BAD_LEAVES)
def test_invalid_leaves_are_rejected(authority: Path, case: str) -> None:
    leaf, reason = BAD_LEAVES[case]
    chain, key = forge(authority, leaf)
    with pytest.raises(WireError, match=reason):
        check_leaf(load_pem_chain(chain)[0])
    if case not in ORACLE_IS_LAXER:
        with pytest.raises(PySpiffeError):
            X509Svid.parse(chain, key)


@pytest.mark.parametrize(
    "leaf",
    [
        Leaf(uris=(GOOD,)),
        Leaf(uris=(GOOD,), common_name="x", names_critical=False, dns_names=("a.b", "c.d")),
        Leaf(uris=(GOOD,), purposes=()),
        Leaf(uris=(GOOD,), purposes=(*Leaf().purposes, ExtendedKeyUsageOID.TIME_STAMPING)),
    ],
)
def test_valid_leaves_are_accepted(authority: Path, leaf: Leaf) -> None:
    chain, key = forge(authority, leaf)
    found = check_leaf(load_pem_chain(chain)[0], datetime.now(UTC))
    assert str(found) == GOOD == str(X509Svid.parse(chain, key).spiffe_id)


def test_the_validity_period_is_checked_only_when_a_time_is_given(authority: Path) -> None:
    now = datetime.now(UTC)
    leaf = load_pem_chain(forge(authority, Leaf(uris=(GOOD,)))[0])[0]
    check_leaf(leaf, now)
    check_leaf(leaf)
    with pytest.raises(WireError, match="expired"):
        check_leaf(leaf, now + timedelta(hours=2))
    with pytest.raises(WireError, match="valid only from"):
        check_leaf(leaf, now - timedelta(hours=2))


def test_only_signing_certificates_are_accepted_as_cas(authority: Path) -> None:
    root = load_pem_chain((authority / "root.pem").read_bytes())[0]
    check_authority(root)
    with pytest.raises(WireError, match="cA isn't set"):
        check_authority(load_pem_chain(forge(authority, Leaf(uris=(GOOD,)))[0])[0])
    with pytest.raises(WireError, match="keyCertSign"):
        check_authority(load_pem_chain(forge(authority, Leaf(ca=True))[0])[0])
    with pytest.raises(WireError, match="must have no path"):
        check_authority(
            load_pem_chain(forge(authority, Leaf(uris=(GOOD,), ca=True, key_cert_sign=True))[0])[0]
        )


def test_a_chain_verifies_only_against_its_own_ca(authority: Path, tmp_path: Path) -> None:
    issued = Authority.open(authority).issue(SpiffeId("a.test", "/x"))
    chain, root = load_pem_chain(issued.chain_pem), load_pem_chain(issued.bundle_pem)
    other = Authority.create(tmp_path / "b", "a.test").bundle()
    assert chains_to_anchor(chain, root)
    assert chains_to_anchor(chain, [chain[1]])
    assert not chains_to_anchor(chain[:1], root)
    assert not chains_to_anchor([chain[1], chain[0]], root)
    assert not chains_to_anchor(chain, [load_certificate(der) for der in other.x509_authorities])
    assert not chains_to_anchor(chain, [])
    assert not chains_to_anchor([], root)


def test_malformed_der_and_pem_raise_wire_error() -> None:
    for call in (lambda: load_certificate(b"\x30\x03abc"), lambda: load_pem_chain(b"no pem")):
        with pytest.raises(WireError):
            call()


def test_an_x509_v2_certificate_raises_wire_error(authority: Path) -> None:
    """A partner's bundle can contain such a certificate."""
    v3, v2 = bytes.fromhex("a003020102"), bytes.fromhex("a003020101")
    der = load_pem_chain(forge(authority, Leaf(uris=(GOOD,)))[0])[0].public_bytes(Encoding.DER)
    assert v3 in der
    old = der.replace(v3, v2, 1)
    with pytest.raises(WireError):
        load_certificate(old)
    with pytest.raises(WireError):
        load_pem_chain(DER_cert_to_PEM_cert(old).encode())


def test_py_spiffe_accepts_issued_leaves(authority: Path) -> None:
    issued = Authority.open(authority).issue(
        SpiffeId("a.test", "/x"), dns_names=["a.b"], ip_addresses=["::1"]
    )
    parsed = X509Svid.parse(issued.chain_pem, issued.key_pem)
    assert str(parsed.spiffe_id) == "spiffe://a.test/x"
    assert parsed.leaf.public_bytes(Encoding.PEM) in issued.chain_pem
