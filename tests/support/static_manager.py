# SPDX-License-Identifier: Apache-2.0
"""A process for tests of views and handlers that need no planning loop."""

from gtm.control.api_backend import ApiBackend
from gtm.incidents.wording import alert_text
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.store.memory import MemoryStore


class StaticManager(ApiBackend):
    """Knows one state and its plan. A test may assign others."""

    name = "m1"
    connected = ready = True
    heartbeat_s = 5.0
    world = plan = None  # replace the read-only properties

    def __init__(self, world=None):
        self.world = world or World()
        self.plan = compute_plan(self.world)[0]
        self.store = MemoryStore()

    def state_age_s(self):
        return 0.0

    def has_caught_up(self, _revision):
        return False

    def digests(self):
        return {"plan": "", "table": None, "assignments": {}}

    def settled(self):
        return True

    def faults(self):
        return []

    def findings(self):
        return []

    def subscribe(self, _listener):
        return lambda: None


def active_alerts(manager):
    """Return one line for each active incident."""
    return [alert_text(incident) for incident in manager.incident_tracker.update()]
