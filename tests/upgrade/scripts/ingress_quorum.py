# SPDX-License-Identifier: Apache-2.0
"""Prints each service's healthy ingress addresses, by the stored votes that it reads as JSON."""

import json
import sys

from gtm.health.target_quorum import ServiceVotes, target_voters
from gtm.model.world import World
from gtm.store import codec
from gtm.store.fold import restore_world

records = {key: codec.decode(key, value.encode()) for key, value in json.load(sys.stdin).items()}
world = restore_world(World(), records)
gateways = [gateway for profile in world.profiles.values() for gateway in profile.gateways]
healthy = {}
for key, service in world.global_services().items():
    counted = ServiceVotes(service.spec, target_voters(world), world.target_votes.get(key, {}))
    usable = counted.gateway_destinations(gateways).usable
    healthy[str(key)] = sorted(each.address_or_cname for each in usable)
print(json.dumps(healthy))
