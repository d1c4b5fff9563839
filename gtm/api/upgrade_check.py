# SPDX-License-Identifier: Apache-2.0
"""Finds the access that an upgrade to this release would close.

The check runs in the client, because the managers of the previous release do not know its rules.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

import msgspec

from gtm import __version__
from gtm.api.client import ApiClient
from gtm.model.document import Document, GlobalService
from gtm.model.release import release_of
from gtm.model.report import ServiceReport
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.closed_access.released import ENFORCED_CAUSES
from gtm.policy.closed_access.report import is_in_effect, unaccepted_closed_access
from gtm.policy.costs.callers import is_client_only
from gtm.policy.multicluster.implicit_services import IMPLIED_BY_ANNOTATION
from gtm.policy.translate.document_set import GatewayUse, build_document_set
from gtm.store import codec

_TIMEOUT_S = 300.0


def is_older_release(version: str) -> bool:
    return release_of(version) < release_of(__version__)


async def runs_older_release(client: ApiClient) -> bool:
    """Return whether any running process awaits the upgrade."""
    processes = await client.get("witnesses")
    versions = [process["version"] for process in processes if process["heartbeat"]]
    return any(map(is_older_release, [(await client.get("status"))["version"], *versions]))


async def closed_by_upgrade(client: ApiClient, manifests: Sequence[Document] = ()) -> list[ClosedAccess]:
    """Return the closures that the minimum version does not enforce yet.

    Check the stored resources alone too, because the fleet runs them until the manifests are applied.
    """
    stored = await _stored_documents(client)
    has_gateways = bool(await client.get("gateways", _TIMEOUT_S))
    found: list[ClosedAccess] = []
    for documents in (stored, [*stored, *manifests]) if manifests else (stored,):
        by_key = {document.key: document for document in documents}
        resources = build_document_set(list(by_key.values()))
        resources = replace(resources, gateway_use=GatewayUse(has_gateways=has_gateways))
        found += (each for each in unaccepted_closed_access(resources) if each.cause not in ENFORCED_CAUSES)
    affected = {service for closed in found for service in closed.services}
    services = (each for each in stored if isinstance(each, GlobalService) and each.service in affected)
    use = replace(await _use_by(client, services), has_gateways=has_gateways)
    return [closed for closed in found if is_in_effect(closed, use)]


async def _use_by(client: ApiClient, services: Iterable[GlobalService]) -> GatewayUse:
    planned, bypassing, clusters = (await client.get("plan", _TIMEOUT_S))["services"], set(), {}
    for service in (each for each in services if str(each.service) in planned):
        reports = (await client.get(f"services/{service.service}", _TIMEOUT_S))["reports"]
        clusters[service.service] = frozenset(reports)
        if is_client_only(service.spec, msgspec.convert(reports, dict[str, ServiceReport]).values()):
            bypassing.add(service.service)
    return GatewayUse(bypassing_services=frozenset(bypassing), clusters_by_service=clusters)


async def _stored_documents(client: ApiClient) -> list[Document]:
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
