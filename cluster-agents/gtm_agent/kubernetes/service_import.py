# SPDX-License-Identifier: Apache-2.0
"""Builds the objects of an imported service (KEP-1645, "Importing Services" and "Tracking Endpoints").

An import has a ServiceImport, a Service without a selector whose address is the clusterset IP, and
EndpointSlices for each source cluster. The slices of a headless service list its endpoints. Other slices list
the local gateways, which apply the traffic split.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from ipaddress import ip_address

import msgspec

from gtm.kubernetes.objects import KubernetesObject
from gtm.model.ids import ServiceKey
from gtm.model.multicluster_service import (
    DirectEndpoints,
    GatewayAddressesOnPort,
    ImportedPort,
    ImportedService,
)
from gtm_agent.kubernetes.service_export import KubeStatusCondition, with_transition_time

JsonObject = dict[str, object]
GROUP = "multicluster.x-k8s.io"
IMPORTED_LABEL = "gtm.internal/imported"
"""Label on every object that the agent writes. Other ServiceImports are left alone."""
CONTENT_HASH_ANNOTATION = "gtm.internal/written"
"""Annotation with a hash of the written content, which detects removed fields."""
MANAGED_BY = "agent.gtm.internal"
MAX_ENDPOINTS_PER_SLICE = 500
SERVICE_NAME = "multicluster.kubernetes.io/service-name"
_MAX_NAME = 63
_NO_IP = "None"


class ImportedObject(KubernetesObject, frozen=True, rename="camel"):
    """An object that the agent manages, as the API server returns it."""

    spec: object = None
    status: object = None
    address_type: object = None
    ports: object = None
    """The `ports` of an EndpointSlice, or None for other kinds."""
    endpoints: object = None
    """The `endpoints` of an EndpointSlice, or None for other kinds."""

    @property
    def is_headless(self) -> bool:
        return self._spec.get("clusterIP") == _NO_IP

    @property
    def addresses(self) -> JsonObject:
        """Return the Service's addresses as ServiceImport fields. The result is empty until it has one."""
        fields = {"ips": self._spec.get("clusterIPs"), "ipFamilies": self._spec.get("ipFamilies")}
        return {name: value for name, value in fields.items() if value and not self.is_headless}

    @property
    def families(self) -> list[str]:
        """Return the Service's IP families: `IPv4`, `IPv6` or both."""
        families = self._spec.get("ipFamilies")
        return families if isinstance(families, list) else []

    @property
    def conditions(self) -> tuple[KubeStatusCondition, ...]:
        """Return the status conditions, or none if they are unreadable."""
        conditions = self.status.get("conditions") if isinstance(self.status, dict) else None
        try:
            return msgspec.convert(conditions or (), tuple[KubeStatusCondition, ...])
        except msgspec.ValidationError:
            return ()

    @property
    def _spec(self) -> JsonObject:
        return self.spec if isinstance(self.spec, dict) else {}


class ImportObjectKind(StrEnum):
    """The kinds of object in an import, in creation order."""

    ROOT = "serviceimports"
    SERVICE = "services"
    SLICE = "endpointslices"


