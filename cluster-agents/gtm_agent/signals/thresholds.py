# SPDX-License-Identifier: Apache-2.0
"""Follows each service's `routing.grayFailure`, which decides how its requests are sampled. IO."""

import msgspec

from gtm.model.document.gray_failure import GrayFailurePart
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.store import keys
from gtm.store.protocol import Listing, Store


async def follow_thresholds(store: Store, settings: dict[ServiceKey, GrayFailurePart]) -> None:
    """Keep `settings` current until cancelled. Only this part of a GlobalService is validated and kept."""
    prefix = keys.document(DocumentKey("GlobalService", "namespace", "")).removesuffix("namespace/")
    async for event in store.follow(prefix):
        if isinstance(event, Listing):
            settings.clear()
        for change in event.entries if isinstance(event, Listing) else event.changes:
            namespace, _, name = change.key.removeprefix(prefix).partition("/")
            service = ServiceKey(namespace, name)
            try:
                part = msgspec.json.decode(change.value or b"")["spec"]["routing"]["grayFailure"]
                settings[service] = GrayFailurePart.model_validate(part)
            except msgspec.MsgspecError, ValueError, KeyError, TypeError:
                settings.pop(service, None)  # It is unset or deleted, or invalid, which the managers report.
