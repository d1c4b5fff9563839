# SPDX-License-Identifier: Apache-2.0
"""Runs a witness's HTTP checks of ingresses in virtual time, and prints its votes.

It reads JSON with the stored `records`, and with `phases` of 40 s. Each phase has the status and delay of
some `<address>:<port>`. The status 0 is a closed port, and the others give 200.
"""

import json
import sys

from gtm.health.ingress_hosts import find_ingresses
from gtm.model.world import World
from gtm.monitor.checks.checker import HttpResult
from gtm.monitor.witness.ingress_monitor import IngressMonitor
from gtm.monitor.witness.ingress_requests import outcome_of
from gtm.monitor.witness.settings import WitnessTiming
from gtm.store import codec, keys
from gtm.store.fold import restore_world

script = json.load(sys.stdin)
world = restore_world(
    World(), {key: codec.decode(key, text.encode()) for key, text in script["records"].items()}
)
monitor = IngressMonitor(WitnessTiming())
own_votes = {key: votes["dns-us"] for key, votes in world.target_votes.items() if "dns-us" in votes}
monitor.update(find_ingresses(world, world.clusters()), own_votes, 0)
for now_s in range(40 * len(script["phases"])):
    for request in monitor.due(now_s):
        status, delay_s = script["phases"][now_s // 40].get(f"{request.address}:{request.port}", (200, 0))
        result = (
            HttpResult(None, is_timeout=True, hangs=True) if delay_s >= 10 else HttpResult(status or None)
        )
        monitor.record(request, outcome_of(result), now_s)
    monitor.evaluate(now_s)
votes = {keys.target_votes("dns-us", key): monitor.vote(key) for key in world.services}
print(json.dumps({key: codec.encode(vote).decode() for key, vote in votes.items()}))
