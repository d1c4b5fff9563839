# SPDX-License-Identifier: Apache-2.0
"""Finds the access that an upgrade to this release would close.

The check runs in the client, because the managers of the previous release do not know its rules.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

import msgspec

from gtm import __version__
from gtm.api.client import ApiClient
from gtm.api.vm_gateways import read_vm_gateway_addresses
from gtm.model.document import Document, GlobalService
from gtm.model.ids import ClusterName
from gtm.model.persistent_map import Map
from gtm.model.public_https import ListenersWithoutHttps, PublicHttps, listeners_without_https
from gtm.model.release import release_of
from gtm.model.report import ClusterProfile, ServiceReport
from gtm.model.world import World
from gtm.policy.closed_access.private_ranges import find_public_clusters
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.closed_access.report import is_in_effect, unaccepted, unaccepted_closed_access
from gtm.policy.costs.callers import is_client_only
from gtm.policy.multicluster.implicit_services import IMPLIED_BY_ANNOTATION
from gtm.policy.translate.document_set import GatewayUse, build_document_set
from gtm.store import codec
from gtm.xds.findings import failing_patches

_TIMEOUT_S = 300.0


def is_older_release(version: str) -> bool:
    return release_of(version) < release_of(__version__)


async def runs_older_release(client: ApiClient) -> bool:
    """Return whether any running process awaits the upgrade."""
    processes = await client.get("witnesses")
    versions = [process["version"] for process in processes if process["heartbeat"]]
    return any(map(is_older_release, [(await client.get("status"))["version"], *versions]))


async def closed_by_upgrade(
    client: ApiClient,
    manifests: Sequence[Document] = (),
    installed_https: Mapping[ClusterName, PublicHttps] | None = None,
) -> list[ClosedAccess]:
    """Check the stored resources alone too, because the fleet runs them until the manifests are applied.

    `installed_https` describes the public listeners whose settings the caller knows.
    """
    stored = await _stored_documents(client)
    has_gateways = bool(await client.get("gateways", _TIMEOUT_S))
    addresses = await read_vm_gateway_addresses(client)
    listeners = await _listeners_without_https(client, installed_https or {})
    found: list[ClosedAccess] = []
    for documents in (stored, [*stored, *manifests]) if manifests else (stored,):
        by_key = {document.key: document for document in documents}
        resources = build_document_set(list(by_key.values()))
        resources = replace(
            resources, gateway_use=GatewayUse(has_gateways=has_gateways, listeners_without_https=listeners)
        )
        found += unaccepted_closed_access(resources)
        found += unaccepted(find_public_clusters(resources, addresses))
        found += unaccepted(_invalid_filters(World(documents=Map(by_key))))
    affected = {service for closed in found for service in closed.services}
    services = (each for each in stored if isinstance(each, GlobalService) and each.service in affected)
    use = replace(await _use_by(client, services), has_gateways=has_gateways)
    return [closed for closed in found if is_in_effect(closed, use)]


def _invalid_filters(world: World) -> Iterator[ClosedAccess]:
    """Only a build of the gateways' configuration shows which patches are invalid."""
    for key, finding in failing_patches(world):
        yield ClosedAccess(
            cause="invalid-filter",
            resource=world.documents[key],
            field_path=finding.path,
            message=finding.message,
            fix="correct or delete the patch",
            services=(),
        )


async def _listeners_without_https(
    client: ApiClient, installed: Mapping[ClusterName, PublicHttps]
) -> ListenersWithoutHttps:
    """The plan lists each cluster's gateways as its profile does."""
    profiles = msgspec.convert((await client.get("plan", _TIMEOUT_S))["clusters"], dict[str, ClusterProfile])
    listeners = (
        (cluster, installed.get(cluster, https) if https is PublicHttps.UNKNOWN else https)
        for cluster, https in listeners_without_https(profiles)
    )
    return frozenset(listener for listener in listeners if listener[1] is not PublicHttps.ALWAYS)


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
