# SPDX-License-Identifier: Apache-2.0
"""The types that all Kubernetes kinds share: metadata, lists, watch events and errors. Pure."""

from collections.abc import Mapping

import msgspec

from gtm.model.ids import ServiceKey


class OwnerReference(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """An entry of `ownerReferences`."""

    uid: str = ""


class Meta(msgspec.Struct, frozen=True, rename="camel"):
    """`metadata`."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    creation_timestamp: str = ""
    generation: int = 0
    labels: Mapping[str, str] | None = None
    annotations: Mapping[str, str] | None = None
    owner_references: tuple[OwnerReference, ...] = ()

    @property
    def key(self) -> ServiceKey:
        """Namespace and name; cluster-scoped objects have an empty namespace."""
        return ServiceKey(self.namespace, self.name)


class KubernetesObject(msgspec.Struct, frozen=True, rename="camel"):
    """Any object of which only the metadata matters: Nodes, Pods."""

    metadata: Meta = Meta()


class ListMeta(msgspec.Struct, frozen=True, rename="camel"):
    resource_version: str = ""
    continue_: str = msgspec.field(default="", name="continue")


class RawList(msgspec.Struct, frozen=True):
    """A list whose objects are decoded one by one, so that an invalid object does not affect the others."""

    metadata: ListMeta = ListMeta()
    items: tuple[msgspec.Raw, ...] | None = None


class RawEvent(msgspec.Struct, frozen=True):
    """A line of a watch."""

    type: str
    object: msgspec.Raw


class StatusDetails(msgspec.Struct, frozen=True, rename="camel"):
    """`details` of a Status. A watch has no other way to send `Retry-After`."""

    retry_after_seconds: int = 0


class ErrorStatus(msgspec.Struct, frozen=True):
    """The body of an error response."""

    code: int = 0
    reason: str = ""
    message: str = ""
    details: StatusDetails | None = None


class ObjectChange[DecodedObjectT](msgspec.Struct, frozen=True):
    """The current state of an object, or None if it was deleted."""

    key: ServiceKey
    """The object's namespace and name. The object can be of any kind."""
    object: DecodedObjectT | None
