# SPDX-License-Identifier: Apache-2.0
"""Waits until the servers of all DnsPublications have the current plan."""

import asyncio
from collections.abc import Callable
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
    min_ttl_s: float = 0.0


class _Change(msgspec.Struct):
    name: str
    before: object


class _Proposal(msgspec.Struct):
    changes: list[_Change]
    held: list[_Change]
    stale: tuple[str, ...] = ()
    propagating: object = False


async def wait_until_published(client: PublicationApi, on_progress: Callable[[str], None]) -> list[float]:
    """Return each provider's minimum TTL. A server can be down, or another node can write it."""
    publications = msgspec.convert(await client.get("publications"), list[_Publication])
    accepted = [publication for publication in publications if publication.state != "refused"]
    for publication in accepted:
        while reason := await _unpublished_reason(client, publication.name):
            on_progress(f"waiting for DnsPublication {publication.name}: {reason}")
            await asyncio.sleep(_POLL_S)
    return [publication.min_ttl_s for publication in accepted]


async def _unpublished_reason(client: PublicationApi, publication_name: str) -> str:
    """Return why a publication's server may not have the plan, or an empty string."""
    try:
        response = await client.post(f"publications/{publication_name}", {"dry_run": True})
    except GtmError as error:
        return str(error)
    proposal = msgspec.convert(response, _Proposal)
    names = [change.name for change in (*proposal.changes, *proposal.held) if change.before]
    names += proposal.stale
    if names:
        return f"{names[0]} still has its old records"
    return "the provider is still propagating a change" if proposal.propagating else ""
