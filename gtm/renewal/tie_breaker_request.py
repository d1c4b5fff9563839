# SPDX-License-Identifier: Apache-2.0
"""Renews the identities of a tie-breaker's VM through etcd. Reads no clock, file or store.

Managers, operators and all DNS nodes can write the witness's etcd keys, so the key proves nothing. The
identity's current private key therefore signs each request.
"""

from datetime import datetime, timedelta
from typing import NamedTuple

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from gtm.identity.spiffe_id import DNS, ETCD, SpiffeId
from gtm.identity.svid import chains_to_anchor, check_leaf, load_pem_chain
from gtm.model.errors import WireError
from gtm.renewal import agent_request
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import IdentitySecret

IDENTITY_DIRS = {ETCD: "etcd", DNS: "witness"}
"""The VM's identity directories, by kind."""
REISSUE_ADVICE = "run `gtm fleet apply` on the computer that has the fleet file"
_PROOF_CONTEXT = b"gtm certificate renewal\0"
"""Keeps a signature from a TLS handshake from serving as a proof."""


class TieBreakerHost(NamedTuple):
    site: str
    address: str


def witness_name(site: str) -> str:
    return f"{site}-gtm-witness"


def exchange_key(site: str, kind: str) -> str:
    """A signing request or a certificate for the `etcd` or `dns` identity of a tie-breaker's VM.

    Writer: Renewal jobs
    """
    return f"{agent_request.certificate_exchange_key(witness_name(site))}-{kind}"


def build_signing_request(identity: IdentitySecret) -> bytes:
    """Return the value to store, for an identity with a pending key."""
    assert identity.pending_key
    request = agent_request.decode_exchange(agent_request.build_signing_request(identity.pending_key)).request
    exchange = agent_request.CertificateExchange(
        request=request,
        requester=identity.chain[0].public_bytes(Encoding.PEM).decode(),
        proof=identity.key.sign(_PROOF_CONTEXT + request.encode(), ec.ECDSA(hashes.SHA256())),
    )
    return msgspec.json.encode(exchange)


def sign_request(
    host: TieBreakerHost, kind: str, encoded_exchange: bytes, ca: CaSecret, now: datetime, lifetime: timedelta
) -> bytes | None:
    """Return the response, or None if the value is already a response. Raises WireError."""
    exchange = agent_request.decode_exchange(encoded_exchange)
    if not exchange.request:
        return None
    requester = load_pem_chain(exchange.requester.encode())[0]
    expected = SpiffeId.of(ca.trust_domain, kind, host.site)
    if check_leaf(requester, now) != expected or not chains_to_anchor([requester], ca.roots):
        raise WireError(f"the request does not come from {expected}")
    _check_proof(exchange, requester)
    names = requester.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    dns_names = names.get_values_for_type(x509.DNSName)
    addresses = [str(address) for address in names.get_values_for_type(x509.IPAddress)]
    if host.address not in (*dns_names, *addresses):
        raise WireError(f"the request does not come from the VM at {host.address}")
    template = IdentitySecret.issue(
        ca, kind, host.site, now, lifetime=lifetime, dns_names=dns_names, ip_addresses=addresses
    )
    return agent_request.build_response(exchange.request, template.chain[0], ca, now)


def _check_proof(exchange: agent_request.CertificateExchange, requester: x509.Certificate) -> None:
    key = requester.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise WireError("the current certificate must have an ECDSA key")
    try:
        key.verify(exchange.proof, _PROOF_CONTEXT + exchange.request.encode(), ec.ECDSA(hashes.SHA256()))
    except InvalidSignature:
        raise WireError("the key of the current certificate did not sign the request") from None
