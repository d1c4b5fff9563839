# SPDX-License-Identifier: Apache-2.0
"""Server cookies: the vectors of RFC 9018 and of SipHash, ages, rollover, legal lengths, secrets."""

from ipaddress import ip_address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.dns.protocol.cookies import (
    CookieSecrets,
    check_cookie,
    is_valid_cookie_length,
    make_cookie,
    parse_secrets,
)
from gtm.model.errors import ConfigError

KNOWN = CookieSecrets((bytes.fromhex("e5e973e5a6b2a43f48e7dc849e37bfcf"),))
CLIENT = bytes.fromhex("2464c4abcf10c957")
HOST = ip_address("198.51.100.100").packed
BEGAN = 1559731985


def test_a_new_cookie_matches_the_vector_rfc9018_a1() -> None:
    assert make_cookie(CLIENT, HOST, BEGAN, KNOWN).hex() == "010000005cf79f111f8130c3eee29480"


def test_a_renewed_cookie_matches_the_vector_rfc9018_a2() -> None:
    sent = CLIENT + bytes.fromhex("010000005cf79f111f8130c3eee29480")
    found = check_cookie(sent, HOST, 1559734385, KNOWN)
    assert found.is_valid
    assert found.server_cookie.hex() == "010000005cf7a871d4a564a1442aca77"


def test_reserved_bytes_are_hashed_as_received_rfc9018_a3() -> None:
    sent = bytes.fromhex("fc93fc62807ddb8601abcdef5cf78f71a314227b6679ebf5")
    found = check_cookie(sent, ip_address("203.0.113.203").packed, 0x5CF78F71 + 10, KNOWN)
    assert found.is_valid
    assert found.server_cookie == sent[8:]


def test_an_ipv6_cookie_from_an_older_secret_is_accepted_and_renewed_rfc9018_a4() -> None:
    new, old = (
        bytes.fromhex("445536bcd2513298075a5d379663c962"),
        bytes.fromhex("dd3bdf9344b678b185a6f5cb60fca715"),
    )
    host = ip_address("2001:db8:220:1:59de:d0f4:8769:82b8").packed
    sent = bytes.fromhex("22681ab97d52c298010000005cf7c57926556bd0934c72f8")
    found = check_cookie(sent, host, 1559741961, CookieSecrets((new, old)))
    assert found.is_valid
    assert found.server_cookie.hex() == "010000005cf7c609a6bb79d16625507a"
    assert not check_cookie(sent, host, 1559741961, CookieSecrets((new,))).is_valid


@pytest.mark.parametrize(
    ("age", "valid", "echoed"),
    [(0, True, True), (1800, True, True), (1801, True, False), (3600, True, False), (3601, False, False),
     (-1, True, False), (-300, True, False), (-301, False, False)],
)  # fmt: skip
@pytest.mark.parametrize("began", [BEGAN, 0x100000000 - 100, 100])
def test_a_cookie_is_renewed_after_30_minutes_and_expires_after_an_hour_rfc9018_4_3(
    age: int, valid: bool, echoed: bool, began: int
) -> None:
    """A cookie may be up to five minutes in the future. The limits also apply when 32-bit time wraps."""
    made = make_cookie(CLIENT, HOST, began, KNOWN)
    found = check_cookie(CLIENT + made, HOST, (began + age) % 0x100000000, KNOWN)
    assert found.is_valid is valid
    assert (found.server_cookie == made) is echoed


@given(st.binary(max_size=48), st.sampled_from([4, 16]), st.integers(0, 2**33))
def test_a_random_cookie_is_invalid_and_gets_a_valid_replacement(data: bytes, size: int, now: int) -> None:
    if is_valid_cookie_length(data):
        found = check_cookie(data, bytes(size), now, KNOWN)
        assert not found.is_valid
        assert check_cookie(data[:8] + found.server_cookie, bytes(size), now, KNOWN).is_valid


def test_a_cookie_has_8_or_16_to_40_bytes_rfc7873_5_2_2() -> None:
    legal = {length for length in range(60) if is_valid_cookie_length(bytes(length))}
    assert legal == {8, *range(16, 41)}


def test_another_address_or_client_cookie_is_not_valid() -> None:
    made = make_cookie(CLIENT, HOST, BEGAN, KNOWN)
    assert not check_cookie(CLIENT + made, ip_address("198.51.100.101").packed, BEGAN, KNOWN).is_valid
    assert not check_cookie(bytes(8) + made, HOST, BEGAN, KNOWN).is_valid


def test_a_secret_file_may_have_comments_and_repr_hides_the_secrets() -> None:
    text = "# the next one\n" + "0a" * 16 + "   # used\n\n" + "FF" * 16 + "\n"
    assert parse_secrets(text, "f") == (b"\x0a" * 16, b"\xff" * 16)
    assert "0a" not in repr(CookieSecrets(parse_secrets(text, "f")))


@pytest.mark.parametrize(
    ("text", "message"), [("", "no cookie secret"), ("ab" * 15, "line 1"), ("x" * 32, "line 1")]
)
def test_invalid_secrets_are_rejected_without_showing_them(text: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message) as caught:
        parse_secrets(text, "cookie.key")
    assert not text or text not in str(caught.value)
