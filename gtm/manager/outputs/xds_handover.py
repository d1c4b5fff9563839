# SPDX-License-Identifier: Apache-2.0
"""Disconnects agents while this manager cannot reach etcd, so that they try another manager.

No agent is rejected: if no other manager has newer state, agents reconnect here and are served as before.
"""

import asyncio
from collections.abc import Callable

from gtm.runtime.retry import Backoff

POLL_INTERVAL_S = 1.0
FIRST_DISCONNECT_DELAY_S = 4.0
"""Delay before the first disconnect. It is longer than an etcd leader election."""
MAX_DISCONNECT_INTERVAL_S = 30.0
"""Maximum interval between disconnects. Another manager may regain etcd before this one."""
REASON = "this manager can't reach etcd or can't plan; try another manager"


async def disconnect_agents_while_offline(
    is_following_store: Callable[[], bool], disconnect_agents: Callable[[str], None]
) -> None:
    """Disconnect agents at growing intervals while etcd is unreachable, until cancelled."""
    backoff = Backoff(FIRST_DISCONNECT_DELAY_S, MAX_DISCONNECT_INTERVAL_S, jitter_fraction=0)
    waited_s = 0.0
    delay_s = backoff.next_s()
    while True:
        await asyncio.sleep(POLL_INTERVAL_S)
        waited_s += POLL_INTERVAL_S
        if is_following_store():
            backoff.reset()
            waited_s = 0.0
            delay_s = backoff.next_s()
        elif waited_s >= delay_s:
            disconnect_agents(REASON)
            waited_s = 0.0
            delay_s = backoff.next_s()
