# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` that checks groups and DNS-only services with `routing.singleActive`."""

from collections.abc import Iterator

from gtm.model.document import GlobalService
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet

_PATH = "spec.routing.singleActive"
_MAX_GROUP_SIZE = 50
"""One etcd transaction moves a whole group."""


def single_active_services(resources: DocumentSet) -> Iterator[Finding]:
    """Reports a group whose services disagree on `singleActive`, and clients that no gateway can fence."""
    groups: dict[tuple[str, str], list[GlobalService]] = {}
    for service in resources.services:
        spec = service.spec
        if spec.group:
            groups.setdefault((service.service.namespace, spec.group), []).append(service)
        if spec.routing.single_active and (spec.targets or spec.headless):
            message = "DNS answers with one cluster, but cannot close connections or clear clients' caches"
            yield finding_on(Severity.INFO, service, _PATH, message, "a passive database must reject writes")
    for (_, name), members in groups.items():
        yield from _check_group(name, members)


def _check_group(name: str, members: list[GlobalService]) -> Iterator[Finding]:
    first = next((service for service in members if service.spec.routing.single_active), None)
    if first is None:
        return
    mode = first.spec.routing.single_active
    for service in members:
        if service.spec.routing.single_active != mode:
            message = f"group {name} shares one active cluster, and {first.service} has singleActive: {mode}"
            yield finding_on(
                Severity.ERROR, service, _PATH, message, "set the same value, or leave the group"
            )
    if len(members) > _MAX_GROUP_SIZE:
        message = f"group {name} has {len(members)} single-active services; the limit is {_MAX_GROUP_SIZE}"
        yield finding_on(Severity.ERROR, first, "spec.group", message, "split the group")
