# SPDX-License-Identifier: Apache-2.0
"""Finds the access that an upgrade to this release would close.

The check runs in the client, because the managers of the previous release do not know its rules.
"""

from collections.abc import Iterable

import msgspec

from gtm import __version__
from gtm.api.client import ApiClient
from gtm.model.document import Document, GlobalService
from gtm.model.release import release_of
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.closed_access.report import unaccepted_closed_access
from gtm.policy.multicluster.implicit_services import IMPLIED_BY_ANNOTATION
from gtm.policy.translate.document_set import build_document_set
from gtm.store import codec

_TIMEOUT_S = 300.0


def is_older_release(version: str) -> bool:
    return release_of(version) < release_of(__version__)


async def runs_older_release(client: ApiClient) -> bool:
    """Return whether any running process awaits the upgrade."""
    processes = await client.get("witnesses")
    versions = [process["version"] for process in processes if process["heartbeat"]]
    return any(map(is_older_release, [(await client.get("status"))["version"], *versions]))


def closed_by_upgrade(documents: Iterable[Document]) -> list[ClosedAccess]:
    """Of two resources with one name, the later one counts."""
    by_key = {document.key: document for document in documents}
    return list(unaccepted_closed_access(build_document_set(list(by_key.values()))))


async def stored_documents(client: ApiClient) -> list[Document]:
    """Decode a backup as a manager would, because the loader may reject a resource that is stored."""
    records = (await client.get("backup", _TIMEOUT_S))["records"]
    stored = [codec.decode(key, msgspec.json.encode(record)) for key, record in records.items()]
    services = await client.get("documents", _TIMEOUT_S, kind="GlobalService", implied="true")
    implied = [
        GlobalService.model_validate(service)
        for service in services
        if IMPLIED_BY_ANNOTATION in service["metadata"]["annotations"]
    ]
    return [*(record for record in stored if isinstance(record, Document)), *implied]
