# SPDX-License-Identifier: Apache-2.0
"""The rules of the SPIFFE standards that federation relies on, with one test for each rule.

tests/integration covers the rules that need a server or a gateway.
"""

import base64
import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from pydantic import ValidationError

from gtm.federation.bundle import BundleUpdate, classify_bundle_update, parse_bundle, parse_bundle_map
from gtm.federation.record import parse_stored_bundle, render_stored_bundle
from gtm.federation.refresh_schedule import (
    apply_fetched_bundle,
    interval_s,
    manual_bundle_record,
    must_seed,
    seed_digest,
    wait_s,
)
from gtm.federation.status import TrustBundleState, trust_bundle_status
from gtm.identity.ca.authority import Authority
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import check_authority, check_leaf, load_pem_chain
from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.document import Federation
from gtm.model.errors import WireError
from tests.support.pki import Leaf, forge

THEIRS = "partner.example.org"


def now() -> datetime:
    """Return a time after the start of any certificate that a test has just issued."""
    return datetime.now(UTC)


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A partner's CA directory."""
    found = tmp_path_factory.mktemp("theirs") / "ca"
    Authority.create(found, THEIRS)
    return found


@pytest.fixture(scope="module")
def theirs(folder: Path) -> Bundle:
    """The partner's bundle."""
    return Authority.open(folder).bundle()


def verdict(check: Callable[[], object]) -> bool:
    """Return whether the call accepts its input."""
    try:
        check()
    except WireError, ValidationError:
        return False
    return True


@pytest.mark.parametrize(
    ("domain", "good"),
    [
        ("a.example", True),
        ("10.0.0.1", True),
        ("a_b-c.d", True),
        ("a" * 255, True),
        ("a" * 256, False),
        ("", False),
        ("u@a", False),
        ("a:1", False),
        ("a%20", False),
        ("[::1]", False),
    ],
)
def test_only_valid_trust_domain_names_are_accepted(domain: str, *, good: bool) -> None:
    """SPIFFE-ID 2.1."""
    assert verdict(lambda: SpiffeId.parse(f"spiffe://{domain}/x")) is good


@pytest.mark.parametrize(
    ("path", "good"),
    [
        ("/a/b", True),
        ("/.path/...", True),
        ("/a/", False),
        ("//a", False),
        ("/./a", False),
        ("/../a", False),
        ("/a%2fb", False),
        ("/a?q", False),
        ("/a#f", False),
        ("/ä", False),
    ],
)
def test_only_valid_spiffe_id_paths_are_accepted(path: str, *, good: bool) -> None:
    """SPIFFE-ID 2.2."""
    assert verdict(lambda: SpiffeId.parse(f"spiffe://a{path}")) is good


def test_a_spiffe_id_over_2048_bytes_or_with_an_upper_case_scheme_or_domain_is_rejected() -> None:
    """SPIFFE-ID 2.1 and 2.3."""
    longest = f"spiffe://a/{'x' * (2048 - 11)}"
    assert len(str(SpiffeId.parse(longest))) == 2048
    assert not verdict(lambda: SpiffeId.parse(longest + "x"))
    assert not verdict(lambda: SpiffeId.parse("spiffe://A/x"))
    assert not verdict(lambda: SpiffeId.parse("SPIFFE://a/x"))


@pytest.mark.parametrize(
    ("leaf", "good"),
    [
        (Leaf(uris=(f"spiffe://{THEIRS}/x",)), True),
        (Leaf(uris=(f"spiffe://{THEIRS}/x", f"spiffe://{THEIRS}/y")), False),
        (Leaf(uris=()), False),
        (Leaf(uris=(f"spiffe://{THEIRS}",)), False),
        (Leaf(uris=(f"spiffe://{THEIRS}/x",), ca=True), False),
        (Leaf(uris=(f"spiffe://{THEIRS}/x",), digital_signature=False), False),
        (Leaf(uris=(f"spiffe://{THEIRS}/x",), key_cert_sign=True), False),
        (Leaf(uris=(f"spiffe://{THEIRS}/x",), names_critical=False), False),
    ],
)
def test_only_leaves_that_are_valid_svids_are_accepted(folder: Path, leaf: Leaf, *, good: bool) -> None:
    """SPIFFE X509-SVID 2, 4.1, 4.3, 5.2."""
    chain = load_pem_chain(forge(folder, leaf)[0])
    assert verdict(lambda: check_leaf(chain[0], now())) is good


