# SPDX-License-Identifier: Apache-2.0
"""A Gateway listener's namespace selector, and the annotation in which a Gateway stores its result.

gtm cannot see the labels of namespaces. It knows only the label that holds a namespace's name.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from pydantic import Field

from gtm.model.document_base import LABEL, Part

NAME_LABEL = "kubernetes.io/metadata.name"
ROUTE_NAMESPACES = "gtm.internal/route-namespaces"
"""Gateway annotation that lists each `Selector` listener's namespaces: `http=shop,cart; https=*,!test`."""


@dataclass(frozen=True, slots=True)
class NamespaceSet:
    """The namespaces in `names`, or all other namespaces if `is_inverted`."""

    names: frozenset[str] = frozenset()
    is_inverted: bool = False

    def __contains__(self, namespace: str) -> bool:
        return (namespace in self.names) != self.is_inverted

    def __and__(self, other: NamespaceSet) -> NamespaceSet:
        if self.is_inverted and other.is_inverted:
            return NamespaceSet(self.names | other.names, is_inverted=True)
        return NamespaceSet(frozenset(n for n in self.names | other.names if n in self and n in other))

    def __str__(self) -> str:
        names = sorted(self.names)
        return ",".join(["*", *(f"!{name}" for name in names)] if self.is_inverted else names)


NO_NAMESPACES = NamespaceSet()
ALL_NAMESPACES = NamespaceSet(is_inverted=True)


class LabelRequirementPart(Part):
    """A condition on one label."""

    key: str
    """Name of the label."""
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist"]
    """How the label is compared with `values`."""
    values: tuple[str, ...] = ()
    """Values for `In` and `NotIn`."""


class NamespaceSelectorPart(Part):
    """A Kubernetes label selector. A namespace must meet all conditions."""

    match_labels: dict[str, str] = Field(default={})
    """Labels that the namespace must have."""
    match_expressions: tuple[LabelRequirementPart, ...] = ()
    """Conditions on the namespace's labels."""

    def select(self, having_other_labels: NamespaceSet) -> NamespaceSet:
        """Return the selected namespaces. Only `having_other_labels` meet conditions on unknown labels."""
        selected = ALL_NAMESPACES
        for key, operator, values in (
            *((key, "In", (value,)) for key, value in self.match_labels.items()),
            *((item.key, item.operator, item.values) for item in self.match_expressions),
        ):
            if key != NAME_LABEL:
                selected &= having_other_labels
            elif operator == "DoesNotExist":
                selected = NO_NAMESPACES
            elif operator != "Exists":
                names = frozenset(value for value in values if re.fullmatch(LABEL, value))
                selected &= NamespaceSet(names, is_inverted=operator == "NotIn")
        return selected


def parse_route_namespaces(annotation: str) -> dict[str, NamespaceSet]:
    """Return the namespaces by listener name. Raises ValueError if the annotation is invalid."""
    by_listener: dict[str, NamespaceSet] = {}
    for entry in filter(str.strip, annotation.split(";")):
        listener, separator, listed = (part.strip() for part in entry.rpartition("="))
        items = {item.strip() for item in listed.split(",")} - {""}
        is_inverted = "*" in items
        pattern = f"!{LABEL.removeprefix('^')}" if is_inverted else LABEL
        items.discard("*")
        if not (listener and separator and all(re.fullmatch(pattern, item) for item in items)):
            raise ValueError(f"{entry.strip()!r} is invalid; write it like http=shop,cart or http=*,!test")
        if listener in by_listener:
            raise ValueError(f"listener {listener} is listed twice")
        by_listener[listener] = NamespaceSet(frozenset(item.lstrip("!") for item in items), is_inverted)
    return by_listener


def format_route_namespaces(by_listener: Mapping[str, NamespaceSet]) -> str:
    return "; ".join(f"{listener}={namespaces}" for listener, namespaces in by_listener.items())
