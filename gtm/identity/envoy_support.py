# SPDX-License-Identifier: Apache-2.0
"""Finds valid certificates that Envoy cannot use between gateways. Pure.

Python's TLS accepts more than Envoy does, so no witness would notice them.
"""

from collections.abc import Sequence

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from gtm.identity.svid import chains_to_anchor
from gtm.model.problem import Problem

_LEAF_CURVES = ("secp256r1", "secp384r1")
_CA_CURVES = (*_LEAF_CURVES, "secp521r1")
_CURVE_NAMES = {"secp256r1": "P-256", "secp384r1": "P-384", "secp521r1": "P-521"}
_MIN_RSA_BITS = 2048
_KEY_ADVICE = "use ECDSA P-256 or P-384, or RSA with at least 2048 bits"


def envoy_problem(
    chain: Sequence[x509.Certificate], bundle: Sequence[x509.Certificate], chain_file: str, bundle_file: str
) -> Problem | None:
    """Say why gateways cannot use an identity, and what to change. Return None if they can."""
    leaf, *intermediates = chain
    if not _has_key(leaf, _LEAF_CURVES):
        return Problem(f"{chain_file}: Envoy cannot use its {_key_type(leaf)} key", _KEY_ADVICE)
    for ca in intermediates:
        if not (_has_key(ca, _CA_CURVES) or _key_type(ca) == "Ed25519"):
            key = f"{_key_type(ca)} key of {_name(ca.subject)}"
            return Problem(f"{chain_file}: Envoy cannot use the {key}", _KEY_ADVICE)
    for ca in bundle:
        if not _has_key(ca, _CA_CURVES):
            key = f"{_key_type(ca)} key of {_name(ca.subject)}"
            return Problem(f"{bundle_file}: a trust bundle cannot hold the {key}", _KEY_ADVICE)
    problem = missing_root(leaf, intermediates, bundle)
    return Problem(f"{bundle_file}: {problem.message}", problem.fix) if problem else None


def missing_root(
    certificate: x509.Certificate,
    intermediates: Sequence[x509.Certificate],
    bundle: Sequence[x509.Certificate],
) -> Problem | None:
    """Name the root that the bundle lacks, if any. Envoy's SPIFFE validator accepts no partial chain."""
    path = [certificate]
    for child in path:
        if is_root(child) and child in bundle:
            return None
        path += [
            ca
            for ca in dict.fromkeys((*bundle, *intermediates))
            if ca not in path and ca.subject == child.issuer and chains_to_anchor([child], [ca])
        ]
    return Problem(
        "lacks the root CA, and Envoy does not trust an intermediate alone",
        f"add the certificate of {_name(path[-1].issuer)}, and any CA above it",
    )


def is_root(certificate: x509.Certificate) -> bool:
    return certificate.issuer == certificate.subject


def _has_key(certificate: x509.Certificate, curves: Sequence[str]) -> bool:
    try:
        key = certificate.public_key()
    except UnsupportedAlgorithm, ValueError:
        return False
    if isinstance(key, rsa.RSAPublicKey):
        return key.key_size >= _MIN_RSA_BITS
    return isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in curves


def _key_type(certificate: x509.Certificate) -> str:
    try:
        key = certificate.public_key()
    except UnsupportedAlgorithm, ValueError:
        return "unknown"
    if isinstance(key, rsa.RSAPublicKey):
        return f"{key.key_size}-bit RSA"
    if isinstance(key, ec.EllipticCurvePublicKey):
        return _CURVE_NAMES.get(key.curve.name, key.curve.name)
    return type(key).__name__.removesuffix("PublicKey")


def _name(name: x509.Name) -> str:
    return repr(name.rfc4514_string()[:100])
