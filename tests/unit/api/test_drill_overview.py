# SPDX-License-Identifier: Apache-2.0
"""The list of drills agrees with the running drill."""

import msgspec

from gtm.control.drills.history import overview
from gtm.drill.records import LOCK, DrillLock, State, state_key
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put


class _BeginsAfterListing(MemoryStore):
    has_begun = False

    async def list(self, prefix="", **options):
        listing = await super().list(prefix, **options)
        if prefix == "drills/" and not self.has_begun:
            self.has_begun = True
            records = {
                LOCK: DrillLock(drill="d1", owner="o", expires_at=30),
                state_key("d1"): State(id="d1", title="t", owner="o", reason="r", began_at=0, wall_time_s=0),
            }
            await self.commit([], [Put(key, msgspec.json.encode(record)) for key, record in records.items()])
        return listing


async def test_a_drill_that_begins_during_the_request_is_listed():
    result = await overview(_BeginsAfterListing(), 1)
    assert result["running"] == "d1"
    assert [(row["id"], row["outcome"]) for row in result["drills"]] == [("d1", "running")]
