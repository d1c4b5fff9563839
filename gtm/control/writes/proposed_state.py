# SPDX-License-Identifier: Apache-2.0
"""Derives the states that a planner sees before and after a change of resources. Pure."""

from collections.abc import Collection, Sequence

from gtm.model.document import AuthorizationPolicy, Cluster, Document
from gtm.model.ids import DocumentKey
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.policy.multicluster.implicit_services import ImplicitServiceState, add_implicit_services, is_implied


def states_around(
    world: World, documents_to_write: Sequence[Document], keys_to_delete: Collection[DocumentKey]
) -> tuple[World, World]:
    """Return the state before a change and the state after it, each with its own implicit services.

    An implicit service replaces a deleted GlobalService that clusters still export. A new resource is younger
    than every stored one, so it loses conflicts.
    """
    documents = {key: document for key, document in world.documents.items() if not is_implied(document)}
    created = {key: revision for key, revision in world.created.items() if key in documents}
    reports = world.services if world.stored_services is None else world.stored_services
    before = world.evolve(
        documents=Map(documents), created=Map(created), services=reports, stored_services=None
    )
    next_revision = max(world.position.revision, max(created.values(), default=0)) + 1
    for key in keys_to_delete:
        documents.pop(key, None)
        created.pop(key, None)
    for document in documents_to_write:
        if document.key not in documents:
            created[document.key] = next_revision
        documents[document.key] = document
    after = before.evolve(documents=Map(documents), created=Map(created))
    implied_before = add_implicit_services(before, ImplicitServiceState())
    implied_after = add_implicit_services(after, implied_before)
    return _with_implied(before, implied_before), _with_implied(after, implied_after)


def changes_behavior(old: Document | None, new: Document) -> bool:
    """Return whether writing `new` can affect traffic. Most annotations cannot."""
    if old is None or isinstance(new, AuthorizationPolicy):
        return old != new
    if isinstance(old, Cluster) and isinstance(new, Cluster) and old.private_ranges != new.private_ranges:
        return True
    return (old.spec, old.metadata.labels) != (new.spec, new.metadata.labels)


def _with_implied(world: World, implied: ImplicitServiceState) -> World:
    return world.evolve(
        documents=implied.all_documents,
        created=implied.create_revisions,
        services=implied.reports_by_service,
        stored_services=world.services,
    )
