# SPDX-License-Identifier: Apache-2.0
"""Trust bundles: parsing, skipped keys, rejection, and the rules for replacing a bundle."""

import base64
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from spiffe import JwtBundle, TrustDomain, X509Bundle

from gtm.federation.bundle import (
    MAX_DOCUMENT_BYTES,
    MAX_KEYS,
    BundleUpdate,
    classify_bundle_update,
    parse_bundle,
    parse_bundle_map,
)
from gtm.identity.ca.authority import Authority
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import load_pem_chain
from gtm.identity.trust_bundle import Bundle, bundle_from_pem, render_bundle, render_bundle_map
from gtm.model.errors import WireError

DOMAIN = "a.test"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority.create(tmp_path_factory.mktemp("authority") / "a", DOMAIN)


@pytest.fixture(scope="module")
def anchors(authority: Authority, tmp_path_factory: pytest.TempPathFactory) -> tuple[str, str]:
    """Two CA certificates, base64-encoded as in `x5c`."""
    other = Authority.create(tmp_path_factory.mktemp("other") / "a", DOMAIN)
    first, second = (a.bundle().x509_authorities[0] for a in (authority, other))
    return base64.b64encode(first).decode(), base64.b64encode(second).decode()


def key(*x5c: str, **members: object) -> dict[str, object]:
    return {"kty": "EC", "use": "x509-svid", "x5c": list(x5c), **members}


def parse(*keys: object, **members: object) -> Bundle:
    return parse_bundle(json.dumps({"keys": list(keys), **members}), DOMAIN)


def test_rendered_bundles_are_read_back(authority: Authority) -> None:
    bundle = replace(authority.bundle(), sequence=2**63, refresh_hint_s=77)
    assert parse_bundle(render_bundle(bundle), DOMAIN) == bundle
    document = json.loads(render_bundle(bundle))
    assert [sorted(element) for element in document["keys"]] == [["crv", "kty", "use", "x", "x5c", "y"]]
    assert [len(element["x5c"]) for element in document["keys"]] == [1]


def test_pem_bundles_parse_as_in_py_spiffe(authority: Authority) -> None:
    bundle = authority.bundle()
    oracle = X509Bundle.parse(TrustDomain(DOMAIN), bundle.pem())
    assert {load_pem_chain(bundle.pem())[0]} == oracle.x509_authorities
    assert bundle_from_pem(bundle.pem(), DOMAIN, bundle.sequence, bundle.refresh_hint_s) == bundle


def test_an_empty_key_list_revokes_trust_and_a_missing_one_is_rejected() -> None:
    assert parse().trusts_nobody
    for text in ("{}", '{"keys": null}', '{"keys": {}}', "[]", "null", "", "{"):
        with pytest.raises(WireError):
            parse_bundle(text, DOMAIN)
    # The oracle takes a missing list for an empty one: the reason why gtm has its own codec.
    assert not JwtBundle.parse(TrustDomain(DOMAIN), b'{"keys": []}').jwt_authorities


@pytest.mark.parametrize(
    "change",
    [
        {"kty": "XX"},
        {"kty": None},
        {"use": "jwt-svid", "kid": "1"},
        {"use": "wit-svid"},
        {"use": "X509-SVID"},
        {"use": None},
        {"x5c": []},
        {"x5c": None},
    ],
    ids=str,
)
def test_an_unknown_key_is_skipped_without_affecting_the_others(
    anchors: tuple[str, str], change: dict[str, object]
) -> None:
    first, second = anchors
    bundle = parse(key(first, **change), key(second))
    assert bundle.x509_authorities == (base64.b64decode(second),)
    assert parse(key(first, **change)).trusts_nobody


def test_only_the_first_certificate_of_a_key_is_used(anchors: tuple[str, str]) -> None:
    first, second = anchors
    assert parse(key(first, second)).x509_authorities == (base64.b64decode(first),)
    assert parse(key(first), key(first)).x509_authorities == (base64.b64decode(first),)


def test_the_sequence_is_kept_the_refresh_interval_is_clamped_and_unknown_members_are_ignored(
    anchors: tuple[str, str],
) -> None:
    bundle = parse(key(anchors[0]), spiffe_sequence=2**64, spiffe_refresh_hint=5, other={"x": 1})
    assert (bundle.sequence, bundle.refresh_hint_s, bundle.refresh_s) == (2**64, 5, 60)
    bundle = parse(key(anchors[0]))
    assert (bundle.sequence, bundle.refresh_hint_s, bundle.refresh_s) == (None, 300, 300)
    assert parse(spiffe_refresh_hint=10**9).refresh_s == 3600


