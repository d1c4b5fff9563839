# SPDX-License-Identifier: Apache-2.0
"""Refusals that EnvoyFilters answer for: which documents, and what stands in for what a gateway refused.

Pure. One gateway's memory: what it last accepted of each type, and which patched content it refused. That
content is replaced by what was accepted before until it changes, so that other services' routes go on, and a
gateway that restarts gets what it had. The same for an issuer's keys; other refusals aren't its business.

Envoy doesn't say which patch it refuses. Where several are new, all are replaced, and then tried one by one.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import base_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3 import route_components_pb2, route_pb2

from gtm.xds import issuers, scoped_filters
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, Resource, XdsSnapshot
from gtm.xds.resources.names import PATCHES_METADATA
from gtm.xds.resources.security import guarded_as
from gtm.xds.status import ClientStatus
from gtm.xds.tables import Host, Table, read_table, write_table

_KINDS = {
    LISTENER: listener_pb2.Listener,
    CLUSTER: cluster_pb2.Cluster,
    ROUTE: route_pb2.RouteConfiguration,
}
Unit = tuple[str, str, str]
"""Type, resource, and the virtual host, issuer or document's filters in it ('' = the resource itself)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Blame:
    """Refused content, the gateway's words, and the EnvoyFilters whose patches are new in it.

    Not `sure`: others were new beside them, so it is to be tried again alone.
    """

    content: bytes
    message: str
    documents: tuple[str, ...]
    sure: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """`accepted` is the last state of a type that the gateway took over wholly."""

    accepted: Mapping[str, Mapping[str, Resource]] = field(default_factory=dict)
    blamed: Mapping[Unit, Blame] = field(default_factory=dict)


def remember(memory: Memory, published: XdsSnapshot, client: ClientStatus) -> Memory:
    """Take in what a gateway said: types that it holds wholly, and what it refuses."""
    for kind in _KINDS:
        if kind in client.versions and published.of(kind):
            memory = _take_acceptance(memory, kind, published.of(kind))
        refusal = client.nacks.get(kind)
        for name, version in refusal.resources.items() if refusal else ():
            resource = published.of(kind).get(name)
            # Of an older one it says nothing: what is under way may be fine.
            if refusal and resource is not None and resource.version == version:
                holds = name in client.acknowledged.get(kind, {})
                memory = _take_refusal(memory, resource, refusal.message, holds=holds)
    return memory


def _take_acceptance(memory: Memory, kind: str, held: Mapping[str, Resource]) -> Memory:
    """What it holds is blamed no more, and of each resource the next suspect is to be tried alone."""
    blamed: dict[Unit, Blame] = {}
    tried: dict[str, tuple[str, ...]] = {}
    for unit, blame in memory.blamed.items():
        name = unit[1]
        if unit[0] == kind and name in held:
            if _content(held[name], unit) == blame.content:
                continue
            is_due = not blame.sure and (kind, name, "") not in memory.blamed
            if is_due and tried.setdefault(name, blame.documents) == blame.documents:
                continue
        blamed[unit] = blame
    return Memory(accepted={**memory.accepted, kind: held}, blamed=blamed)


def _take_refusal(memory: Memory, resource: Resource, message: str, *, holds: bool) -> Memory:
    """`holds`: the gateway has some version of it. Where it isn't known which, that one is left to serve."""
    kind, name = resource.type_url, resource.name
    known = memory.accepted.get(kind, {})
    before, found = known.get(name), dict[Unit, Blame]()
    if kind == ROUTE:
        found = _among_suspects(dict(_blame_hosts(resource, before, message)))
        if found and before is None and not holds and (kind, name, "") not in found:
            nothing = write_table(read_table(resource), {}).resource
            memory = replace(memory, accepted={**memory.accepted, kind: {**known, name: nothing}})
        return replace(memory, blamed={**memory.blamed, **found})
    if kind == LISTENER:
        found = dict(_blame_issuers(resource, message))
        if not found and (before is not None or not holds):
            found = dict(_blame_filters(resource, before, message))
    if not found:
        # It is refused with all stand-ins in it, so who was blamed for parts of it may be innocent.
        found = {
            unit: replace(one, sure=False)
            for unit, one in memory.blamed.items()
            if unit[:2] == (kind, name) and unit[2]
        }
        documents = _new_marks(_marks(kind, resource.body), _marks(kind, before.body) if before else {})
        if documents:
            found[kind, name, ""] = Blame(content=resource.body, message=message, documents=documents)
    return replace(memory, blamed={**memory.blamed, **found})


def _blame_issuers(listener: Resource, message: str) -> Iterator[tuple[Unit, Blame]]:
    for issuer in sorted(issuers.named_in(message)):
        if content := issuers.content(listener, issuer):
            blame = Blame(content=content, message=message, documents=(issuer.rpartition("/")[0],))
            yield (LISTENER, listener.name, issuer), blame


def _blame_filters(listener: Resource, before: Resource | None, message: str) -> Iterator[tuple[Unit, Blame]]:
    now, old = _marks(LISTENER, listener.body), _marks(LISTENER, before.body) if before else {}
    new = [document for document in sorted(now) if now[document] != old.get(document)]
    sure = before is not None and len(new) == 1
    for document in filter(scoped_filters.documents_in(listener).__contains__, new):
        blame = Blame(content=now[document].encode(), message=message, documents=(document,), sure=sure)
        yield (LISTENER, listener.name, document), blame


