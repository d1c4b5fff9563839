# SPDX-License-Identifier: Apache-2.0
"""The HTTP handlers for trust bundles: their status, their contents, an on-demand refresh, and revocation.

The manager's `Federator` fetches and stores the bundles. An on-demand refresh is audited.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

import msgspec

from gtm.api.adapter import Routes, require_reason
from gtm.api.http.responses import UpstreamError
from gtm.api.schemas.fleet import TrustRow
from gtm.api.schemas.responses import TrustBundle
from gtm.control.errors import NotFound
from gtm.control.manager import Manager
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.model.errors import ConfigError
from gtm.model.ids import DocumentKey
from gtm.model.revocation_plan import RevocationPlan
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


routes = Routes()


@routes.get("federations")
async def federations(manager: Manager, federator: Federator | None) -> list[TrustRow]:
    """List the trust domains and the status of their bundles."""
    statuses = federator.bundle_statuses() if federator else []
    if statuses:
        statuses = with_failed_calls(statuses, manager.world)
    return [msgspec.convert(status.row(), TrustRow) for status in statuses]


@routes.get("bundles/{trust_domain}")
async def bundle(federator: Federator | None, trust_domain: str) -> TrustBundle:
    """Show a trust domain's bundle document, as text."""
    bundle = federator.bundle(trust_domain) if federator else None
    if bundle is None:
        raise NotFound(
            [(f"{trust_domain}: no bundle is known for this trust domain; see `gtm federation show`")]
        )
    return TrustBundle(trust_domain, bundle)


class RevocationRequest(msgspec.Struct, forbid_unknown_fields=True):
    """Body of `POST revocations`."""

    subject: str
    """`Cluster/NAME` or `Federation/NAME`."""
    reason: str = ""
    """The reason, for the audit log. It is required unless this is a dry run."""
    dry_run: bool = False
    """Only report what would close."""


@routes.post("revocations")
async def revoke(manager: Manager, body: RevocationRequest, actor: Actor) -> RevocationPlan:
    """Close the connections that a cluster or partner has open."""
    world = manager.world
    kind, _, name = body.subject.partition("/")
    if kind.title() not in {"Cluster", "Federation"} or not name:
        raise ConfigError([f"{body.subject[:100]}: expected Cluster/NAME or Federation/NAME"])
    if not world.gateways:
        raise ConfigError(["there are no gateways, so there are no connections to close"])
    subject = DocumentKey(kind.title(), "", name[:100])
    plan = revocations.plan_revocation(world, subject)
    if not body.dry_run:
        require_reason(body.reason, "revoking access")
        await revocations.revoke(manager, world, subject, actor)
    return plan


@routes.post("federations/{name}/refresh")
async def refresh(manager: Manager, federator: Federator | None, name: str, actor: Actor) -> TrustRow:
    """Fetch a trust bundle now."""
    if federator is None or not any(status.federation == name for status in federator.bundle_statuses()):
        raise NotFound([f"{name}: there is no such Federation in effect; see `gtm federation show`"])
    details = {"federation": name}
    await transactions.write_audit_record(manager.store, manager.world, actor, "refresh-bundle", details)
    try:
        status = await federator.refresh(name)
    except FetchFailed as error:
        raise UpstreamError(str(error)) from error
    if status is None:
        raise NotFound([f"{name}: was deleted during the refresh"])
    return msgspec.convert(status.row(), TrustRow)
