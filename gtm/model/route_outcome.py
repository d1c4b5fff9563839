# SPDX-License-Identifier: Apache-2.0
"""The routes that a forecast expects to fail. Decisions read the fields, and the sentence explains them."""

from collections.abc import Iterable, Sequence
from enum import StrEnum

import msgspec

from gtm.model.ids import Sentence, ServiceName, SourceName
from gtm.model.route_key import RouteKey


class RouteOutcomeKind(StrEnum):
    """Why a route would fail."""

    NO_HEALTHY_CLUSTER = "no-healthy-cluster"
    FAILED_LINK = "failed-link"


class RouteOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """A route that would be in panic, have no healthy cluster, or send calls over a failed link."""

    service: ServiceName
    """The service, as `namespace/name`."""
    source: SourceName
    """The source of the demand: `clients:<locality>` or `cluster:<name>`."""
    kind: str
    """`no-healthy-cluster` or `failed-link`. Later releases may add kinds."""
    description: Sentence
    """What would happen to the route's traffic."""

    def __str__(self) -> str:
        return f"{RouteKey(self.service, self.source)}: {self.description}"


def stored_outcomes(
    outcomes: Sequence[RouteOutcome], sentences: Iterable[Sentence]
) -> Sequence[RouteOutcome]:
    """Return a forecast's outcomes. A forecast stored up to 0.7 has only the sentences."""
    return outcomes or [_parse_old_sentence(text) for text in sentences]


def _parse_old_sentence(sentence: Sentence) -> RouteOutcome:
    key, _, description = sentence.partition(": ")
    service, source = RouteKey.parse(key)
    is_link = " cannot call " in description
    kind = RouteOutcomeKind.FAILED_LINK if is_link else RouteOutcomeKind.NO_HEALTHY_CLUSTER
    return RouteOutcome(service=service, source=source, kind=kind, description=description)
