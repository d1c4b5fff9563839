# SPDX-License-Identifier: Apache-2.0
"""Finds the parts of a change that the calls through gateways cannot test. Pure."""

from collections.abc import Collection, Iterator, Sequence

from gtm.control.writes.affected_services import MAX_NAMES
from gtm.control.writes.proposed_state import changes_behavior
from gtm.model.document import Document, GlobalService
from gtm.model.ids import DocumentKey
from gtm.model.recent_changes import ChangeScope
from gtm.model.world import World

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
    keys = [*(document.key for document in written), *keys_to_delete]
    unmeasured = [f"{_UNMEASURED_KINDS[key.kind]} {key}" for key in keys if key.kind in _UNMEASURED_KINDS]
    old, created, reconfigured = world.global_services(), [], []
    for service in (each for each in written if isinstance(each, GlobalService)):
        is_known = service.service in old or service.service in world.services
        (reconfigured if is_known else created).append(str(service.service))
        unmeasured += _unmeasured_parts(old.get(service.service), service)
    previewed = previewed or ChangeScope()
    return ChangeScope(
        created=tuple(created[:MAX_NAMES]),
        reconfigured=tuple(reconfigured[:MAX_NAMES]),
        losing=previewed.losing[:MAX_NAMES],
        lost_names=previewed.lost_names[:MAX_NAMES],
        unmeasured=(*previewed.unmeasured, *unmeasured[:MAX_NAMES]),
    )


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
