# SPDX-License-Identifier: Apache-2.0
"""The HTTP handlers for DNS publications: their status, dry runs, and publishing on demand.

`gtm.dns.publish` does the writing. Followers can publish as well as the leader, because updates are
conditional. A forced removal of names that are pending deletion is audited before it is made.
"""

from collections.abc import Sequence
from typing import Protocol

from gtm.api.adapter import Routes
from gtm.api.handlers.changes import DryRunRequest
from gtm.api.http.responses import UpstreamError
from gtm.api.schemas.publications import PublicationView
from gtm.control.errors import NotFound
from gtm.control.manager import Manager
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.dns.publish.report import Proposal
from gtm.model.errors import ConfigError, GtmError


class RunDnsPublication(Protocol):
    """One publication, bound to its target and its current input."""

    async def __call__(self, *, dry_run: bool, force: bool) -> Proposal:
        """Publish, or only plan with `dry_run`, and return the changes. Raises GtmError on failure."""
        ...


class Publisher(Protocol):
    """The part of a manager that publishes to external DNS."""

    def views(self) -> Sequence[PublicationView]:
        """Return all publications, sorted by name."""
        ...

    def publish_function(self, publication_name: str) -> RunDnsPublication | None:
        """Return the publication with this name, or None if there is none."""
        ...

    def reconcile_now(self, publication_name: str) -> None:
        """Reconcile a publication with its target now."""
        ...


class PublishOnce(DryRunRequest):
    """Body of `POST publications/{name}`."""


routes = Routes()


@routes.get("publications")
async def publications(publisher: Publisher | None) -> list[PublicationView]:
    """List the DNS publications."""
    return list(publisher.views()) if publisher else []


@routes.post("publications/{name}")
async def publish(
    manager: Manager, publisher: Publisher | None, name: str, body: PublishOnce, actor: Actor | None
) -> Proposal:
    """Publish now. With `dry_run`, only report the changes."""
    if publisher is None:
        raise NotFound([f"{manager.name} publishes nothing; ask a manager"])
    publish_once = publisher.publish_function(name)
    if publish_once is None:
        raise NotFound([f"{name}: there is no such DnsPublication; see `gtm get DnsPublication`"])
    if actor is not None and body.force:
        details = {"publication": name}
        await transactions.write_audit_record(manager.store, manager.world, actor, "publish", details)
    try:
        result = await publish_once(dry_run=body.dry_run, force=body.force)
    except ConfigError:
        raise
    except GtmError as error:
        raise UpstreamError(str(error)) from error
    if not body.dry_run:
        publisher.reconcile_now(name)
    return result