def test_a_signing_certificate_is_not_accepted_as_a_leaf(folder: Path) -> None:
    """SPIFFE X509-SVID 3.1 and 4.1."""
    authority = load_pem_chain((folder / "intermediate.pem").read_bytes())[0]
    check_authority(authority)
    assert not verdict(lambda: check_leaf(authority, now()))
    named = load_pem_chain(
        forge(folder, Leaf(uris=(f"spiffe://{THEIRS}/x",), ca=True, key_cert_sign=True))[0]
    )
    assert not verdict(lambda: check_authority(named[0])), "an authority's ID has no path"


def key(theirs: Bundle, **members: object) -> dict[str, object]:
    """Return the CA certificate as an element of a bundle's `keys`."""
    x5c = [base64.b64encode(theirs.x509_authorities[0]).decode()]
    return {"kty": "EC", "use": "x509-svid", "x5c": x5c, **members}


def read(*elements: object, **members: object) -> Bundle:
    """Parse a JSON document as the bundle of THEIRS."""
    return parse_bundle(json.dumps({"keys": list(elements), **members}), THEIRS)


def test_a_bundle_without_keys_is_rejected_and_an_empty_list_revokes_trust() -> None:
    """SPIFFE Trust Domain and Bundle 4.1."""
    assert read().trusts_nobody
    assert not verdict(lambda: parse_bundle("{}", THEIRS))


def test_unusable_elements_are_skipped(theirs: Bundle) -> None:
    """SPIFFE Trust Domain and Bundle 4.2, X509-SVID 6.

    `use` is case-sensitive, and only the first certificate in `x5c` counts.
    """
    skipped = [
        key(theirs, use="X509-SVID"),
        key(theirs, kty="OKP"),
        key(theirs, use="wit-svid"),
        key(theirs, x5c=[]),
    ]
    assert read(*skipped).trusts_nobody
    assert read(*skipped, key(theirs)).x509_authorities == theirs.x509_authorities
    first = key(theirs)["x5c"]
    assert isinstance(first, list)
    assert read(key(theirs, x5c=[*first, "not looked at"])).x509_authorities == theirs.x509_authorities
    published = json.loads(render_bundle(theirs))["keys"]
    assert [("kid" in element, len(element["x5c"])) for element in published] == [(False, 1)]


def test_a_bundle_with_an_older_sequence_never_replaces_the_stored_one(theirs: Bundle) -> None:
    """SPIFFE Trust Domain and Bundle 4.1.1. An older bundle does not refresh the stored one either."""
    assert read(key(theirs), spiffe_sequence=2**63).sequence == 2**63
    newer, older = (Bundle(THEIRS, theirs.x509_authorities, number) for number in (5, 4))
    stored = apply_fetched_bundle(None, newer, "https://x/", 10.0).bundle_to_store
    outcome = apply_fetched_bundle(stored, older, "https://x/", 99.0)
    assert outcome.bundle_to_store is stored
    assert "older than 5" in outcome.alert
    revoked = apply_fetched_bundle(stored, Bundle(THEIRS, (), 5), "https://x/", 99.0)
    assert (revoked.bundle_to_store.bundle.trusts_nobody, "still has sequence" in revoked.alert) == (
        True,
        True,
    )
    assert (
        classify_bundle_update(Bundle(THEIRS, ()), Bundle(THEIRS, theirs.x509_authorities))
        is BundleUpdate.REPLACE
    )


@pytest.mark.parametrize(("hint", "wait"), [(None, 300), (1, 60), (600, 600), (10**9, 3600)])
def test_refresh_hints_are_kept_in_bounds(theirs: Bundle, hint: int | None, wait: int) -> None:
    """SPIFFE Trust Domain and Bundle 4.1.2."""
    members = {} if hint is None else {"spiffe_refresh_hint": hint}
    assert interval_s(read(key(theirs), **members), now()) == wait


