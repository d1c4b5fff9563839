# SPDX-License-Identifier: Apache-2.0
"""The Gateway API `ReferenceGrant` resource, which allows routes to reference other namespaces."""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from pydantic import Field, model_validator

from gtm.model.document.gateway_api.http_route import BACKEND_GROUPS, GATEWAY_GROUP
from gtm.model.document_base import Label, NamespacedBase, Part

GrantVersion = Literal[
    "gateway.networking.k8s.io/v1beta1", "gateway.networking.k8s.io/v1", "gateway.networking.k8s.io/v1alpha2"
]
"""Every cluster that has this kind serves the first version."""


class CrossNamespaceGrant(NamedTuple):
    """Lets routes of one kind and namespace reference a service in another namespace ('' means any)."""

    route_kind: str
    from_namespace: str
    to_namespace: str
    service_name: str = ""


class GrantFromPart(Part):
    """Routes that may reference this namespace."""

    group: str = GATEWAY_GROUP
    """API group of the routes. Grants for other groups have no effect."""
    kind: str = Field(min_length=1, max_length=63)
    """Kind of the routes, such as `HTTPRoute`."""
    namespace: Label
    """Namespace of the routes."""


class GrantToPart(Part):
    """Services that may be referenced."""

    group: str = ""
    """API group of `kind`: empty for a Service, `multicluster.x-k8s.io` for a ServiceImport. The default
    matches the kind. Grants for other groups have no effect."""
    kind: str = Field(min_length=1, max_length=63)
    """`Service` or `ServiceImport`. Grants for other kinds have no effect."""
    name: Label | None = None
    """Name of one service. The default is all services in the namespace."""

    @model_validator(mode="before")
    @classmethod
    def _default_group(cls, fields: object) -> object:
        if isinstance(fields, dict) and fields.get("kind") == "ServiceImport":
            return {"group": BACKEND_GROUPS["ServiceImport"][0], **fields}
        return fields


class ReferenceGrantSpec(Part):
    """Allows routes in other namespaces to send traffic to services in this namespace."""

    source: tuple[GrantFromPart, ...] = Field(alias="from", min_length=1, max_length=16)
    """Routes that may reference this namespace."""
    to: tuple[GrantToPart, ...] = Field(min_length=1, max_length=16)
    """Services that may be referenced."""


class ReferenceGrant(NamespacedBase):
    """`ReferenceGrant` of Gateway API."""

    api_version: GrantVersion = "gateway.networking.k8s.io/v1beta1"
    kind: Literal["ReferenceGrant"] = "ReferenceGrant"
    spec: ReferenceGrantSpec

    @property
    def grants(self) -> Iterator[CrossNamespaceGrant]:
        """The references that this resource allows."""
        for source in self.spec.source:
            for target in self.spec.to:
                if source.group == GATEWAY_GROUP and _is_service(target):
                    own_namespace = self.metadata.namespace or ""
                    yield CrossNamespaceGrant(source.kind, source.namespace, own_namespace, target.name or "")


def _is_service(target: GrantToPart) -> bool:
    is_service_kind = target.kind in {"Service", "ServiceImport", "GlobalService"}
    return is_service_kind and target.group in BACKEND_GROUPS[target.kind]
