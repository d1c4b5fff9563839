# SPDX-License-Identifier: Apache-2.0
"""The HTTP handlers for trust bundles: their status, their contents, an on-demand refresh, and revocation.

The manager's `Federator` fetches and stores the bundles. An on-demand refresh is audited.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

import msgspec
from aiohttp import web

from gtm.api.handlers.changes import actor_of, require_reason
from gtm.api.http.responses import UpstreamError, json_response, read_body
from gtm.control.errors import NotFound
from gtm.control.manager_protocol import Manager
from gtm.control.writes import transactions
from gtm.model.errors import ConfigError
from gtm.model.ids import DocumentKey
lazy from gtm.control.writes import revocations
lazy from gtm.federation.fetch import FetchFailed
lazy from gtm.federation.status import with_failed_calls

if TYPE_CHECKING:
    from gtm.federation.status import TrustBundleStatus


class Federator(Protocol):
    """The part of a manager that maintains federated trust bundles."""

    def bundle_statuses(self) -> Sequence[TrustBundleStatus]:
        """Return the status of every trust domain's bundle, the local one first."""
        ...

    def bundle(self, trust_domain: str) -> str | None:
        """Return the SPIFFE bundle document in effect, or None if there is none."""
        ...

    async def refresh(self, federation_name: str) -> TrustBundleStatus | None:
        """Fetch one bundle now. Return None if there is no Federation with this name."""
        ...


class FederationReads:
    """The read-only federation handlers. `federator` is None if this process is not a manager."""

    def __init__(self, federator: Federator | None, manager: Manager | None = None) -> None:
        self._federator = federator
        self._manager = manager

    async def federations(self, _request: web.Request) -> web.Response:
        """List the trust domains and the status of their bundles."""
        statuses = self._federator.bundle_statuses() if self._federator else []
        if statuses and self._manager:
            statuses = with_failed_calls(statuses, self._manager.world)
        return json_response([status.row() for status in statuses])

    async def bundle(self, request: web.Request) -> web.Response:
        """Show a trust domain's bundle document, as text."""
        domain = request.match_info["trust_domain"]
        bundle = self._federator.bundle(domain) if self._federator else None
        if bundle is None:
            raise NotFound(
                [(f"{domain}: no bundle is known for this trust domain; see `gtm federation show`")]
            )
        return json_response({"trust_domain": domain, "bundle": bundle})


class RevocationRequest(msgspec.Struct, forbid_unknown_fields=True):
    """Body of `POST revocations`."""

    subject: str
    """`Cluster/NAME` or `Federation/NAME`."""
    reason: str = ""
    """The reason, for the audit log. It is required unless this is a dry run."""
    dry_run: bool = False
    """Only report what would close."""


class FederationChanges:
    """The handlers that refresh a bundle and revoke access. They need the operator role."""

    def __init__(self, manager: Manager, federator: Federator | None) -> None:
        self._manager = manager
        self._federator = federator

    async def revoke(self, request: web.Request) -> web.Response:
        """Close the connections that a cluster or partner has open."""
        body, world = await read_body(request, RevocationRequest), self._manager.world
        actor = actor_of(request, body.reason)
        kind, _, name = body.subject.partition("/")
        if kind.title() not in {"Cluster", "Federation"} or not name:
            raise ConfigError([f"{body.subject[:100]}: expected Cluster/NAME or Federation/NAME"])
        if not world.gateways:
            raise ConfigError(["there are no gateways, so there are no connections to close"])
        subject = DocumentKey(kind.title(), "", name[:100])
        plan = revocations.plan_revocation(world, subject)
        if not body.dry_run:
            require_reason(body.reason, "revoking access")
            await revocations.revoke(self._manager, world, subject, actor)
        return json_response(plan)

    async def refresh(self, request: web.Request) -> web.Response:
        """Fetch a trust bundle now."""
        actor = actor_of(request, "")
        name = request.match_info["name"]
        if self._federator is None or not any(
            status.federation == name for status in self._federator.bundle_statuses()
        ):
            raise NotFound([f"{name}: there is no such Federation in effect; see `gtm federation show`"])
        details = {"federation": name}
        await transactions.write_audit_record(
            self._manager.store, self._manager.world, actor, "refresh-bundle", details
        )
        try:
            status = await self._federator.refresh(name)
        except FetchFailed as error:
            raise UpstreamError(str(error)) from error
        if status is None:
            raise NotFound([f"{name}: was deleted during the refresh"])
        return json_response(status.row())
