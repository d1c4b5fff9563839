# SPDX-License-Identifier: Apache-2.0
"""The record of an unfinished takeover or rejoin. It exists from the first change to the last."""

from typing import Literal

import msgspec

from gtm.model.lineage import Lineage
from gtm.takeover.host import MemberHost, RecoveryError


class Journal(msgspec.Struct, frozen=True, kw_only=True):
    procedure: Literal["takeover", "rejoin"]
    lineage: Lineage
    """The lineage that a rejoin joins. For a takeover, it holds only the new ID."""
    snapshot_file: str = ""
    seed_file: str = ""
    """The file with the keys that a takeover writes to an empty member."""
    known_lineages: tuple[Lineage, ...] = ()
    """The lineages that a takeover supersedes although its store may not know them."""
    lost_changes: tuple[str, ...] | None = None
    """None until a rejoin has read the old data."""


async def read_journal(host: MemberHost) -> Journal | None:
    text = await host.read_journal()
    try:
        return msgspec.json.decode(text, type=Journal) if text else None
    except msgspec.DecodeError as error:
        raise RecoveryError(f"{host.site}: the recovery journal is unreadable: {error}") from error


async def write_journal(host: MemberHost, journal: Journal | None) -> None:
    await host.write_journal(msgspec.json.encode(journal).decode() if journal else "")
