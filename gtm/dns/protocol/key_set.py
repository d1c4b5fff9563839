# SPDX-License-Identifier: Apache-2.0
"""A zone's active DNSSEC keys and their roles, as stored in the answer table.

These are public keys only. gtm.dns.dnssec.key_timing selects them by their timing metadata.
"""

import msgspec

VALIDITY_S = 14 * 86400


class SigningKey(msgspec.Struct, frozen=True, array_like=True):
    """An active key. `dnskey` is its RDATA."""

    tag: int
    dnskey: bytes
    entry: bool
    """Whether the key signs DNSKEY, CDS and CDNSKEY (the KSK role)."""
    data: bool
    """Whether the key signs all other RRsets (the ZSK role)."""

    @property
    def algorithm(self) -> int:
        """The IANA DNSSEC algorithm number."""
        return self.dnskey[3]


class Signing(msgspec.Struct, frozen=True, array_like=True):
    """A zone's signing keys. `validity_s` is the validity period of a new signature."""

    keys: tuple[SigningKey, ...]
    validity_s: int = VALIDITY_S
