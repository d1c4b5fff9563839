# SPDX-License-Identifier: Apache-2.0
"""Fleet states in which agents report failed links."""

from msgspec.structs import replace


def with_failed_links(world, caller, *peers, cause="peer-rejects"):
    heartbeat = replace(world.heartbeats[caller], failed_links=dict.fromkeys(peers, cause))
    return world.evolve(heartbeats=world.heartbeats.set(caller, heartbeat))
