# SPDX-License-Identifier: Apache-2.0
"""Base classes and field types shared by all resource kinds, which gtm.model.document defines."""

from collections import Counter
from collections.abc import Iterable
from typing import Annotated, Literal, Self

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, model_validator

from gtm.model.ids import DocumentKey

API_VERSION = "gtm.internal/v1alpha1"
LABEL = r"^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"
HOST = r"^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?\.)+[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"
HOST_OR_WILDCARD = r"^(\*\.)?" + HOST.removeprefix("^")
HOST_PORT = r"^(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+):[0-9]{1,5}$"
TRUST_DOMAIN = r"^[a-z0-9._-]{1,255}$"
APPLY_CONTEXT = "new"
"""Validation context of a resource that is being applied. Stored resources are validated less strictly: they
must keep loading if they may have worked, or if dropping them would expose a service.
"""


def _check_port_range(address: str) -> str:
    if not 1 <= int(address.rpartition(":")[2]) <= 65535:
        raise ValueError("the port is not in 1..65535")
    return address


def require_single_line(text: str) -> str:
    """Reject characters that are invalid in a header value (RFC 9110, 5.5)."""
    if any(character in text for character in "\r\n\0"):
        raise ValueError("has a line break or a NUL, which is not allowed in a header")
    return text


def at_most_bytes(max_bytes: int) -> AfterValidator:
    """Return a validator that limits a string's length in UTF-8 bytes, as Envoy counts it."""

    def check(text: str) -> str:
        if (size := len(text.encode())) > max_bytes:
            raise ValueError(
                f"has {size} bytes in UTF-8, but gateways accept at most {max_bytes}; shorten it"
            )
        return text

    return AfterValidator(check)


Label = Annotated[str, Field(pattern=LABEL)]
OBJECT = r"^[a-z0-9]+((-+|\.)[a-z0-9]+)*$"
ObjectName = Annotated[str, Field(pattern=OBJECT, max_length=253)]
Host = Annotated[str, Field(pattern=HOST, max_length=253)]
ValidTrustDomainName = Annotated[str, Field(pattern=TRUST_DOMAIN)]
ValidPortNumber = Annotated[int, Field(ge=1, le=65535)]
HostPort = Annotated[str, Field(pattern=HOST_PORT), AfterValidator(_check_port_range)]
"""`host:port`, with an IPv6 address in brackets."""


def raise_validation_errors(errors: list[str]) -> None:
    """Raise one ValueError for all validation errors, if any. Each is a line that starts with its field."""
    if errors:
        raise ValueError("\n".join(errors))


def reject_duplicates(field_path: str, names: Iterable[str]) -> None:
    """Raise a validation error for each name that a list has more than once."""
    duplicates = sorted(name for name, count in Counter(names).items() if count > 1)
    raise_validation_errors([f"{field_path}: {name} is listed twice" for name in duplicates])


def _reject_boolean(value: object) -> object:
    if value is True or value is False:
        raise ValueError("must be a whole number")
    return value


NOT_BOOLEAN = BeforeValidator(_reject_boolean)
"""Keeps an integer field from reading `true` as 1. Unlike strict mode, it accepts a quoted number."""


class Part(BaseModel):
    """Base class of resource sections: immutable, camelCase in YAML, and rejecting unknown keys.

    Field docstrings become the reference (tests/reference). This module is imported first, so its own fields
    pass their descriptions to `Field`.
    """

    model_config = ConfigDict(
        defer_build=True,
        frozen=True,
        extra="forbid",
        populate_by_name=True,
        alias_generator=lambda name: (
            name.split("_")[0] + "".join(word.title() for word in name.split("_")[1:])
        ),
        serialize_by_alias=True,
    )

    def __deepcopy__(self, memo: dict[int, object] | None = None) -> Self:
        """Return self, which is immutable. Otherwise every resource would hold copies of all defaults."""
        return self


class ObjectMetadata(Part):
    """Kubernetes-style metadata. The name may contain dots, and only namespaced kinds have a namespace."""

    name: ObjectName
    namespace: Label | None = None
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class Metadata(ObjectMetadata):
    """Metadata of gtm's own kinds. The name is a DNS label, because it appears in keys and host names."""

    name: Label


class DocumentBase(Part):
    """Base class of all resource kinds."""

    api_version: str
    metadata: ObjectMetadata

    @property
    def key(self) -> DocumentKey:
        """The resource's kind, namespace and name."""
        return DocumentKey(
            self.kind,  # type: ignore[attr-defined]  # every concrete kind declares its literal
            self.metadata.namespace or "",
            self.metadata.name,
        )


class NamespacedBase(DocumentBase):
    """Base class of namespaced kinds."""

    @model_validator(mode="after")
    def _namespaced(self) -> Self:
        if not self.metadata.namespace:
            raise ValueError("metadata.namespace: is missing")
        return self


class OwnDocumentBase(DocumentBase):
    """Base class of gtm's own kinds."""

    api_version: Literal["gtm.internal/v1alpha1"] = "gtm.internal/v1alpha1"
    metadata: Metadata


class ClusterWideBase(OwnDocumentBase):
    """Base class of cluster-scoped kinds, which have no namespace."""

    @model_validator(mode="after")
    def _no_namespace(self) -> Self:
        if self.metadata.namespace:
            raise ValueError("metadata.namespace: this kind has no namespace; remove it")
        return self


class LocalityPart(Part):
    """Region, zone, sub-zone."""

    region: str = Field(
        min_length=1, description="Region; clusters of one region are near each other and may fail together."
    )
    zone: str = Field("", description="Zone within the region.")
    sub_zone: str = Field("", description="Sub-zone within the zone.")


class CoordinatesPart(Part):
    """Geographic coordinates in degrees. North and east are positive."""

    latitude: float = Field(ge=-90, le=90, description="Degrees north.")
    longitude: float = Field(ge=-180, le=180, description="Degrees east.")
