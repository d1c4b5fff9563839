# SPDX-License-Identifier: Apache-2.0
"""The `exportTo` field, which limits a resource to the callers in some namespaces."""

from typing import Annotated

from pydantic import Field

_NAMESPACE = r"^([.*~a-z0-9]|[a-z0-9][a-z0-9-]{0,61}[a-z0-9])$"
MAX_NAMESPACES = 10_000
ExportTo = Annotated[tuple[Annotated[str, Field(pattern=_NAMESPACE)], ...], Field(max_length=MAX_NAMESPACES)]


def exported_namespaces(export_to: tuple[str, ...] | None, own_namespace: str) -> frozenset[str] | None:
    """Return the namespaces that can see a resource of namespace `own_namespace`, or None if all can."""
    if not export_to or "*" in export_to:
        return None
    return frozenset(own_namespace if name == "." else name for name in export_to if name != "~")