@pytest.mark.parametrize(
    "break_it",
    [
        lambda first, leaf: json.dumps({"keys": [key("!!!")]}),
        lambda first, leaf: json.dumps({"keys": [key("MIIB")]}),
        lambda first, leaf: json.dumps({"keys": [key(leaf)]}),
        lambda first, leaf: json.dumps({"keys": [key(first), key(leaf)]}),
        lambda first, leaf: json.dumps({"keys": [{**key(first), "x5c": first}]}),
        lambda first, leaf: json.dumps({"keys": [{**key(first), "x5c": [1]}]}),
        lambda first, leaf: json.dumps({"keys": ["x"]}),
        lambda first, leaf: json.dumps({"keys": [], "spiffe_sequence": "1"}),
        lambda first, leaf: json.dumps({"keys": [], "spiffe_sequence": True}),
        lambda first, leaf: json.dumps({"keys": [], "spiffe_sequence": -1}),
        lambda first, leaf: json.dumps({"keys": [], "spiffe_refresh_hint": 1.5}),
        lambda first, leaf: '{"keys": [], "keys": []}',
        lambda first, leaf: '{"keys": [], "x": NaN}',
        lambda first, leaf: json.dumps({"keys": [{}] * (MAX_KEYS + 1)}),
        lambda first, leaf: '{"keys": [], "x": ' + "[" * 20 + "]" * 20 + "}",
        lambda first, leaf: '{"keys": [], "x": ' + "[" * 200_000 + "]" * 200_000 + "}",
        lambda first, leaf: '{"keys": []}' + " " * MAX_DOCUMENT_BYTES,
        lambda first, leaf: b'\xff{"keys": []}',
    ],
)
def test_a_malformed_bundle_is_rejected_entirely(
    authority: Authority, anchors: tuple[str, str], break_it: Callable[[str, str], str | bytes]
) -> None:
    issued = authority.issue(SpiffeId(DOMAIN, "/x"))
    leaf = base64.b64encode(replace_pem(issued.chain_pem)).decode()
    with pytest.raises(WireError):
        parse_bundle(break_it(anchors[0], leaf), DOMAIN)


def replace_pem(chain_pem: bytes) -> bytes:
    return base64.b64decode(b"".join(chain_pem.split(b"-----END")[0].splitlines()[1:]))


def test_a_newer_sequence_replaces_the_bundle_and_an_older_one_is_ignored(authority: Authority) -> None:
    stored = replace(authority.bundle(), sequence=5)
    emptied = replace(stored, x509_authorities=())
    assert classify_bundle_update(None, emptied) is BundleUpdate.REPLACE
    assert classify_bundle_update(stored, stored) is BundleUpdate.UNCHANGED
    assert classify_bundle_update(stored, replace(emptied, sequence=6)) is BundleUpdate.REPLACE
    assert classify_bundle_update(stored, replace(emptied, sequence=4)) is BundleUpdate.IGNORE_OLDER
    assert classify_bundle_update(stored, emptied) is BundleUpdate.REPLACE_AND_ALARM
    assert classify_bundle_update(stored, replace(emptied, sequence=None)) is BundleUpdate.REPLACE
    with pytest.raises(WireError, match=r"b\.test"):
        classify_bundle_update(stored, Bundle("b.test", ()))


def test_bundle_maps_are_read_whole_or_not_at_all(authority: Authority, tmp_path: Path) -> None:
    other = Authority.create(tmp_path / "b", "b.test")
    bundles = {a.trust_domain: a.bundle() for a in (authority, other)}
    text = render_bundle_map(bundles)
    assert "refresh_hint" not in text
    assert parse_bundle_map(text) == bundles
    assert parse_bundle_map('{"trust_domains": {}}') == {}
    hinted = '{"trust_domains": {"a.test": {"keys": [], "spiffe_refresh_hint": 7}}}'
    assert parse_bundle_map(hinted)["a.test"].refresh_hint_s == 300
    for bad in (
        "{}",
        '{"trust_domains": []}',
        '{"trust_domains": {"a.test": []}}',
        '{"trust_domains": {"A.test": {"keys": []}}}',
        '{"trust_domains": {"a.test": {"keys": []}, "b.test": {}}}',
        '{"trust_domains": {"a.test": {"keys": []}, "a.test": {"keys": []}}}',
    ):
        with pytest.raises(WireError):
            parse_bundle_map(bad)