LocalEgressEndpoints = Sequence[GatewayAddressesOnPort] | None
"""The local gateways' egress endpoints. None means that callers use other clusters' public listeners."""
ImportObjectsByKind = Mapping[ImportObjectKind, Mapping[str, ImportedObject]]
"""The existing objects of one import, by kind and name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportWrite:
    """One write. It deletes the object if `manifest` is None, and creates it if `existing` is None."""

    kind: ImportObjectKind
    name: str
    manifest: JsonObject | None = None
    existing: ImportedObject | None = None

    @property
    def dedup_key(self) -> tuple[ImportObjectKind, str, str]:
        """Return a key that is equal for identical writes."""
        return (
            self.kind,
            self.name,
            _annotations(self.manifest)[CONTENT_HASH_ANNOTATION] if self.manifest else "",
        )


def plan_import_writes(
    key: ServiceKey,
    service_import: ImportedService | None,
    existing_objects: ImportObjectsByKind,
    egress_endpoints: LocalEgressEndpoints,
    service_import_crd_version: str,
) -> Iterator[ImportWrite]:
    """Yield the next writes; more may follow. `service_import` is None if no cluster exports the
    service.

    While no local gateway is ready, the slices are left unchanged.
    """
    wanted = (
        _wanted_manifests(key, service_import, existing_objects, egress_endpoints, service_import_crd_version)
        if service_import
        else {}
    )
    is_waiting = service_import is not None and _waits_for_gateway(service_import, egress_endpoints)
    for kind in ImportObjectKind:
        objects = existing_objects[kind]
        manifests = wanted.get(kind, {})
        if not (is_waiting and kind is ImportObjectKind.SLICE):
            for name in objects.keys() - manifests.keys():
                yield ImportWrite(kind=kind, name=name, existing=objects[name])
        for name, manifest in manifests.items():
            current = objects.get(name)
            if current is None or not is_up_to_date(current, manifest):
                must_recreate = (
                    current is not None
                    and kind is ImportObjectKind.SERVICE
                    and _needs_recreation(current, manifest)
                )
                yield ImportWrite(
                    kind=kind, name=name, manifest=None if must_recreate else manifest, existing=current
                )


def _waits_for_gateway(service_import: ImportedService, egress_endpoints: LocalEgressEndpoints) -> bool:
    """Return whether the import needs a local gateway and none is ready."""
    return not service_import.headless and egress_endpoints == ()


def _needs_recreation(existing: ImportedObject, desired_manifest: JsonObject) -> bool:
    """Return whether the Service must be recreated, because being headless is immutable."""
    spec = desired_manifest["spec"]
    return isinstance(spec, dict) and existing.is_headless is not (spec.get("clusterIP") == _NO_IP)


def _wanted_manifests(
    key: ServiceKey,
    service_import: ImportedService,
    existing_objects: ImportObjectsByKind,
    egress_endpoints: LocalEgressEndpoints,
    service_import_crd_version: str,
) -> dict[ImportObjectKind, dict[str, JsonObject]]:
    import_object = existing_objects[ImportObjectKind.ROOT].get(key.name)
    derived_service = existing_objects[ImportObjectKind.SERVICE].get(derived_service_name(key.name))
    wanted: dict[ImportObjectKind, dict[str, JsonObject]] = {}
    if import_object is not None:
        owner = owner_reference_to(import_object, service_import_crd_version)
        wanted[ImportObjectKind.SERVICE] = {
            derived_service_name(key.name): build_service(key, service_import, owner)
        }
        wanted[ImportObjectKind.SLICE] = build_slices(key, service_import, owner, egress_endpoints)
    has_slices = bool(
        wanted.get(ImportObjectKind.SLICE)
        or (_waits_for_gateway(service_import, egress_endpoints) and existing_objects[ImportObjectKind.SLICE])
    )
    addresses = (
        derived_service.addresses if derived_service is not None and not service_import.headless else {}
    )
    status: JsonObject = {
        "clusters": [{"cluster": name} for name in service_import.clusters],
        "endpointSliceObjects": "Present" if has_slices else "Absent",
        "conditions": [
            _ready_condition(
                service_import,
                derived_service,
                existing_objects[ImportObjectKind.SLICE].values() if has_slices else None,
            )
        ],
    }
    return wanted | {
        ImportObjectKind.ROOT: {
            key.name: build_service_import(key, service_import, service_import_crd_version, addresses, status)
        }
    }


def _ready_condition(
    service_import: ImportedService,
    derived_service: ImportedObject | None,
    existing_slices: Iterable[ImportedObject] | None,
) -> JsonObject:
    """Return the `Ready` condition: whether the objects that route to the service exist.

    `existing_slices` is None if there will be no slices. The condition ignores the service's health, slice
    updates, and the endpoints of a headless service.
    """
    families = {endpoint_slice.address_type for endpoint_slice in existing_slices or ()}
    reason, message = "Ready", ""
    if derived_service is None or derived_service.is_headless is not service_import.headless:
        reason, message = "Pending", "its Service has not been created yet"
    elif service_import.headless:
        pass
    elif existing_slices is None:
        reason, message = "NoGateway", "no ready gateway routes to any of its ports"
    elif not families:
        reason, message = "Pending", "its EndpointSlices have not been created yet"
    elif families.isdisjoint(derived_service.families):
        reason = "IPFamilyNotSupported"
        message = (
            f"no gateway has an {' or '.join(derived_service.families)} address, which this cluster's "
            "Services require"
        )
    return {"type": "Ready", "status": str(reason == "Ready"), "reason": reason, "message": message}


def with_transition_times(
    manifest: JsonObject, existing: ImportedObject | None, now_timestamp: str
) -> JsonObject:
    """Add transition times to the object's conditions. They are not part of the hash."""
    status = manifest.get("status")
    if not isinstance(status, dict):
        return manifest
    existing_conditions = existing.conditions if existing else ()
    before = {condition.type: condition for condition in existing_conditions}
    desired = msgspec.convert(status["conditions"], tuple[KubeStatusCondition, ...])
    conditions = [
        with_transition_time(condition, before.get(condition.type), now_timestamp) for condition in desired
    ]
    return {**manifest, "status": {**status, "conditions": msgspec.to_builtins(conditions)}}


