# SPDX-License-Identifier: Apache-2.0
"""Mutual TLS for gRPC: builds credentials from SVID files and extracts the peer's SPIFFE ID.

Adds the X509-SVID leaf validation that gRPC omits. ssl_context.py has the contexts for asyncio.
"""

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from functools import lru_cache
from typing import Protocol

import grpc
from cryptography import x509

from gtm.identity.sources.svid_files import Identity, IdentityFiles
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import check_leaf, check_validity
from gtm.model.errors import WireError


def grpc_server_credentials(
    files: IdentityFiles, *, require_client_certificate: bool = True
) -> grpc.ServerCredentials:
    """Return server credentials that require a client certificate from the local trust domain.

    The files are checked on every handshake, so SVID and bundle updates need no restart. gRPC verifies only
    the chain, so every method must check `peer_spiffe_ids_from_grpc`. Raises ConfigError for invalid files.
    Without `require_client_certificate`, clients need no certificate and the server must authenticate them in
    another way.
    """
    presented = files.current()

    def fetch() -> grpc.ServerCertificateConfiguration | None:
        nonlocal presented
        current = files.current()
        if current is presented:
            return None
        presented = current
        return _grpc_configuration(current)

    return grpc.dynamic_ssl_server_credentials(
        _grpc_configuration(presented), fetch, require_client_authentication=require_client_certificate
    )


def grpc_channel_credentials(files: IdentityFiles) -> grpc.ChannelCredentials:
    """Return client credentials from the current files. Raises ConfigError for invalid files.

    A channel never reloads its credentials, so create both again on every reconnect. gRPC verifies the host
    name: pass the server's DNS SAN, such as `manager.gtm.internal`, as `grpc.ssl_target_name_override`.
    """
    identity = files.current()
    return grpc.ssl_channel_credentials(identity.bundle_pem, identity.key_pem, identity.chain_pem)


class GrpcContext(Protocol):
    """The part of a gRPC servicer context that identifies the peer."""

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        """Return the connection's authentication properties."""


def peer_spiffe_ids_from_grpc(
    context: GrpcContext, required_trust_domain: str | None = None
) -> tuple[str, ...]:
    """Return the caller's SPIFFE ID in a tuple, which is empty unless it has a currently valid X509-SVID.

    If `required_trust_domain` is set, IDs from other domains are ignored. gRPC's own `peer_spiffe_id` is not
    used because it does not validate the leaf.
    """
    certificates = list(context.auth_context().get("x509_pem_cert", ()))
    if len(certificates) != 1:
        return ()
    try:
        certificate, peer = _parse_leaf(certificates[0])
        check_validity(certificate, datetime.now(UTC))
    except WireError, ValueError:
        return ()
    return (str(peer),) if required_trust_domain in (None, peer.trust_domain) else ()


@lru_cache(maxsize=256)
def _parse_leaf(pem: bytes) -> tuple[x509.Certificate, SpiffeId]:
    """Run the checks that do not depend on the time. Gateways present the same leaf in every poll."""
    certificate = x509.load_pem_x509_certificate(pem)
    return certificate, check_leaf(certificate)


def _grpc_configuration(identity: Identity) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration(
        [(identity.key_pem, identity.chain_pem)], root_certificates=identity.bundle_pem
    )
