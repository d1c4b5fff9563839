# SPDX-License-Identifier: Apache-2.0
"""Validates leaf and signing certificates against the X509-SVID standard.

These are the checks that TLS libraries omit. Full path validation is left to the TLS library, which uses the
bundle of a single trust domain.
"""

from collections.abc import Iterable
from datetime import datetime
from itertools import pairwise

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from gtm.identity.spiffe_id import SpiffeId
from gtm.model.errors import WireError

BUNDLE_FILE = "bundle.pem"
SVID_FILE_NAMES = ("svid.pem", "key.pem", BUNDLE_FILE)
"""The file names of an SVID's certificate chain, private key and trust bundle."""
SECRET_NAMES = ("tls.crt", "tls.key", "ca.crt")
"""Keys of a Kubernetes Secret of type kubernetes.io/tls, as cert-manager fills it."""


def load_certificate(der: bytes) -> x509.Certificate:
    """Parse a DER certificate. Raises WireError."""
    try:
        return x509.load_der_x509_certificate(der)
    except (ValueError, x509.InvalidVersion) as error:
        raise WireError(f"not a DER certificate: {error}") from error


def load_pem_chain(pem: bytes) -> list[x509.Certificate]:
    """Parse all certificates in PEM data, leaf first. Raises WireError if there are none."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except (ValueError, x509.InvalidVersion) as error:
        raise WireError(f"no readable PEM certificates: {error}") from error


def check_leaf(certificate: x509.Certificate, now: datetime | None = None) -> SpiffeId:
    """Validate an X509-SVID leaf and return its SPIFFE ID. Raises WireError for the first violation.

    X509-SVID sections 2, 4.1, 4.3, 4.4 and 5.2 require exactly one URI SAN, an ID with a path, no CA flag,
    and critical key usage with digitalSignature but without keyCertSign or cRLSign. Extended key usage, if
    present, must include serverAuth and clientAuth. If `now` is given, the validity period is checked too.
    """
    try:
        extensions = certificate.extensions
        spiffe_id = _only_uri(certificate, extensions)
        _check_not_ca(extensions)
        _check_key_usage(extensions)
        _check_purposes(extensions)
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise WireError(f"certificate extensions can't be read: {error}") from error
    if now is not None:
        check_validity(certificate, now)
    return spiffe_id


def check_validity(certificate: x509.Certificate, now: datetime) -> None:
    """Raise WireError if `now` is outside the certificate's validity period."""
    if now > certificate.not_valid_after_utc:
        raise WireError(f"certificate expired at {certificate.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}")
    if now < certificate.not_valid_before_utc:
        raise WireError(
            f"certificate is valid only from {certificate.not_valid_before_utc:%Y-%m-%dT%H:%M:%SZ}"
        )


def check_authority(certificate: x509.Certificate) -> None:
    """Raise WireError unless the certificate may sign SVIDs (X509-SVID sections 3.1, 4.1 and 4.3).

    Its SPIFFE ID is optional but must not have a path.
    """
    try:
        extensions = certificate.extensions
        constraints = _find(extensions, x509.BasicConstraints)
        usage = _find(extensions, x509.KeyUsage)
        uris = _uris(extensions)
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise WireError(f"certificate extensions can't be read: {error}") from error
    if constraints is None or not constraints.value.ca:
        raise WireError("not a signing certificate: cA isn't set")
    if usage is not None and not usage.value.key_cert_sign:
        raise WireError("not a signing certificate: key usage lacks keyCertSign")
    for uri in uris:
        if SpiffeId.parse(uri).path:
            raise WireError(f"a signing certificate's SPIFFE ID must have no path, got {uri}")


def certificate_trust_domains(certificate: x509.Certificate) -> frozenset[str]:
    """Return the trust domains in a signing certificate's URI SANs, usually one. Raises WireError."""
    try:
        return frozenset(SpiffeId.parse(uri).trust_domain for uri in _uris(certificate.extensions))
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise WireError(f"certificate extensions can't be read: {error}") from error


def chains_to_anchor(chain: Iterable[x509.Certificate], trusted_roots: Iterable[x509.Certificate]) -> bool:
    """Return whether each certificate is signed by the next, and the last is an anchor or signed by one.

    This checks only issuers and signatures. TLS does its own full path validation.
    """
    links, roots = list(chain), list(trusted_roots)
    for child, parent in pairwise(links):
        if not _signed_by(child, parent):
            return False
    return bool(links) and any(links[-1] == root or _signed_by(links[-1], root) for root in roots)


def _signed_by(child: x509.Certificate, parent: x509.Certificate) -> bool:
    try:
        child.verify_directly_issued_by(parent)
    except Exception:  # wrong issuer, invalid signature or unsupported algorithm
        return False
    return True


def _only_uri(certificate: x509.Certificate, extensions: x509.Extensions) -> SpiffeId:
    uris = _uris(extensions)
    if len(uris) != 1:
        raise WireError(f"an X509-SVID must have exactly one URI SAN, but this certificate has {len(uris)}")
    spiffe_id = SpiffeId.parse(uris[0])
    if not spiffe_id.path:
        raise WireError(f"{spiffe_id} names a trust domain, not a workload: its path is empty")
    names = _find(extensions, x509.SubjectAlternativeName)
    if names is not None and not names.critical and not list(certificate.subject):
        raise WireError("the subject is empty, but the SAN extension is not critical")
    return spiffe_id


def _uris(extensions: x509.Extensions) -> list[str]:
    names = _find(extensions, x509.SubjectAlternativeName)
    return names.value.get_values_for_type(x509.UniformResourceIdentifier) if names is not None else []


def _check_not_ca(extensions: x509.Extensions) -> None:
    constraints = _find(extensions, x509.BasicConstraints)
    if constraints is not None and constraints.value.ca:
        raise WireError("a leaf must not be a signing certificate: cA is set")


def _check_key_usage(extensions: x509.Extensions) -> None:
    usage = _find(extensions, x509.KeyUsage)
    if usage is None or not usage.critical:
        raise WireError("key usage must be present and critical")
    if not usage.value.digital_signature:
        raise WireError("key usage lacks digitalSignature")
    if usage.value.key_cert_sign or usage.value.crl_sign:
        raise WireError("a leaf's key usage must not include keyCertSign or cRLSign")


def _check_purposes(extensions: x509.Extensions) -> None:
    purposes = _find(extensions, x509.ExtendedKeyUsage)
    if purposes is None:
        return
    if not {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH} <= set(purposes.value):
        raise WireError("extended key usage must include both serverAuth and clientAuth")


def _find[E: x509.ExtensionType](
    extensions: x509.Extensions, extension_type: type[E]
) -> x509.Extension[E] | None:
    try:
        return extensions.get_extension_for_class(extension_type)
    except x509.ExtensionNotFound:
        return None
