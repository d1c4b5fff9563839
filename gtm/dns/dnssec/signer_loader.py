# SPDX-License-Identifier: Apache-2.0
"""Keeps a worker's signer up to date with the key directory and the clock.

Only workers with a key directory import this module, because it imports cryptography. Loaded keys stay in
memory, so signing continues if the directory disappears.
"""

from pathlib import Path
from time import perf_counter

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.dnssec.algorithms import signing_functions
from gtm.dns.dnssec.key_dir import KeyDirectory
from gtm.dns.dnssec.signer import SignBytes, Signer, SigningBudget
from gtm.dns.protocol.name import name_to_text


class SignerLoader:
    """Provides a worker's signer. `error` lists missing keys, and `signing_s` is the time spent signing."""

    def __init__(self, key_dir: Path, denials_per_s: float) -> None:
        self._directory = KeyDirectory(key_dir)
        self._budgets = (SigningBudget(denials_per_s), SigningBudget(denials_per_s))
        self._loaded_pairs: object = None
        self.signing_s = 0.0
        self._signer: Signer | None = None
        self.error = ""

    def signer(self, table: AnswerTable, now: float) -> Signer | None:
        """Return the current signer, reusing it if nothing changed. None until a zone is signed."""
        if not table.has_signed_zone:
            return self._signer
        pairs = self._directory.read().key_pairs
        keys = None
        if pairs != self._loaded_pairs:
            keys = {dnskey: self._timed(sign) for dnskey, sign in signing_functions(pairs).items()}
        self._loaded_pairs = pairs
        if self._signer is None:
            self._signer = Signer(keys or {}, now, None, self._budgets)
        else:
            self._signer = self._signer.renewed(now, keys)
        self._signer.created_by_dnskey = {pair.key.dnskey: pair.key.times.created for pair in pairs}
        self.error = _missing_keys_error(table, self._signer)
        return self._signer

    def _timed(self, sign: SignBytes) -> SignBytes:
        def timed(data: bytes) -> bytes:
            started_at = perf_counter()
            signature = sign(data)
            self.signing_s += perf_counter() - started_at
            return signature

        return timed


def _missing_keys_error(table: AnswerTable, signer: Signer) -> str:
    """Return an error message that lists the table's missing private keys, or ""."""
    missing: list[str] = []
    for zone in table.zones.values():
        if zone.signing is None:
            continue
        tags = [key.tag for key in zone.signing.keys if key.dnskey not in signer.keys]
        missing += [f"{name_to_text(zone.origin)} {tag}" for tag in tags]
    return f"this node has no private key for {', '.join(missing)}" if missing else ""
