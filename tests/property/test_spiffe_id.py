# SPDX-License-Identifier: Apache-2.0
"""SPIFFE IDs round-trip, and their grammar agrees with py-spiffe."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from spiffe import SpiffeId as Oracle
from spiffe.errors import PySpiffeError

from gtm.identity.spiffe_id import MAX_TRUST_DOMAIN_BYTES, MAX_URI_BYTES, SpiffeId
from gtm.model.errors import WireError

trust_domains = st.text("abcz019._-", min_size=1, max_size=40)
segments = st.text("aZ09._-", min_size=1, max_size=20).filter(lambda text: text not in (".", ".."))
paths = st.lists(segments, max_size=6).map(lambda parts: "".join(f"/{part}" for part in parts))
# Mostly legal texts with a little of what URIs allow and SPIFFE doesn't.
suspects = st.text("aZ0._-/:@%?#[]~ \n\x00é", max_size=30).map(lambda rest: f"spiffe://{rest}")


@given(trust_domains, paths)
def test_an_id_round_trips_and_py_spiffe_parses_it_the_same_way(trust_domain: str, path: str) -> None:
    made = SpiffeId(trust_domain, path)
    assert SpiffeId.parse(str(made)) == made
    oracle = Oracle(str(made))
    assert (oracle.trust_domain.name, oracle.path) == (trust_domain, path)


def _oracle_accepts(text: str) -> bool:
    try:
        Oracle(text)
    except PySpiffeError:
        return False
    return True


@given(st.one_of(suspects, st.text(max_size=30)))
@example("spiffe://a/b\n")
@example("spiffe://a\n")
@example("spiffe://a//b")
@example("spiffe://a/b/")
@example("spiffe:///b")
@example("spiffe://a/./b")
@example("spiffe://a/.../b")
@example("spiffe://127.0.0.1/b")
@example("spiffe://[::1]/b")
@example("spiffe://u@a/b")
@example("spiffe://a/b?c")
@example("spiffe://a/b#c")
@example("spiffe://a/%41")
@example("spiffe://a/é")
def test_parsing_accepts_and_rejects_the_same_ids_as_py_spiffe(text: str) -> None:
    try:
        SpiffeId.parse(text)
    except WireError:
        # The oracle folds case and limits no length; else both agree.
        assert not _oracle_accepts(text) or text != text.lower() or text.endswith("\n")
    else:
        assert _oracle_accepts(text)


@pytest.mark.parametrize("text", ["SPIFFE://a/b", "Spiffe://a/b", "spiffe://A/b", "spiffe://a.B/b", ""])
def test_upper_case_is_rejected_and_not_folded(text: str) -> None:
    with pytest.raises(WireError):
        SpiffeId.parse(text)


def test_an_id_or_trust_domain_over_the_length_limit_is_rejected() -> None:
    longest = "a" * MAX_TRUST_DOMAIN_BYTES
    room = MAX_URI_BYTES - len(f"spiffe://{longest}/")
    assert len(str(SpiffeId.parse(f"spiffe://{longest}/{'b' * room}"))) == MAX_URI_BYTES
    for text in (f"spiffe://{longest}a/b", f"spiffe://{longest}/{'b' * (room + 1)}"):
        with pytest.raises(WireError, match="longer"):
            SpiffeId.parse(text)


@given(trust_domains, st.sampled_from(["manager", "gateway"]), segments)
def test_roles_are_read_from_gtms_own_paths_only(trust_domain: str, kind: str, name: str) -> None:
    assert SpiffeId.of(trust_domain, kind, name).role() == (kind, name)
    for path in ("", f"/{kind}/{name}", f"/gtm/{kind}", f"/gtm/{kind}/{name}/x", f"/gtm/x{kind}/{name}"):
        assert SpiffeId(trust_domain, path).role() is None
