# SPDX-License-Identifier: Apache-2.0
"""Reports the routes to wildcard ServiceEntry hosts that gateways do not follow."""

from collections.abc import Iterator

from gtm.model.document import VirtualService
from gtm.policy.finding import Finding, Severity
from gtm.policy.index.hosts import MESH, host_covers
from gtm.policy.translate.document_set import DocumentSet


def wildcard_destinations(resources: DocumentSet) -> Iterator[Finding]:
    """Reports a route or mirror to a wildcard ServiceEntry host from anywhere but that host's own callers."""
    wildcards = {host for entry in resources.service_entries for host in entry.spec.hosts if "*" in host}
    if not wildcards:
        return
    for document in resources.virtual_services:
        for path, host, is_mirror in _destinations(document):
            is_own = all(host_covers(host, own_host) for own_host in document.spec.hosts)
            if host in wildcards and (is_mirror or not is_own or set(document.spec.gateways) - {MESH}):
                yield Finding(
                    severity=Severity.WARNING,
                    document=str(document.key),
                    path=path,
                    message=f"only internal callers of a name below {host} can reach it; mirrors and other "
                    "requests cannot",
                    hint="route to a ServiceEntry with a full host name",
                )


def _destinations(document: VirtualService) -> Iterator[tuple[str, str, bool]]:
    """Yield the path and host of each destination, and whether it is a mirror."""
    for index, route in enumerate(document.spec.http):
        path = f"spec.http[{index}]"
        yield from ((path, target.destination.host, False) for target in route.route)
        mirrors = [route.mirror, *(mirror.destination for mirror in route.mirrors or ())]
        yield from ((path, mirror.host, True) for mirror in mirrors if mirror is not None)
    for kind, routes in (("tcp", document.spec.tcp), ("tls", document.spec.tls)):
        for index, connection_route in enumerate(routes or ()):
            yield from (
                (f"spec.{kind}[{index}]", target.destination.host, False) for target in connection_route.route
            )