def derived_service_name(import_name: str) -> str:
    """Return the name of an import's Service: gtm-NAME, truncated and hashed if it is too long."""
    full_name = f"gtm-{import_name}"
    digest = hashlib.sha256(import_name.encode()).hexdigest()[:8]
    return full_name if len(full_name) <= _MAX_NAME else f"{full_name[: _MAX_NAME - 9].rstrip('-')}-{digest}"


def build_service_import(
    key: ServiceKey,
    service_import: ImportedService,
    service_import_crd_version: str,
    address_fields: JsonObject,
    status: JsonObject,
) -> JsonObject:
    """Build the ServiceImport with the `address_fields` of its Service."""
    policies = {
        "ipFamilies": list(service_import.ip_families),
        "internalTrafficPolicy": service_import.internal_traffic_policy,
        "trafficDistribution": service_import.traffic_distribution,
    }
    spec: JsonObject = {
        "type": "Headless" if service_import.headless else "ClusterSetIP",
        "ports": [_port(port, port.name) for port in service_import.ports],
        **_affinity(service_import),
        **{name: value for name, value in policies.items() if value},
        **address_fields,
    }
    return _with_content_hash(
        {
            "apiVersion": f"{GROUP}/{service_import_crd_version}",
            "kind": "ServiceImport",
            "metadata": {
                "namespace": key.namespace,
                "name": key.name,
                "labels": {**service_import.labels, IMPORTED_LABEL: "true"},
                "annotations": dict(service_import.annotations),
            },
            "spec": spec,
            "status": status,
        }
    )


def build_service(
    key: ServiceKey, service_import: ImportedService, owner_reference: JsonObject
) -> JsonObject:
    """Build the Service through which callers reach the import."""
    spec: JsonObject = {
        "ports": [_port(port, _port_name(port, service_import)) for port in service_import.ports],
        **_affinity(service_import),
    }
    if service_import.headless:
        spec["clusterIP"] = _NO_IP
    name = derived_service_name(key.name)
    return _with_content_hash(
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": _metadata(
                key.namespace, name, owner_reference, {IMPORTED_LABEL: "true", SERVICE_NAME: key.name}
            ),
            "spec": spec,
        }
    )


def build_slices(
    key: ServiceKey,
    service_import: ImportedService,
    owner_reference: JsonObject,
    egress_endpoints: LocalEgressEndpoints,
) -> dict[str, JsonObject]:
    """Build the EndpointSlices by name. Each has one source cluster and one IP family."""
    manifests = {}
    for cluster in service_import.clusters:
        gateway_ports = (
            service_import.public.get(cluster, ()) if egress_endpoints is None else egress_endpoints
        )
        contents = (
            _direct_slices(service_import, service_import.direct.get(cluster))
            if service_import.headless
            else _gateway_slices(service_import, gateway_ports)
        )
        for family, number, ports, endpoints in contents:
            name = f"{derived_service_name(key.name)}-{cluster}-{family.lower()}-{number}"
            labels = {
                IMPORTED_LABEL: "true",
                "kubernetes.io/service-name": derived_service_name(key.name),
                SERVICE_NAME: key.name,
                "multicluster.kubernetes.io/source-cluster": cluster,
                "endpointslice.kubernetes.io/managed-by": MANAGED_BY,
            }
            manifests[name] = _with_content_hash(
                {
                    "apiVersion": "discovery.k8s.io/v1",
                    "kind": "EndpointSlice",
                    "metadata": _metadata(key.namespace, name, owner_reference, labels),
                    "addressType": family,
                    "ports": ports,
                    "endpoints": endpoints,
                }
            )
    return manifests


def owner_reference_to(import_object: ImportedObject, service_import_crd_version: str) -> JsonObject:
    """Return the owner reference that deletes an object with its ServiceImport."""
    return {
        "apiVersion": f"{GROUP}/{service_import_crd_version}",
        "kind": "ServiceImport",
        "name": import_object.metadata.name,
        "uid": import_object.metadata.uid,
    }


def contains_desired(actual: object, desired: object) -> bool:
    """Return whether `actual` contains everything in `desired`. The API server may add defaults."""
    if isinstance(desired, dict):
        return isinstance(actual, dict) and all(
            contains_desired(actual.get(key), value) for key, value in desired.items()
        )
    if isinstance(desired, list):
        return (
            isinstance(actual, list)
            and len(actual) == len(desired)
            and all(
                contains_desired(actual_item, wanted_item)
                for actual_item, wanted_item in zip(actual, desired, strict=True)
            )
        )
    return actual == desired