def _among_suspects(found: Mapping[Unit, Blame]) -> dict[Unit, Blame]:
    sure = len({blame.documents for blame in found.values()}) == 1
    return {unit: replace(blame, sure=sure) for unit, blame in found.items()}


def _blame_hosts(resource: Resource, before: Resource | None, message: str) -> Iterator[tuple[Unit, Blame]]:
    """Virtual hosts with patches that differ from those accepted; without one, what is around them."""
    known = read_table(before).hosts if before is not None else {}
    found = False
    for name, host in read_table(resource).hosts.items():
        old = known.get(name)
        documents = _new_marks(_host_marks(host), _host_marks(old) if old is not None else {})
        if documents and host != old:
            found = True
            yield (ROUTE, resource.name, name), Blame(content=host.body, message=message, documents=documents)
    documents = _new_marks(_marks(ROUTE, resource.body), _marks(ROUTE, before.body) if before else {})
    if documents and not found:
        yield (
            (ROUTE, resource.name, ""),
            Blame(content=_around(resource), message=message, documents=documents),
        )


def _new_marks(now: Mapping[str, str], before: Mapping[str, str]) -> tuple[str, ...]:
    """Documents that came or changed; all, where none did."""
    return tuple(sorted(name for name, mark in now.items() if before.get(name) != mark) or sorted(now))


def _marks(kind: str, body: bytes) -> Mapping[str, str]:
    return _read(_KINDS[kind].FromString(body).metadata)


def _host_marks(host: Host) -> Mapping[str, str]:
    return _read(route_components_pb2.VirtualHost.FromString(host.body).metadata)


def _read(metadata: base_pb2.Metadata) -> Mapping[str, str]:
    if PATCHES_METADATA not in metadata.filter_metadata:
        return {}
    fields = metadata.filter_metadata[PATCHES_METADATA].fields
    return {name: value.string_value for name, value in fields.items()}


def _around(resource: Resource) -> bytes:
    """A route configuration without its virtual hosts."""
    message = route_pb2.RouteConfiguration.FromString(resource.body)
    message.ClearField("virtual_hosts")
    body: bytes = message.SerializeToString(deterministic=True)
    return body


def stand_in(target: XdsSnapshot, memory: Memory) -> tuple[XdsSnapshot, Memory]:
    """The target with what was refused as it was accepted before; what has changed since is tried anew."""
    if not memory.blamed:
        return target, memory
    resources = {kind: dict(target.of(kind)) for kind in _KINDS}
    kept: dict[Unit, Blame] = {}
    # A listener is refused as a whole only once filters in it are exchanged, so these come first.
    for unit, blame in sorted(memory.blamed.items(), key=lambda item: not item[0][2]):
        kind, name, part = unit
        resource = resources[kind].get(name)
        if resource is None or _content(resource, unit) != blame.content:
            continue
        kept[unit] = blame
        before = memory.accepted.get(kind, {}).get(name)
        if kind == LISTENER and part:
            as_before = issuers.as_before if part.startswith(issuers.KIND) else scoped_filters.as_before
            resources[kind][name] = as_before(resource, part, before)
        elif kind != ROUTE and before is not None:
            resources[kind][name] = before
    for name, resource in target.of(ROUTE).items():
        hosts = [unit[2] for unit in kept if unit[:2] == (ROUTE, name)]
        before = memory.accepted.get(ROUTE, {}).get(name)
        if hosts and before is not None:
            resources[ROUTE][name] = _mixed(read_table(resource), read_table(before), hosts)
    changed = XdsSnapshot(position=target.position, resources={**target.resources, **resources})
    return (changed if kept else target), replace(memory, blamed=kept)


def _content(resource: Resource, unit: Unit) -> bytes | None:
    kind, _, part = unit
    if kind == LISTENER and part.startswith(issuers.KIND):
        return issuers.content(resource, part)
    if kind != ROUTE:
        return _marks(kind, resource.body).get(part, "").encode() if part else resource.body
    if not part:
        return _around(resource)
    found = read_table(resource).hosts.get(part)
    return found.body if found is not None else None


def _mixed(table: Table, before: Table, refused: list[str]) -> Resource:
    """The route configuration with refused virtual hosts as they were but for who may ask, or else out."""
    hosts = {name: host for name, host in table.hosts.items() if name not in refused}
    claimed = {domain for host in hosts.values() for domain in host.domains}
    for name in refused:
        old = before.hosts.get(name)
        body = guarded_as(old.body, table.hosts[name].body) if old is not None else None
        if old is not None and body is not None and not old.domains & claimed:
            hosts[name] = replace(old, body=body)
    return write_table(before if "" in refused else table, hosts).resource


def refused_resources(memory: Memory) -> Mapping[tuple[str, str], str]:
    """Type and name of what something else stands in for, and why."""
    return {(kind, name): blame.message for (kind, name, _), blame in memory.blamed.items()}


def blamed_documents(memory: Memory, kind: str) -> tuple[str, ...]:
    """Documents that answer for what is refused of a type."""
    blames = [blame for unit, blame in memory.blamed.items() if unit[0] == kind]
    named = [blame for blame in blames if blame.sure] or blames
    return tuple(sorted({name for blame in named for name in blame.documents}))
