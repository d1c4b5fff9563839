# SPDX-License-Identifier: Apache-2.0
"""Creates and verifies DNS cookies (RFC 7873) in the format of RFC 9018: version 1, timestamp, SipHash-2-4.

The caller supplies the secrets and the time. The first secret creates cookies and all are accepted, so a new
secret can reach every server behind an address before it is used (RFC 9018 section 5).
"""

import struct
from dataclasses import dataclass, field

import msgspec
from siphash24 import siphash24

from gtm.model.errors import ConfigError

CLIENT_SIZE = 8
SECRET_SIZE = 16
_SERVER_SIZE = 16
_MAX_AGE_S, _MAX_CLOCK_SKEW_S, _RENEW_S = 3600, 300, 1800
_VERSION = 1
_HEADER = struct.Struct("!B3xI")


@dataclass(frozen=True, slots=True)
class CookieSecrets:
    """The 16-byte cookie secrets. The first creates cookies, and all are accepted. Hidden from repr."""

    secrets: tuple[bytes, ...] = field(repr=False)


class CookieCheck(msgspec.Struct, frozen=True, gc=False):
    """`server_cookie` is the cookie for the response.

    `is_valid` means that the query's cookie proves its address.
    """

    server_cookie: bytes
    is_valid: bool


def parse_secrets(text: str, source_name: str) -> tuple[bytes, ...]:
    """Parse a secrets file: 32 hexadecimal digits per line, with `#` comments.

    Raises ConfigError with the line number, but never the line's content.
    """
    secrets = []
    for number, line in enumerate(text.splitlines(), 1):
        word = line.partition("#")[0].strip()
        if not word:
            continue
        try:
            secret = bytes.fromhex(word)
        except ValueError:
            secret = b""
        if len(secret) != SECRET_SIZE:
            raise ConfigError(
                [f"{source_name}: line {number}: a cookie secret must be 32 hexadecimal digits"]
            )
        secrets.append(secret)
    if not secrets:
        raise ConfigError([f"{source_name}: has no cookie secret; write 32 hexadecimal digits into it"])
    return tuple(secrets)


def is_valid_cookie_length(option_data: bytes) -> bool:
    """Return whether a query's COOKIE option has a valid length (RFC 7873 section 5.2.2)."""
    return len(option_data) == CLIENT_SIZE or 16 <= len(option_data) <= 40


def check_cookie(
    option_data: bytes, packed_client_ip: bytes, now: float, secrets: CookieSecrets
) -> CookieCheck:
    """Verify a COOKIE option of valid length from `packed_client_ip` at wall-clock time `now`.

    A valid cookie is echoed unless it is over 30 minutes old, is dated in the future or uses an older secret.
    In all other cases the response gets a new cookie (RFC 9018 section 4.3).
    """
    if len(option_data) == CLIENT_SIZE:
        return CookieCheck(make_cookie(option_data, packed_client_ip, now, secrets), False)
    client_cookie, server_cookie = option_data[:CLIENT_SIZE], option_data[CLIENT_SIZE:]
    is_valid = needs_renewal = False
    if len(server_cookie) == _SERVER_SIZE and server_cookie[0] == _VERSION:
        age = _cookie_age_s(int(now), int.from_bytes(server_cookie[4:8], "big"))
        if -_MAX_CLOCK_SKEW_S <= age <= _MAX_AGE_S:
            for index, secret in enumerate(secrets.secrets):
                if _hash(secret, client_cookie + server_cookie[:8] + packed_client_ip) == server_cookie[8:]:
                    is_valid = True
                    needs_renewal = bool(index) or age > _RENEW_S or age < 0
                    break
    if is_valid and not needs_renewal:
        return CookieCheck(server_cookie, True)
    return CookieCheck(make_cookie(client_cookie, packed_client_ip, now, secrets), is_valid)


def make_cookie(client_cookie: bytes, packed_client_ip: bytes, now: float, secrets: CookieSecrets) -> bytes:
    """Create a server cookie for this client cookie and address (RFC 9018 section 4)."""
    header = _HEADER.pack(_VERSION, int(now) & 0xFFFFFFFF)
    return header + _hash(secrets.secrets[0], client_cookie + header + packed_client_ip)


def _cookie_age_s(now: int, timestamp: int) -> int:
    """Return `now` - `timestamp` in serial number arithmetic (RFC 1982). It is negative for a future time."""
    return ((now - timestamp + 0x80000000) & 0xFFFFFFFF) - 0x80000000


def _hash(secret: bytes, data: bytes) -> bytes:
    digest: bytes = siphash24(data, key=secret).digest()
    return digest
