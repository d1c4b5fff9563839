# SPDX-License-Identifier: Apache-2.0
"""Parses and validates SPIFFE IDs, and defines the ID paths of gtm's own processes.

svid.py validates the certificates that carry these IDs. Callers of gtm.identity.mtls authorize them.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Self

from gtm.model.errors import WireError

SCHEME = "spiffe://"
MAX_URI_BYTES = 2048
MAX_TRUST_DOMAIN_BYTES = 255

_TRUST_DOMAIN = re.compile(r"[a-z0-9._-]+", re.ASCII)
_SEGMENT = re.compile(r"[a-zA-Z0-9._-]+", re.ASCII)

MANAGER = "manager"
DNS = "dns"
AGENT = "agent"
OPERATOR = "operator"
PERSON = "person"
ETCD = "etcd"
GATEWAY = "gateway"
BUNDLE = "bundle"
KINDS = (MANAGER, DNS, AGENT, OPERATOR, PERSON, ETCD, GATEWAY, BUNDLE)

ETCD_MEMBER_NAME = "etcd.gtm.internal"
"""The DNS name that opens etcd's peer port, because etcd cannot check a SPIFFE ID."""


def check_trust_domain(name: str) -> str:
    """Return `name` if it is a valid trust domain name (SPIFFE-ID section 2.1), or raise WireError.

    Upper case is rejected instead of folded, as in Envoy and go-spiffe, because two spellings of one domain
    could bypass comparisons.
    """
    if not _TRUST_DOMAIN.fullmatch(name):
        raise WireError(f"trust domain {name[:80]!r}: only a-z, 0-9, '.', '-' and '_' are allowed")
    if len(name) > MAX_TRUST_DOMAIN_BYTES:
        raise WireError(f"trust domain {name[:80]!r}: longer than {MAX_TRUST_DOMAIN_BYTES} bytes")
    return name


def _check_spiffe_path(path: str) -> None:
    if not path:
        return
    for segment in path.removeprefix("/").split("/"):
        if segment in ("", ".", ".."):
            raise WireError(f"SPIFFE path {path[:80]!r}: empty, '.' and '..' segments are not allowed")
        if not _SEGMENT.fullmatch(segment):
            raise WireError(
                f"SPIFFE path {path[:80]!r}: only letters, digits, '.', '-' and '_' are allowed in a segment"
            )


@dataclass(frozen=True, slots=True)
class SpiffeId:
    """A SPIFFE ID (SPIFFE-ID section 2). Invalid parts raise WireError.

    `path` starts with `/`, or is empty in the ID of the trust domain itself.
    """

    trust_domain: str
    path: str = ""

    def __post_init__(self) -> None:
        check_trust_domain(self.trust_domain)
        if self.path and not self.path.startswith("/"):
            raise WireError(f"SPIFFE path {self.path[:80]!r}: must start with '/'")
        _check_spiffe_path(self.path)
        if len(SCHEME) + len(self.trust_domain) + len(self.path) > MAX_URI_BYTES:
            raise WireError(f"SPIFFE ID of {self.trust_domain}: longer than {MAX_URI_BYTES} bytes")

    def __str__(self) -> str:
        return f"{SCHEME}{self.trust_domain}{self.path}"

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse `spiffe://trust-domain/path`.

        Raises WireError for other forms, including user info, ports, percent-encoding, queries and fragments.
        """
        if not text.startswith(SCHEME):
            raise WireError(f"{text[:80]!r} is not a SPIFFE ID: it doesn't start with {SCHEME}")
        trust_domain, slash, path = text.removeprefix(SCHEME).partition("/")
        return cls(trust_domain, slash + path)

    @classmethod
    def of(cls, trust_domain: str, identity_kind: str, identity_name: str) -> Self:
        """Build the ID of a gtm process: `spiffe://<trust domain>/gtm/<kind>/<name>`."""
        return cls(trust_domain, f"/gtm/{identity_kind}/{identity_name}")

    def role(self) -> tuple[str, str] | None:
        """Return (kind, name) if this is the ID of a gtm process, or None."""
        parts = self.path.split("/")
        if len(parts) != 4 or parts[1] != "gtm" or parts[2] not in KINDS:
            return None
        return parts[2], parts[3]


def gateway_id(trust_domain: str, cluster: str) -> SpiffeId:
    """Return the SPIFFE ID that all gateways of a cluster share."""
    return SpiffeId.of(trust_domain, GATEWAY, cluster)


def gateway_server_name(cluster: str) -> str:
    """Return the server name (SNI) of a cluster's ingress listener."""
    return f"{cluster}.gateway.gtm.internal"


def allow_kinds(trust_domain: str, *kinds: str) -> Callable[[SpiffeId], bool]:
    """Return a peer authorizer that accepts IDs in this trust domain with one of these `kinds`."""

    def allowed(peer: SpiffeId) -> bool:
        role = peer.role()
        return peer.trust_domain == trust_domain and role is not None and role[0] in kinds

    return allowed


def allow_exactly(*ids: SpiffeId) -> Callable[[SpiffeId], bool]:
    """Return a peer authorizer that accepts only these IDs."""
    return frozenset(ids).__contains__
