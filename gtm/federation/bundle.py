# SPDX-License-Identifier: Apache-2.0
"""Parses SPIFFE trust bundles, and decides whether a fetched bundle replaces a stored one.

Does no IO and never merges the bundles of two trust domains. Only X.509 authorities are kept; JWT authorities
and keys with an unknown `use` are skipped.
"""

import base64
import binascii
import json
from collections.abc import Mapping
from enum import StrEnum

from cryptography.hazmat.primitives.serialization import Encoding

from gtm.identity.spiffe_id import check_trust_domain
from gtm.identity.svid import check_authority, load_certificate
from gtm.identity.trust_bundle import DEFAULT_REFRESH_HINT_S, USE_X509, Bundle
from gtm.model.errors import WireError

MAX_DOCUMENT_BYTES = 1 << 20
MAX_KEYS = 256
MAX_DEPTH = 16
KNOWN_KEY_TYPES = ("EC", "RSA")


class BundleUpdate(StrEnum):
    UNCHANGED = "unchanged"
    REPLACE = "replace"
    REPLACE_AND_ALARM = "replace-and-alarm"
    IGNORE_OLDER = "ignore-older"


def classify_bundle_update(stored: Bundle | None, fetched: Bundle) -> BundleUpdate:
    """Decide whether `fetched` replaces `stored` (Trust Domain and Bundle section 4.1.1).

    A lower sequence number is ignored. Different content under the same number violates the standard: it is
    accepted with an alert. Without sequence numbers the latest fetch wins. Raises WireError if the trust
    domains differ.
    """
    if stored is None:
        return BundleUpdate.REPLACE
    if stored.trust_domain != fetched.trust_domain:
        raise WireError(
            f"a bundle for {fetched.trust_domain} can't replace the bundle for {stored.trust_domain}"
        )
    if stored == fetched:
        return BundleUpdate.UNCHANGED
    if stored.sequence is None or fetched.sequence is None or fetched.sequence > stored.sequence:
        return BundleUpdate.REPLACE
    return BundleUpdate.IGNORE_OLDER if fetched.sequence < stored.sequence else BundleUpdate.REPLACE_AND_ALARM


def parse_bundle(text: str | bytes, trust_domain: str) -> Bundle:
    """Parse a SPIFFE bundle for `trust_domain`, which the JSON itself does not name. Raises WireError.

    `keys` is required, and an empty list revokes all keys. Entries with an unknown or missing `kty` or `use`,
    or without certificates, are skipped. Only the first certificate of an entry is used (X509-SVID section
    6). An unparsable or non-signing certificate invalidates the whole bundle.
    """
    return _parse_bundle_object(_load_object(text), check_trust_domain(trust_domain))


def parse_bundle_map(text: str | bytes) -> dict[str, Bundle]:
    """Parse a bundle map, `{"trust_domains": {name: bundle}}`. Raises WireError if any part is invalid.

    Duplicate trust domains are rejected and refresh hints are ignored (Trust Domain and Bundle section 5).
    """
    members = _load_object(text).get("trust_domains")
    if not isinstance(members, dict):
        raise WireError("bundle map: trust_domains must be an object")
    bundles = {}
    for name, member in members.items():
        if not isinstance(member, dict):
            raise WireError(f"bundle map: trust_domains.{name} must be an object")
        bundles[name] = _parse_bundle_object(
            {**member, "spiffe_refresh_hint": None}, check_trust_domain(name)
        )
    return bundles


def _load_object(text: str | bytes) -> dict[str, object]:
    if len(text) > MAX_DOCUMENT_BYTES:
        raise WireError(f"bundle: larger than {MAX_DOCUMENT_BYTES} bytes")
    try:
        document = json.loads(
            text, object_pairs_hook=_reject_duplicate_members, parse_constant=_reject_json_constant
        )
    except RecursionError as error:
        raise WireError("bundle: nested too deeply") from error
    except ValueError as error:
        raise WireError(f"bundle: not JSON: {error}") from error
    if not isinstance(document, dict):
        raise WireError("bundle: must be a JSON object")
    _check_depth(document)
    return document


def _reject_duplicate_members(pairs: list[tuple[str, object]]) -> dict[str, object]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise WireError("bundle: duplicate member name in a JSON object")
    return members


def _reject_json_constant(name: str) -> object:
    raise WireError(f"bundle: {name} isn't JSON")


def _check_depth(json_value: object) -> None:
    level: list[object] = [json_value]
    for _ in range(MAX_DEPTH):
        children: list[object] = []
        for node in level:
            if isinstance(node, dict):
                children.extend(node.values())
            elif isinstance(node, list):
                children.extend(node)
        level = children
        if not level:
            return
    raise WireError(f"bundle: nested deeper than {MAX_DEPTH} levels")


def _parse_bundle_object(bundle_object: Mapping[str, object], trust_domain: str) -> Bundle:
    if "keys" not in bundle_object:
        raise WireError("bundle: keys is missing (an empty list would revoke all)")
    keys = bundle_object["keys"]
    if not isinstance(keys, list):
        raise WireError("bundle: keys must be a list")
    if len(keys) > MAX_KEYS:
        raise WireError(f"bundle: more than {MAX_KEYS} keys")
    authorities = [_parse_authority(index, element) for index, element in enumerate(keys)]
    sequence = _integer_member(bundle_object, "spiffe_sequence")
    if sequence is not None and sequence < 0:
        raise WireError("bundle: spiffe_sequence must not be negative")
    hint = _integer_member(bundle_object, "spiffe_refresh_hint")
    unique = tuple(dict.fromkeys(der for der in authorities if der is not None))
    return Bundle(trust_domain, unique, sequence, DEFAULT_REFRESH_HINT_S if hint is None else hint)


def _integer_member(bundle_object: Mapping[str, object], member_name: str) -> int | None:
    value = bundle_object.get(member_name)
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, int):
        raise WireError(f"bundle: {member_name} must be an integer")
    return value


def _parse_authority(key_index: int, jwk: object) -> bytes | None:
    if not isinstance(jwk, dict):
        raise WireError(f"bundle: keys[{key_index}] must be an object")
    if jwk.get("kty") not in KNOWN_KEY_TYPES or jwk.get("use") != USE_X509:
        return None
    chain = jwk.get("x5c")
    if chain is None or chain == []:
        return None
    if not isinstance(chain, list) or not isinstance(chain[0], str):
        raise WireError(f"bundle: keys[{key_index}].x5c must be a list of base64 strings")
    try:
        certificate = load_certificate(base64.b64decode(chain[0], validate=True))
        check_authority(certificate)
    except (binascii.Error, ValueError, WireError) as error:
        raise WireError(f"bundle: keys[{key_index}].x5c[0]: {error}") from error
    return certificate.public_bytes(Encoding.DER)
