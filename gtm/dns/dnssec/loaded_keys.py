# SPDX-License-Identifier: Apache-2.0
"""The result of reading a key directory. A node without keys uses it too, so it imports no cryptography."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from gtm.dns.dnssec.key_timing import ZoneKey

if TYPE_CHECKING:
    from gtm.dns.dnssec.keyfile import ZoneKeyPair


@dataclass(frozen=True, slots=True)
class LoadedKeys:
    """The loaded keys, the read errors, and the loaded keys whose files have disappeared."""

    key_pairs: tuple[ZoneKeyPair, ...] = ()
    errors: tuple[str, ...] = ()
    keys_with_deleted_files: tuple[ZoneKey, ...] = ()