def test_unknown_members_are_ignored_and_duplicate_trust_domains_are_rejected(theirs: Bundle) -> None:
    """SPIFFE Trust Domain and Bundle 4.1 and 5."""
    assert read(key(theirs), later={"a": 1}) == read(key(theirs))
    member = json.dumps({"keys": [key(theirs)], "spiffe_refresh_hint": 77})
    whole = parse_bundle_map(f'{{"trust_domains": {{"{THEIRS}": {member}}}}}')
    assert whole[THEIRS].refresh_hint_s == 300
    doubled = f'{{"trust_domains": {{"{THEIRS}": {member}, "{THEIRS}": {member}}}}}'
    assert not verdict(lambda: parse_bundle_map(doubled))


GOOD = {"url": "https://x.example/b", "profile": "https_web"}


@pytest.mark.parametrize(
    ("endpoint", "domain", "good"),
    [
        (GOOD, THEIRS, True),
        (GOOD, None, False),
        ({"url": GOOD["url"]}, THEIRS, False),
        ({**GOOD, "url": "http://x.example/b"}, THEIRS, False),
        ({**GOOD, "url": "https://u:p@x.example/b"}, THEIRS, False),
        ({**GOOD, "profile": "https_spiffe"}, THEIRS, False),
        ({**GOOD, "spiffeId": f"spiffe://{THEIRS}/x"}, THEIRS, False),
    ],
)
def test_a_federation_needs_an_explicit_url_profile_and_trust_domain(
    endpoint: dict[str, str], domain: str | None, *, good: bool
) -> None:
    """SPIFFE Federation 4.1 and 5."""
    spec = {"bundleEndpoint": endpoint, **({"trustDomain": domain} if domain else {})}
    assert verdict(lambda: Federation.model_validate({"metadata": {"name": "x"}, "spec": spec})) is good


def test_the_bootstrap_bundle_replaces_a_fetched_one_only_after_it_is_edited(theirs: Bundle) -> None:
    """SPIFFE Federation 5.2.2.2: the latest bundle authenticates each fetch, also after a restart."""
    first = render_bundle(theirs)
    assert must_seed(None, first)
    by_hand = manual_bundle_record(theirs, first, 1.0)
    fetched = apply_fetched_bundle(
        by_hand, Bundle(THEIRS, theirs.x509_authorities, 9), "https://x/", 2.0
    ).bundle_to_store
    kept = parse_stored_bundle(render_stored_bundle(fetched), THEIRS)
    assert kept == fetched
    assert not must_seed(kept, first)
    assert must_seed(kept, first + " "), "what a person changes counts"
    assert by_hand.spec_bundle_digest == seed_digest(first)


def test_failed_fetches_back_off_exponentially_up_to_the_refresh_interval() -> None:
    """SPIFFE Federation 4.2: no hot loop, and the next interval at the latest."""
    waits = [wait_s(300.0, failures, 0.5) for failures in (1, 2, 3, 6, 1000, 0)]
    assert waits == [15, 30, 60, 300, 300, 300]
    assert (wait_s(300.0, 0, 0.0), round(wait_s(300.0, 0, 0.9999))) == (270, 330)


def test_a_bundle_or_ca_of_another_trust_domain_is_rejected(theirs: Bundle, tmp_path: Path) -> None:
    """SPIFFE Trust Domain and Bundle 3.3: both the bundle's name and each CA's ID are checked."""
    other = Authority.create(tmp_path / "other", "other.example.org").bundle()
    stored = apply_fetched_bundle(None, theirs, "https://x/", 0.0).bundle_to_store
    assert not verdict(lambda: apply_fetched_bundle(stored, other, "https://x/", 0.0))
    mixed = Bundle(THEIRS, (*theirs.x509_authorities, *other.x509_authorities), 9)
    assert not verdict(lambda: apply_fetched_bundle(stored, mixed, "https://x/", 0.0))


def test_an_expiring_ca_raises_an_alert_before_it_expires(theirs: Bundle) -> None:
    """SPIFFE Trust Domain and Bundle 4.2. Without an alert, the expiry would silently break calls."""
    end = trust_bundle_status(THEIRS, theirs, now()).last_end
    assert end is not None
    states = [trust_bundle_status(THEIRS, theirs, end - timedelta(days=days)) for days in (31, 29, 0)]
    assert [each.state for each in states] == [
        TrustBundleState.GOOD,
        TrustBundleState.EXPIRING,
        TrustBundleState.EXPIRED,
    ]
    assert [bool(each.alert) for each in states] == [False, True, True]
    assert trust_bundle_status(THEIRS, Bundle(THEIRS, ()), now()).state is TrustBundleState.REVOKED
