# SPDX-License-Identifier: Apache-2.0
"""Syncs one publication to a primary server with dynamic updates (RFC 2136).

The zone's contents are cached. This is safe because every update has its registry records as prerequisites. A
recheck transfers the zone again if its serial changed.
"""

import asyncio
from collections.abc import Callable

from gtm.dns.protocol.name import name_from_text
from gtm.dns.publish.desired import PublicationInputs, desired_records
from gtm.dns.publish.diff import apply, compare
from gtm.dns.publish.report import Proposal, PublishFault, proposal_of
from gtm.dns.publish.rfc2136_client import ZoneServer
from gtm.dns.publish.txt_registry import ZoneContents
from gtm.model.document import DnsPublicationSpec, Rfc2136Part

_ATTEMPTS = 3


class ServerPublication:
    def __init__(self, spec: DnsPublicationSpec, settings: Rfc2136Part) -> None:
        self._spec = spec
        self._server = ZoneServer(name_from_text(spec.zone + ".").lower(), settings)
        self._cached_contents: ZoneContents | None = None
        self._serial: int | None = None

    def clear_cache(self) -> None:
        """Clear the cached zone, because another process may have changed it."""
        self._cached_contents = None

    async def publish(
        self,
        inputs: PublicationInputs,
        *,
        recheck: bool = False,
        dry_run: bool = False,
        allow_mass_deletion: bool = False,
        may_write: Callable[[], bool],
    ) -> Proposal:
        """Sync the zone with `inputs`, or with `dry_run` only return the changes. Raises PublishFault."""
        desired = await asyncio.to_thread(desired_records, self._spec, inputs)
        for _ in range(_ATTEMPTS):
            contents = await self._contents(check_serial=recheck or dry_run)
            diff = compare(
                desired.names,
                contents,
                owner_id=self._spec.owner,
                registry_label=self._spec.registry_label,
                adopt_existing=self._spec.adopt,
                allow_mass_deletion=allow_mass_deletion,
            )
            if dry_run:
                return proposal_of(diff, desired.findings, was_written=False)
            self._cached_contents = None  # until the outcome is known
            applied, conflicting = await self._server.write(diff.changes, may_write=may_write)
            if not conflicting:
                self._cached_contents = apply(contents, tuple(applied))
                return proposal_of(diff, desired.findings, was_written=True)
        names = f"{len(conflicting)} of {len(diff.changes)}"
        raise PublishFault(f"{names} changes conflicted with another writer {_ATTEMPTS} times in a row")

    async def _contents(self, *, check_serial: bool) -> ZoneContents:
        if self._cached_contents is not None and check_serial and await self._server.serial() != self._serial:
            self._cached_contents = None
        if self._cached_contents is None:
            self._serial, self._cached_contents = await self._server.read()
        return self._cached_contents