def is_up_to_date(existing: ImportedObject, desired_manifest: JsonObject) -> bool:
    """Return whether an object was written with the wanted content and is unmodified."""
    annotations = (existing.metadata.annotations or {}) if existing.metadata else {}
    if annotations.get(CONTENT_HASH_ANNOTATION) != _annotations(desired_manifest)[CONTENT_HASH_ANNOTATION]:
        return False
    fields = {
        "spec": existing.spec,
        "status": existing.status,
        "ports": existing.ports,
        "endpoints": existing.endpoints,
    }
    return all(
        contains_desired(value, desired_manifest[name])
        for name, value in fields.items()
        if desired_manifest.get(name)
    )


def _annotations(manifest: JsonObject) -> dict[str, str]:
    metadata = manifest["metadata"]
    assert isinstance(metadata, dict)
    annotations: dict[str, str] = metadata["annotations"]
    return annotations


def _with_content_hash(manifest: JsonObject) -> JsonObject:
    digest = hashlib.sha256(msgspec.json.encode(manifest, order="deterministic")).hexdigest()[:16]
    _annotations(manifest)[CONTENT_HASH_ANNOTATION] = digest
    return manifest


def _metadata(
    namespace: str, name: str, owner_reference: JsonObject, labels: Mapping[str, str]
) -> JsonObject:
    return {
        "namespace": namespace,
        "name": name,
        "labels": dict(labels),
        "annotations": {},
        "ownerReferences": [owner_reference],
    }


def _port(port: ImportedPort, port_name: str) -> JsonObject:
    fields: JsonObject = {"port": port.port, "protocol": port.transport}
    if port_name:
        fields["name"] = port_name
    if port.app_protocol:
        fields["appProtocol"] = port.app_protocol
    return fields


def _port_name(port: ImportedPort, service_import: ImportedService) -> str:
    """Return the port name, or generate one if the Service has several ports and it is unnamed."""
    return port.name or (f"port-{port.port}" if len(service_import.ports) > 1 else "")


def _affinity(service_import: ImportedService) -> JsonObject:
    if not service_import.affinity_s or service_import.headless:
        return {"sessionAffinity": "None"}
    config = {"clientIP": {"timeoutSeconds": service_import.affinity_s}}
    return {"sessionAffinity": "ClientIP", "sessionAffinityConfig": config}


_SliceContent = tuple[str, int, list[JsonObject], list[JsonObject]]
"""IP family, slice number within the family, ports and endpoints."""


def _gateway_slices(
    service_import: ImportedService, egress_or_public_ports: Sequence[GatewayAddressesOnPort]
) -> Iterator[_SliceContent]:
    """Yield the slices for the gateways, without the ports that they cannot carry."""
    for number, gateway_port in enumerate(egress_or_public_ports):
        ports: list[JsonObject] = [
            {
                "name": _port_name(port, service_import),
                "protocol": port.transport,
                "port": port.at or gateway_port.port,
            }
            for port in service_import.ports
            if port.at is not None
        ]
        if ports:
            yield from _slices_by_ip_family(
                ports, (("", address) for address in gateway_port.addresses), number
            )


def _direct_slices(
    service_import: ImportedService, direct_endpoints: DirectEndpoints | None
) -> Iterator[_SliceContent]:
    if direct_endpoints is not None:
        ports: list[JsonObject] = [
            {
                "name": _port_name(port, service_import),
                "protocol": port.transport,
                "port": direct_endpoints.ports[port.name],
            }
            for port in service_import.ports
            if port.name in direct_endpoints.ports
        ]
        yield from _slices_by_ip_family(ports, direct_endpoints.endpoints)


def _slices_by_ip_family(
    ports: list[JsonObject], hostname_address_pairs: Iterable[tuple[str, str]], first_slice_number: int = 0
) -> Iterator[_SliceContent]:
    families: dict[str, list[JsonObject]] = {}
    for name, address in hostname_address_pairs:
        family = f"IPv{ip_address(address).version}"
        endpoint: JsonObject = {"addresses": [address], "conditions": {"ready": True}}
        families.setdefault(family, []).append({**endpoint, "hostname": name} if name else endpoint)
    for family, endpoints in sorted(families.items()):
        for number, start in enumerate(range(0, len(endpoints), MAX_ENDPOINTS_PER_SLICE), first_slice_number):
            yield family, number, ports, endpoints[start : start + MAX_ENDPOINTS_PER_SLICE]
