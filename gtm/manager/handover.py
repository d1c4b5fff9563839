# SPDX-License-Identifier: Apache-2.0
"""When a manager without the store sends its agents to the others, which may know what it can't.

Owns the moments. Refuses nobody: where no manager knows more, agents come back and are served as before.
"""

import asyncio
from collections.abc import Callable

LOOK_EVERY_S = 1.0
FIRST_S = 4.0
"""Longer than etcd takes to elect a leader."""
LONGEST_S = 30.0
"""Between two times. Another manager may have the store back before this one."""
REASON = "this manager can't reach etcd; another one may"


async def hand_over(is_connected: Callable[[], bool], send_away: Callable[[str], None]) -> None:
    """Send agents away again and again, ever more seldom, while the store doesn't answer; until cancelled."""
    waited_s, patience_s = 0.0, FIRST_S
    while True:
        await asyncio.sleep(LOOK_EVERY_S)
        waited_s += LOOK_EVERY_S
        if is_connected():
            waited_s, patience_s = 0.0, FIRST_S
        elif waited_s >= patience_s:
            send_away(REASON)
            waited_s, patience_s = 0.0, min(2 * patience_s, LONGEST_S)
