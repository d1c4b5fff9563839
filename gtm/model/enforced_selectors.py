# SPDX-License-Identifier: Apache-2.0
"""The part of an assignment that says which policies' selectors its gateways enforce for each service."""

from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet

import msgspec

from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.model.endpoint_labels import Label

ALL_SELECTORS = (-1,)
"""An agent of the service reports no labels, so no later assignment would enforce more."""


class Selector(msgspec.Struct, frozen=True, order=True, array_like=True):
    """The endpoints that a policy selects by their labels, or names by their port."""

    namespace: str
    labels: tuple[Label, ...]
    """At least one label, sorted."""


class EnforcedSelectors(msgspec.Struct, frozen=True):
    selectors: tuple[Selector, ...] = ()
    by_service: dict[str, tuple[int, ...]] = {}
    """The positions of the selectors that are in effect, or `ALL_SELECTORS`."""


def port_label(port: int) -> Label:
    """Return the label that stands for a port. No real label has an empty key."""
    return "", str(port)


class SelectorIndex:
    """Finds the selectors that match an endpoint, without testing each one."""

    def __init__(self, selectors: Iterable[Selector] = ()) -> None:
        self._by_first_label: dict[tuple[str, Label], list[tuple[int, Selector]]] = {}
        for number, selector in enumerate(selectors):
            key = selector.namespace, selector.labels[0]
            self._by_first_label.setdefault(key, []).append((number, selector))

    def matching(self, namespace: str, labels: AbstractSet[Label]) -> Iterator[int]:
        """Yield the position of each selector that matches these labels in a namespace."""
        for key in ((each, label) for each in (namespace, ROOT_NAMESPACE) for label in labels):
            for number, selector in self._by_first_label.get(key, ()):
                if all(label in labels for label in selector.labels):
                    yield number
