# SPDX-License-Identifier: Apache-2.0
"""Plans and stores `gtm revoke`, and tells an operator which changes leave connections open."""

from collections.abc import Iterator
from contextlib import suppress

import msgspec
from cryptography.hazmat.primitives.hashes import SHA256

from gtm.control.errors import NotFound
from gtm.control.manager import Manager
from gtm.control.writes.transactions import Actor, commit
from gtm.federation.bundle import parse_bundle
from gtm.federation.record import parse_stored_bundle
from gtm.federation.refresh_schedule import must_seed
from gtm.identity.svid import load_certificate
from gtm.model.document import Cluster, Federation
from gtm.model.errors import ConfigError, WireError
from gtm.model.ids import DocumentKey
from gtm.model.revocation_plan import RevocationPlan
from gtm.model.revocations import FLEET, Revocations, current_record, is_withdrawn
from gtm.model.world import World
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Put


def plan_revocation(world: World, subject: DocumentKey) -> RevocationPlan:
    """Raises ConfigError if the revocation could not take effect, and NotFound for an unknown partner."""
    silent = sorted(set(world.gateways).intersection(world.clusters()) - set(world.heartbeats))
    warnings = [f"the agent of {name} is silent, so its gateways close nothing yet" for name in silent]
    document = world.documents.get(subject)
    if subject.kind == "Federation":
        if not isinstance(document, Federation):
            raise NotFound(
                [f"{subject}: does not exist. Deleting a Federation closes its connections by itself"]
            )
        domain = document.spec.trust_domain
        text = world.trust.get(domain, "")
        with suppress(WireError):
            if must_seed(parse_stored_bundle(text, domain), document.spec.bundle):
                advice = f"run `gtm federation refresh {subject.name}` first"
                raise ConfigError([f"{subject}: its new bundle is not in effect yet; {advice}"])
        closes = f"the connections and streams that {domain} has opened; no others"
        return RevocationPlan(closes=closes, warnings=[*_still_trusted(text, domain), *warnings])
    if not isinstance(document, Cluster):
        if not any(
            subject.name in records for records in (world.profiles, world.bundles, world.cluster_ledgers)
        ):
            warnings.insert(0, f"this fleet has no record of a cluster {subject.name}; check the name")
    elif document.spec.trust_domain:
        warnings[:0] = _still_trusted(world.bundles.get(subject.name, ""), document.spec.trust_domain)
    services = sorted(
        (str(key), each.spec) for key, each in world.global_services().items() if not each.spec.targets
    )
    return RevocationPlan(
        closes="all connections between clusters, because the clusters share the gateways' filter chains",
        http_services=[name for name, spec in services if any(port.is_http for port in spec.ports)],
        tcp_services=[
            name
            for name, spec in services
            if spec.passthrough or not all(port.is_http for port in spec.ports)
        ],
        warnings=warnings,
    )


def _still_trusted(bundle_json: str, trust_domain: str) -> Iterator[str]:
    with suppress(WireError):
        for ca in map(load_certificate, parse_bundle(bundle_json, trust_domain).x509_authorities):
            yield (
                f"certificates of {trust_domain} under the CA {ca.subject.rfc4514_string()[:100]!r} "
                f"(from {ca.not_valid_before_utc:%Y-%m-%d %H:%M} UTC, SHA-256 "
                f"{ca.fingerprint(SHA256()).hex()[:16]}) can connect again; remove it first if it has leaked"
            )


async def revoke(manager: Manager, world: World, subject: DocumentKey, actor: Actor) -> None:
    """Raises what `Store.commit` raises."""
    document = world.documents.get(subject)
    name = subject.name if isinstance(document, Federation) else FLEET
    record = world.revocations.get(name, Revocations())
    if isinstance(document, Federation):
        record = current_record(document, record)
    put = Put(keys.revocations(name), codec.encode(msgspec.structs.replace(record, count=record.count + 1)))
    compares = [Compare(put.key, world.revisions.get(put.key, 0))]
    await commit(manager.store, world, compares, [put], actor, "revoke-access", {"subject": str(subject)})


def access_warnings(stored_world: World, new_world: World) -> Iterator[Finding]:
    """Say which open connections a change to trust closes, and how to close those that it leaves."""
    subjects: list[Cluster | Federation] = [*stored_world.clusters().values(), *stored_world.federations()]
    for old in subjects:
        new = new_world.documents.get(old.key)
        if isinstance(old, Federation) and isinstance(new, Federation):
            if is_withdrawn(current_record(old, None).grants, current_record(new, None).grants):
                message = f"all streams from {old.spec.trust_domain} close within Envoy's drain time"
                yield finding_on(Severity.WARNING, new, "spec.inbound", message, "the partner must reconnect")
                continue
            stays_open = bool(old.spec.inbound) and old.spec.bundle != new.spec.bundle
        else:
            stays_open = (
                old.key.name in stored_world.gateways
                and isinstance(old, Cluster)
                and (not isinstance(new, Cluster) or new.spec.trust_domain != old.spec.trust_domain)
            )
        if stays_open:
            message = "the streams and connections that it has already opened stay open"
            hint = f"if it is compromised, run `gtm revoke {old.key.kind}/{old.key.name}` next"
            yield finding_on(Severity.WARNING, old, "", message, hint)
