# SPDX-License-Identifier: Apache-2.0
"""Signs sidecars' certificates with a CA that has its own trust domain and its own root.

Gateways, managers and etcd do not accept this CA for gtm's own identities, so it cannot impersonate them.
"""

import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import structlog
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from msgspec.structs import replace

from gtm.identity.ca.authority import Authority, IssuedSvid
from gtm.identity.ca.certificates import (
    BACKDATE_S,
    CertificateKeyPair,
    alternative_names,
    build_subject,
    new_leaf,
)
from gtm.identity.key_files import require_private, resolve_data_directory
from gtm.identity.sources.expiry import file_dates
from gtm.identity.sources.svid_files import Identity
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import (
    SECRET_NAMES,
    certificate_trust_domains,
    chains_to_anchor,
    check_authority,
    check_validity,
    load_pem_chain,
)
from gtm.model.errors import ConfigError, WireError
from gtm.model.expiry import CertificateDates, CertificateUse
from gtm_agent.sidecars.tokens import WorkloadServiceAccount

_log = structlog.get_logger()


def issue_workload_svid(
    ca_directory: Path,
    workload: WorkloadServiceAccount,
    ttl_s: float,
    identities_to_protect: Iterable[Identity],
    *,
    dns_names: Sequence[str] = (),
) -> IssuedSvid:
    """Issue a workload's key and certificate from the CA in `ca_directory`, which is read again each time.

    Raises ConfigError if the CA is unusable, or if it could issue one of the agent's own identities.
    """
    path = f"/ns/{workload.namespace}/sa/{workload.service_account}"
    try:
        if (ca_directory / SECRET_NAMES[0]).exists():
            issued = _issue_from_secret(ca_directory, path, ttl_s, dns_names)
        else:
            authority = Authority.open(ca_directory)
            issued = authority.issue(SpiffeId(authority.trust_domain, path), ttl_s=ttl_s, dns_names=dns_names)
        for identity in identities_to_protect:
            _check_ca_is_separate(issued, identity)
    except (OSError, ValueError, TypeError, WireError) as error:
        raise ConfigError([f"sidecars.ca: {ca_directory} is unusable: {error}"]) from error
    return issued


def workload_trust_domain(ca_directory: Path, ttl_s: float, identities_to_protect: Iterable[Identity]) -> str:
    """Test the CA at startup, and return its trust domain. Raises ConfigError like `issue_workload_svid`.

    A CA outside its validity period is only logged, because the gateways need the agent too.
    """
    workload = WorkloadServiceAccount("default", "default")
    try:
        return issue_workload_svid(
            ca_directory, workload, ttl_s, identities_to_protect
        ).spiffe_id.trust_domain
    except ConfigError as error:
        for name in (SECRET_NAMES[0], "root.pem"):
            with suppress(OSError, ValueError, WireError):
                ca = load_pem_chain((ca_directory / name).read_bytes())[0]
                (domain,) = certificate_trust_domains(ca)
                if not ca.not_valid_before_utc <= datetime.now(UTC) <= ca.not_valid_after_utc:
                    _log.error("sidecar_certificate_failed", faults=error.faults)
                    return domain
        raise


def ca_dates(cluster: str, ca_directory: Path, ttl_s: float) -> Iterator[CertificateDates]:
    """Yield the dates of the CA's root, and of a Secret's intermediate. `gtm ca` renews its intermediate."""
    chain, bundle = ca_directory / SECRET_NAMES[0], ca_directory / SECRET_NAMES[2]
    if not os.path.exists(chain):
        chain = bundle = ca_directory / "root.pem"
    name = f"the sidecar CA of {cluster}"
    match file_dates(name, chain, bundle):
        case (signer, root):
            if signer.until_s < root.until_s:
                yield replace(signer, use=CertificateUse.SIDECAR_CA)
            dates = CertificateDates.of_root(
                name, root.from_s, root.until_s, leaf_lifetime_s=ttl_s, has_successor=False
            )
            yield replace(dates, use=CertificateUse.SIDECAR_CA)


def _check_ca_is_separate(workload_svid: IssuedSvid, agent_identity: Identity) -> None:
    chain = load_pem_chain(workload_svid.chain_pem + workload_svid.bundle_pem)
    roots = load_pem_chain(agent_identity.bundle_pem)
    domain = agent_identity.spiffe_id.trust_domain
    if workload_svid.spiffe_id.trust_domain == domain or any(
        chains_to_anchor([certificate], roots) for certificate in chain
    ):
        advice = "create a CA with its own trust domain and root, for example with `gtm ca init`"
        raise ConfigError([f"sidecars.ca: could issue gtm's own identities in {domain}; {advice}"])


def _issue_from_secret(
    ca_directory: Path, spiffe_path: str, ttl_s: float, dns_names: Sequence[str]
) -> IssuedSvid:
    data_directory = resolve_data_directory(ca_directory, SECRET_NAMES)
    now = datetime.now(UTC)
    require_private(data_directory / SECRET_NAMES[1], 0o600)
    chain_pem, key_pem, bundle_pem = ((data_directory / name).read_bytes() for name in SECRET_NAMES)
    signer = load_pem_chain(chain_pem)[0]
    key = load_pem_private_key(key_pem, password=None)
    check_authority(signer)
    if not chains_to_anchor(load_pem_chain(chain_pem), load_pem_chain(bundle_pem)):
        raise ValueError("tls.crt does not chain to ca.crt")
    check_validity(signer, now)
    if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != signer.public_key():
        raise ValueError("tls.key must be the ECDSA key of tls.crt")
    domains = certificate_trust_domains(signer)
    if len(domains) != 1:
        raise ValueError(
            "tls.crt needs one URI SAN with its trust domain, such as spiffe://workloads.example"
        )
    spiffe_id = SpiffeId(min(domains), spiffe_path)
    leaf = new_leaf(
        build_subject(""),
        alternative_names(spiffe_id, dns_names, ()),
        CertificateKeyPair(signer, key),
        now - timedelta(seconds=min(BACKDATE_S, ttl_s / 4)),
        min(now + timedelta(seconds=ttl_s), signer.not_valid_after_utc),
    )
    return IssuedSvid(
        spiffe_id=spiffe_id,
        chain_pem=leaf.certificate.public_bytes(Encoding.PEM) + chain_pem,
        key_pem=leaf.key_pem(),
        bundle_pem=bundle_pem,
        not_before=leaf.certificate.not_valid_before_utc,
        not_after=leaf.certificate.not_valid_after_utc,
    )
