# SPDX-License-Identifier: Apache-2.0
"""Seeds: imported demand history. They are kept in the store, from where every manager copies them."""

import asyncio
from contextlib import suppress
from typing import Annotated

import msgspec
import structlog
lazy import numpy as np

from gtm.control.demand.history_file import HistoryFile
from gtm.forecast.series import DemandSeries
from gtm.forecast.steps import HISTORY_STEPS, step_at
from gtm.model.errors import StaleWrite
from gtm.model.ids import RequestsPerSecond, UnixTime
from gtm.model.report import MAX_REQUEST_RATE
from gtm.store import keys
from gtm.store.protocol import Compare, Delete, Store

_log = structlog.get_logger()


class Seed(msgspec.Struct):
    """Imported history of one service's total demand."""

    start: Annotated[UnixTime, msgspec.Meta(ge=0, le=1e11)]
    """The Unix time of the first rate."""
    rates: Annotated[
        list[Annotated[RequestsPerSecond, msgspec.Meta(ge=0, le=MAX_REQUEST_RATE)] | None],
        msgspec.Meta(max_length=HISTORY_STEPS),
    ]
    """Mean requests per second for every five minutes, or null for a gap. An empty list removes the seed."""

    def series(self) -> DemandSeries:
        return DemandSeries(step_at(self.start), np.array(self.rates, dtype=np.float64))


async def copy_seeds(store: Store, file: HistoryFile, service_filter: str = "") -> set[str]:
    """Update the file's copies of all seeds, or of one service's. Return the services whose seed changed."""
    listing = await store.list(keys.demand_seed(service_filter), keys_only=True)
    stored = {entry.key.removeprefix(keys.demand_seed("")): entry.mod_revision for entry in listing.entries}
    copied = await asyncio.to_thread(file.seed_revisions)
    names = {service_filter} if service_filter else stored.keys() | copied.keys()
    changed = {name for name in names if stored.get(name) != copied.get(name)}
    for name in changed:
        await asyncio.to_thread(file.replace_seed, name, *await _read_seed(store, name))
    return changed


async def remove_expired_seeds(store: Store, file: HistoryFile, now_s: float) -> None:
    """Delete the seeds that have no value within the history."""
    for name in await asyncio.to_thread(file.seeds_ending_before, step_at(now_s) - HISTORY_STEPS):
        revision, seed = await _read_seed(store, name)
        if seed is not None and seed.last_step <= step_at(now_s) - HISTORY_STEPS:
            key = keys.demand_seed(name)
            with suppress(StaleWrite):
                await store.commit([Compare(key, revision)], [Delete(key)])


async def _read_seed(store: Store, service: str) -> tuple[int, DemandSeries | None]:
    key = keys.demand_seed(service)
    for entry in (await store.list(key, limit=1)).entries:
        if entry.key == key:
            try:
                return entry.mod_revision, msgspec.json.decode(entry.value, type=Seed).series()
            except msgspec.DecodeError as error:
                _log.warning("demand_seed_unreadable", key=key, reason=str(error))
                return entry.mod_revision, None
    return 0, None
