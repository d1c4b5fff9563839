# SPDX-License-Identifier: Apache-2.0
"""Operator tasks for the built-in CA: create a trust domain, issue an SVID, export the bundle.

Defines the SPIFFE ID, etcd user (common name) and DNS names of each kind of process. Failures raise
ConfigError with a path and a suggested fix, which the CLI prints.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from gtm.identity.ca.authority import DEFAULT_TTL_S, Authority, IssuedSvid, write_identity
from gtm.identity.spiffe_id import (
    AGENT,
    BUNDLE,
    DNS,
    ETCD,
    ETCD_MEMBER_NAME,
    GATEWAY,
    MANAGER,
    OPERATOR,
    PERSON,
    SpiffeId,
)
from gtm.model.errors import ConfigError

ROOT = "root"
CLUSTER_AGENT = "cluster-agent"
WORKLOAD = "workload"

_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", re.ASCII)
_WORKLOAD_NAME = re.compile(rf"{_NAME.pattern}/[a-z0-9]([a-z0-9.-]{{0,251}}[a-z0-9])?", re.ASCII)


@dataclass(frozen=True, slots=True, kw_only=True)
class IdentityRequest:
    """The names and TTL of an SVID to issue, and the directory to write it to."""

    output_directory: Path
    spiffe_id: SpiffeId
    common_name: str = ""
    dns_names: tuple[str, ...] = ()
    ip_addresses: tuple[str, ...] = ()
    ttl_s: float = DEFAULT_TTL_S


@dataclass(frozen=True, slots=True)
class _IdentityKind:
    """The kind in the SPIFFE ID, the etcd user (a template with {name}) and the DNS names."""

    spiffe_id_kind: str
    etcd_user_template: str = ""
    dns_names: tuple[str, ...] = ()


# etcd uses the common name as the user name, so it must trust only the control plane's CA.
KINDS: dict[str, _IdentityKind] = {
    MANAGER: _IdentityKind(MANAGER, "manager", ("manager.gtm.internal",)),
    DNS: _IdentityKind(DNS, "dns", ("dns.gtm.internal",)),
    AGENT: _IdentityKind(AGENT, "agent-{name}", ("agent.gtm.internal",)),
    OPERATOR: _IdentityKind(OPERATOR, "operator"),
    # People have no etcd user. The API authorizes their requests.
    PERSON: _IdentityKind(PERSON),
    ROOT: _IdentityKind(OPERATOR, "root"),
    ETCD: _IdentityKind(ETCD, "", (ETCD_MEMBER_NAME, "localhost")),
    CLUSTER_AGENT: _IdentityKind(AGENT, "", ("agent.gtm.internal",)),
    GATEWAY: _IdentityKind(GATEWAY),
    BUNDLE: _IdentityKind(BUNDLE),
    WORKLOAD: _IdentityKind(WORKLOAD),
}


def init_trust_domain(ca_directory: Path, trust_domain: str) -> Authority:
    """Create a trust domain's CA in `ca_directory`. Raises ConfigError if one already exists."""
    return Authority.create(ca_directory, trust_domain)


def identity_request(
    trust_domain: str,
    identity_kind: str,
    identity_name: str,
    output_directory: Path,
    *,
    extra_dns_names: Sequence[str] = (),
    ip_addresses: Sequence[str] = (),
    ttl_s: float = DEFAULT_TTL_S,
) -> IdentityRequest:
    """Build the SVID request for a process of this kind in `trust_domain`.

    Control plane kinds are manager, dns, agent, operator, person, root and etcd. A cluster's trust domain has
    gateway, cluster-agent (the identity that the agent presents to its gateways) and workload, whose name is
    `namespace/service-account`. Both can have bundle, for a bundle endpoint. `extra_dns_names` and
    `ip_addresses` extend the kind's defaults. Raises ConfigError for an unknown kind or an invalid name.
    """
    defaults = KINDS.get(identity_kind)
    if defaults is None:
        raise ConfigError([f"{identity_kind}: unknown kind of identity; one of {', '.join(KINDS)}"])
    if identity_kind == WORKLOAD:
        if not _WORKLOAD_NAME.fullmatch(identity_name):
            raise ConfigError(
                [f"{identity_name!r}: a workload's name is NAMESPACE/SERVICE-ACCOUNT, such as shop/web"]
            )
        spiffe_id = SpiffeId(trust_domain, f"/ns/{identity_name.replace('/', '/sa/')}")
    elif _NAME.fullmatch(identity_name):
        spiffe_id = SpiffeId.of(trust_domain, defaults.spiffe_id_kind, identity_name)
    else:
        raise ConfigError(
            [f"{identity_name!r}: a name has up to 63 characters of a-z, 0-9 and '-', no '-' at the ends"]
        )
    return IdentityRequest(
        output_directory=output_directory,
        spiffe_id=spiffe_id,
        common_name=defaults.etcd_user_template.format(name=identity_name),
        dns_names=tuple(dict.fromkeys((*defaults.dns_names, *extra_dns_names))),
        ip_addresses=tuple(ip_addresses),
        ttl_s=ttl_s,
    )


def issue_request(authority: Authority, request: IdentityRequest) -> IssuedSvid:
    """Issue the requested SVID and write it to its directory. Raises ConfigError."""
    issued = authority.issue(
        request.spiffe_id,
        common_name=request.common_name,
        dns_names=request.dns_names,
        ip_addresses=request.ip_addresses,
        ttl_s=request.ttl_s,
    )
    write_identity(request.output_directory, issued)
    return issued


def issue_identity(
    ca_directory: Path,
    identity_kind: str,
    identity_name: str,
    output_directory: Path,
    *,
    extra_dns_names: Sequence[str] = (),
    ip_addresses: Sequence[str] = (),
    ttl_s: float = DEFAULT_TTL_S,
) -> IssuedSvid:
    """Issue an SVID from the CA in `ca_directory` and write it to `output_directory` (see
    `identity_request`).
    """
    authority = Authority.open(ca_directory)
    request = identity_request(
        authority.trust_domain,
        identity_kind,
        identity_name,
        output_directory,
        extra_dns_names=extra_dns_names,
        ip_addresses=ip_addresses,
        ttl_s=ttl_s,
    )
    return issue_request(authority, request)


def bundle_json(ca_directory: Path) -> str:
    """Return the trust bundle of the CA in `ca_directory`, in SPIFFE JSON format."""
    return Authority.open(ca_directory).bundle_json()
