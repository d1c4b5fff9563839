# SPDX-License-Identifier: Apache-2.0
"""Renews an agent's control plane identity, whose CA key is only at the managers' sites.

The agent's cluster writes a certificate signing request to its own etcd key, and a site replaces the request
with a certificate. The etcd key alone selects the identity. Reads no clock, file or store.
"""

from dataclasses import replace
from datetime import datetime, timedelta

import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from gtm.identity.spiffe_id import AGENT
from gtm.identity.svid import chains_to_anchor, check_leaf, load_pem_chain
from gtm.model.agent_user import AgentUser
from gtm.model.errors import WireError
from gtm.model.ids import PemText
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import IdentitySecret, etcd_user_of


class CertificateExchange(msgspec.Struct, frozen=True, omit_defaults=True):
    """The stored value: a signing request or the resulting certificate, in PEM. Neither is secret."""

    request: PemText = ""
    certificate: PemText = ""
    requester: PemText = ""
    """The current certificate. An agent sends it for its etcd user, which changes with a rebuild."""
    proof: bytes = b""
    """The signature of `request` by the key of `requester`."""


def certificate_exchange_key(cluster: str) -> str:
    """An agent's certificate signing request, or the certificate that replaced it.

    It is not under `clusters/`, where the agent deletes unknown keys.

    Writer: [Renewal jobs](docs/operations/certificates.md#on-kubernetes)
    """
    return f"witnesses/{cluster}/certificate"


def cluster_of_agent_identity(identity_secret: IdentitySecret) -> str:
    """Return the name of the agent's cluster. Raises WireError if the identity is not an agent's."""
    role = identity_secret.spiffe_id.role()
    if role is None or role[0] != AGENT:
        raise WireError(f"{identity_secret.spiffe_id} is not an agent's identity")
    return role[1]


def with_pending_key(identity_secret: IdentitySecret) -> IdentitySecret:
    """Return the identity with a key for its next certificate. Save it before you send the request."""
    return replace(
        identity_secret, pending_key=identity_secret.pending_key or ec.generate_private_key(ec.SECP256R1())
    )


def build_signing_request(key: ec.EllipticCurvePrivateKey, current: x509.Certificate | None = None) -> bytes:
    """Return the value to store. The request has no names, because the signer would ignore them."""
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    requester = current.public_bytes(Encoding.PEM).decode() if current else ""
    return msgspec.json.encode(
        CertificateExchange(request=request.public_bytes(Encoding.PEM).decode(), requester=requester)
    )


def sign_request(
    cluster: str, encoded_exchange: bytes, ca: CaSecret, now: datetime, lifetime: timedelta
) -> bytes | None:
    """Return the response to the value at `cluster`'s key, or None if the value is already a response.

    Raises WireError for an invalid request or a CA that cannot sign.
    """
    exchange = decode_exchange(encoded_exchange)
    if not exchange.request:
        return None
    user = _current_user(cluster, exchange.requester, ca) if exchange.requester else ""
    template = IdentitySecret.issue(ca, AGENT, cluster, now, lifetime=lifetime, etcd_user=user).chain[0]
    return build_response(exchange.request, template, ca, now)


def _current_user(cluster: str, requester: PemText, ca: CaSecret) -> str:
    """Only the cluster's current user can write the request, and no later generation has a certificate."""
    chain = load_pem_chain(requester.encode())
    user = AgentUser.from_name(etcd_user_of(chain[0]))
    if user is None or user.cluster != cluster or not chains_to_anchor(chain[:1], ca.roots):
        raise WireError(
            f"the requester's certificate is not one that this CA issued to the agent of {cluster}"
        )
    return user.name


def build_response(request: PemText, template: x509.Certificate, ca: CaSecret, now: datetime) -> bytes:
    """Return the value to store: a copy of `template` with the request's key. Raises WireError."""
    public_key = _requested_key(request)
    builder = x509.CertificateBuilder(
        issuer_name=template.issuer,
        subject_name=template.subject,
        public_key=public_key,
        serial_number=template.serial_number,
    )
    builder = builder.not_valid_before(template.not_valid_before_utc)
    builder = builder.not_valid_after(template.not_valid_after_utc)
    for extension in template.extensions:
        content = extension.value
        if isinstance(content, x509.SubjectKeyIdentifier):
            content = x509.SubjectKeyIdentifier.from_public_key(public_key)
        builder = builder.add_extension(content, extension.critical)
    certificate = builder.sign(ca.signer(now).key, hashes.SHA256())
    return msgspec.json.encode(
        CertificateExchange(certificate=certificate.public_bytes(Encoding.PEM).decode())
    )


def accept_response(
    identity_secret: IdentitySecret,
    encoded_exchange: bytes,
    control_plane_trust_bundle: CaSecret,
    now: datetime,
) -> IdentitySecret:
    """Return the renewed identity, or the old one unless the value is a valid certificate for its request."""
    if identity_secret.pending_key is None:
        return identity_secret
    try:
        certificate = load_pem_chain(decode_exchange(encoded_exchange).certificate.encode())[0]
        spiffe_id = check_leaf(certificate, now)
    except WireError:
        return identity_secret
    if spiffe_id != identity_secret.spiffe_id or not chains_to_anchor(
        [certificate], control_plane_trust_bundle.roots
    ):
        return identity_secret
    if certificate.public_key() != identity_secret.pending_key.public_key():
        return identity_secret
    if _is_rebuilt(identity_secret) and etcd_user_of(certificate) != identity_secret.etcd_user:
        return identity_secret  # etcd rejects the user of an earlier generation.
    return replace(identity_secret, chain=(certificate,), key=identity_secret.pending_key, pending_key=None)


def _is_rebuilt(identity_secret: IdentitySecret) -> bool:
    user = AgentUser.from_name(identity_secret.etcd_user)
    return user is not None and user.generation > 0


def request_renewal(identity_secret: IdentitySecret) -> bytes:
    """Return the request for the identity's pending key."""
    assert identity_secret.pending_key
    current = identity_secret.chain[0] if _is_rebuilt(identity_secret) else None
    return build_signing_request(identity_secret.pending_key, current)


def decode_exchange(encoded_exchange: bytes) -> CertificateExchange:
    try:
        return msgspec.json.decode(encoded_exchange, type=CertificateExchange)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise WireError(f"not a certificate signing request: {error}") from error


def _requested_key(csr_pem: str) -> ec.EllipticCurvePublicKey:
    try:
        request = x509.load_pem_x509_csr(csr_pem.encode())
        public_key = request.public_key()
        is_signed = request.is_signature_valid
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise WireError("the certificate signing request is unreadable") from error
    if not isinstance(public_key, ec.EllipticCurvePublicKey) or public_key.curve.name != ec.SECP256R1.name:
        raise WireError("the certificate signing request must have an ECDSA P-256 key")
    if not is_signed:
        raise WireError("the certificate signing request has an invalid signature")
    return public_key
