# SPDX-License-Identifier: Apache-2.0
"""Finds the parts of a change that the calls through gateways cannot test. Pure."""

from collections.abc import Collection, Iterator, Sequence

from gtm.control.writes.affected_services import MAX_NAMES
from gtm.control.writes.proposed_state import changes_behavior
from gtm.control.writes.ruled_out import changed_fields, ruled_out
from gtm.model.document import DnsPublication, DnsZone, Document, GlobalService
from gtm.model.ids import DocumentKey
from gtm.model.persistent_map import Map
from gtm.model.recent_changes import ChangeScope
from gtm.model.world import World
from gtm.routing.inputs.service import reported_hosts

_UNMEASURED_KINDS = {
    "DnsZone": "the static records and other answers of",
    "DnsPublication": "the records of",
    "ServiceEntry": "the calls to the hosts of",
}


def change_scope(
    world: World,
    documents: Sequence[Document],
    keys_to_delete: Collection[DocumentKey],
    previewed: ChangeScope | None = None,
) -> ChangeScope:
    """`previewed` has the losses that the preview has found, if it has run."""
    written = [each for each in documents if changes_behavior(world.documents.get(each.key), each)]
    keys = [*(document.key for document in written if not _keeps_answers(world, document)), *keys_to_delete]
    unmeasured = [f"{_UNMEASURED_KINDS[key.kind]} {key}" for key in keys if key.kind in _UNMEASURED_KINDS]
    old = world.global_services()
    created: list[str] = []
    reconfigured: list[str] = []
    for service in (each for each in written if isinstance(each, GlobalService)):
        is_known = service.service in old or service.service in world.services
        (reconfigured if is_known else created).append(str(service.service))
        unmeasured += _unmeasured_parts(old.get(service.service), service)
    previewed = previewed or ChangeScope()
    edits = ((str(new.key), tuple(ruled_out(world.documents.get(new.key), new))) for new in written)
    return ChangeScope(
        created=tuple(created[:MAX_NAMES]),
        reconfigured=tuple(reconfigured[:MAX_NAMES]),
        losing=previewed.losing[:MAX_NAMES],
        lost_names=previewed.lost_names[:MAX_NAMES],
        unmeasured=(*previewed.unmeasured, *unmeasured[:MAX_NAMES]),
        ruled_out=tuple(each for each in edits if each[1])[:MAX_NAMES],
    )


def _keeps_answers(world: World, new: Document) -> bool:
    """Return whether a zone or a publication only changes times, or gives addresses to unused names."""
    old = world.documents.get(new.key)
    if isinstance(old, DnsPublication) and isinstance(new, DnsPublication):
        return changed_fields(old.spec, new.spec) <= {"ttl", "recheck"}
    if not (isinstance(old, DnsZone) and isinstance(new, DnsZone)):
        return False
    before, after = (
        {(each.name, each.type, each.values) for each in zone.spec.records} for zone in (old, new)
    )
    if not (changed_fields(old.spec, new.spec) <= {"records", "ns_ttl"} and before <= after):
        return False
    # A new name can hide a wildcard, or a name that a service has.
    used = {_full_name(name, old) for name, _, _ in before}
    for key, service in world.global_services().items():
        used.update(service.spec.hosts or reported_hosts(world.services.get(key, Map())))
    origin = _full_name("@", old)
    has_unlisted_names = old.spec.zone_file or old.spec.multicluster or old.spec.cluster_hosts
    has_wildcard = any(name.startswith("*") and f"{name}.".endswith(f".{origin}.") for name in used)
    return before == after or not (
        has_unlisted_names
        or has_wildcard
        or any(
            kind not in ("A", "AAAA", "CNAME") or _full_name(name, old) in used
            for name, kind, _ in after - before
        )
    )


def _full_name(name: str, zone: DnsZone) -> str:
    full = zone.spec.origin if name == "@" else name if name.endswith(".") else f"{name}.{zone.spec.origin}"
    return full.rstrip(".").lower()


def _unmeasured_parts(old: GlobalService | None, new: GlobalService) -> Iterator[str]:
    known = {(target.cluster, target.name) for target in old.spec.targets or ()} if old else set()
    for target in new.spec.targets or ():
        if (target.cluster, target.name) not in known:
            is_checked = target.check and new.spec.checks
            subject = "the clients of the target" if is_checked else "the unchecked target"
            yield f"{subject} {target.name} of {new.service}"
    kept = {(port.port, port.dedicated_gateway_port, port.protocol) for port in new.spec.ports}
    for port in old.spec.ports if old else ():
        if not port.is_http and (port.port, port.dedicated_gateway_port, port.protocol) not in kept:
            yield f"the connections to the removed port {port.port} of {new.service}"
