# SPDX-License-Identifier: Apache-2.0
"""A state file that passes through the previous release, as in a rollback and a second upgrade."""

from gtm.model.ledger import HostOwner
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.fold import fold_listing
from gtm.store.protocol import Entry, Listing
from gtm.store.state_file import dump_world, load_world
from tests.support.recovery_records import recovery_records
from tests.upgrade.release import old_release

_LOAD_AND_SAVE = """
import sys
from gtm.store.state_file import dump_world, load_world
sys.stdout.buffer.write(dump_world(load_world(sys.stdin.buffer.read())))
"""


async def test_a_rollback_rejects_nothing_and_an_upgrade_reads_everything_again():
    records = recovery_records() | {keys.host_owner("shop.example.com"): HostOwner(namespace="shop")}
    entries = tuple(Entry(key, codec.encode(record), 5) for key, record in records.items())
    listing = Listing(entries=entries, revision=5, cluster_id=1)
    world = fold_listing(World(), listing)
    assert load_world(dump_world(world)) == world

    saved = await old_release().python("-c", _LOAD_AND_SAVE, stdin=dump_world(world).decode())
    rolled_back = load_world(saved.out.encode())

    assert not rolled_back.rejected
    assert fold_listing(rolled_back, listing) == world
