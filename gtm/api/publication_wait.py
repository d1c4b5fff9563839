# SPDX-License-Identifier: Apache-2.0
"""Waits until the servers of all DnsPublications have the current plan."""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

import msgspec

from gtm.model.errors import GtmError

_POLL_S = 2.0
"""Each poll reads the whole zone."""


class PublicationApi(Protocol):
    """The part of `ApiClient` that the wait uses."""

    async def get(self, path: str, /) -> object: ...

    async def post(self, path: str, body: object) -> object: ...


class _Publication(msgspec.Struct):
    name: str
    state: str
    zone: str = ""
    min_ttl_s: float = 0.0


class _Change(msgspec.Struct):
    name: str
    before: object


class _Proposal(msgspec.Struct):
    changes: list[_Change]
    held: list[_Change]
    following: tuple[str, ...] = ()
    stale: tuple[str, ...] = ()
    propagating: object = False
    services: dict[str, str] = {}


async def wait_until_published(
    client: PublicationApi,
    on_progress: Callable[[str], None],
    hosts_by_service: Mapping[str, Sequence[str]] | None = None,
) -> list[float]:
    """Return each provider's minimum TTL. A server can be down, or another node can write it.

    With `hosts_by_service`, only the records of those services are awaited.
    """
    publications = msgspec.convert(await client.get("publications"), list[_Publication])
    accepted = [publication for publication in publications if publication.state != "refused"]
    if hosts_by_service:
        names = [f".{host}" for hosts in hosts_by_service.values() for host in hosts]
        accepted = [entry for entry in accepted if any(name.endswith(f".{entry.zone}") for name in names)]
    for publication in accepted:
        while reason := await _unpublished_reason(client, publication.name, hosts_by_service or ()):
            on_progress(f"waiting for DnsPublication {publication.name}: {reason}")
            await asyncio.sleep(_POLL_S)
    return [publication.min_ttl_s for publication in accepted]


async def _unpublished_reason(
    client: PublicationApi, publication_name: str, services: Collection[str]
) -> str:
    """Return why a publication's server may not have the plan, or an empty string."""
    try:
        response = await client.post(f"publications/{publication_name}", {"dry_run": True})
    except GtmError as error:
        return str(error)
    proposal = msgspec.convert(response, _Proposal)
    frozen = [change for change in proposal.held if change.name not in proposal.following]
    names = [change.name for change in (*proposal.changes, *frozen) if change.before]
    names += proposal.stale
    if services:
        unrelated = {name for name, service in proposal.services.items() if service not in services}
        names = [name for name in names if name not in unrelated]
    if names:
        return f"{names[0]} still has its old records"
    return "the provider is still propagating a change" if proposal.propagating else ""
