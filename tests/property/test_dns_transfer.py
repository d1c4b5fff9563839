# SPDX-License-Identifier: Apache-2.0
"""After any sequence of zone changes, IXFR and AXFR give a secondary the same records."""

from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.transfer.journal import ZoneJournals
from tests.support.dns import ZONE, plan, route, service
from tests.support.dns_transfer import content, fresh, transfer_into, worker_table
from tests.support.effort import tries

WEIGHTS = st.fixed_dictionaries({}, optional={"eu": st.integers(1, 99), "us": st.integers(1, 99)})
LINES = st.lists(
    st.sampled_from(["x A 192.0.2.1", "x A 192.0.2.2", "y 60 TXT y", "y 90 TXT y", "a.x MX 1 y"])
)
STATES = st.lists(st.tuples(st.integers(0, 3), LINES, WEIGHTS), min_size=1, max_size=8)


@settings(max_examples=tries(60), deadline=None)
@given(states=STATES, asks=st.lists(st.booleans(), min_size=8, max_size=8))
def test_incremental_and_full_transfers_give_the_same_zone(
    states: list[tuple[int, list[str], dict[str, int]]], asks: list[bool]
) -> None:
    journal, copy, has = ZoneJournals(), fresh(), None
    serial = 0xFFFFFFF8  # the last of them lie behind the serials' turn (RFC 1982)
    for (rise, lines, weights), ask in zip(states, asks, strict=False):
        serial = (serial + 1 + rise) & 0xFFFFFFFF
        routing = plan(5, web=service(route("east", **weights), route("west", **weights)))
        table = worker_table(ZONE + "".join(f"{line}\n" for line in lines), routing, serial)
        journal.record_table(table)
        if ask or has is None:
            transfer_into(copy, table, journal, serial=has)
            has = serial
    transfer_into(copy, table, journal, serial=has)
    whole = fresh()
    transfer_into(whole, table, journal)
    assert content(copy) == content(whole)
