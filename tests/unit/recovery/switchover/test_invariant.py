# SPDX-License-Identifier: Apache-2.0
"""The switchover's invariant holds after every transition of generated histories.

The model knows which gateways are really open. The machine sees only the agents' reports, which may be late.
"""

import random
from collections import Counter
from contextlib import suppress

from gtm.model.errors import GuardRefused
from gtm.model.lineage import Lineage, Takeover
from gtm.model.report import GatewayStatus
from gtm.recovery.switchover import machine
from gtm.recovery.switchover.observation import observe_groups
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.effort import tries
from tests.support.single_active_fleet import CLUSTERS, DB, fleet, silent
from tests.unit.recovery.switchover.test_machine import Operator, after

GATEWAYS = ("gw-1", "gw-2")
EVENTS = ("", "", "", "command-succeeded", "command-succeeded", "command-failed", "stopped")


class Model(Operator):
    def __init__(self, seed):
        super().__init__(fleet())
        self.random, self.request = random.Random(seed), None
        self.heartbeats = self.world.heartbeats
        self.records = [self.world.active[DB]]
        self.unread = {name: [] for name in CLUSTERS}
        self.enforced = dict.fromkeys(CLUSTERS, self.records[0])
        self.open_gateways = {("eu", gateway) for gateway in GATEWAYS}
        self.disconnected = set()
        self.promoted = ""
        self.seen = Counter()

    @property
    def writers(self):
        return {cluster for cluster, _ in self.open_gateways}

    def _store(self, record):
        super()._store(record)
        if record != self.records[-1]:
            self.records.append(record)
            for unread in self.unread.values():
                unread.append(record)

    def send_request(self):
        is_unfinished = self.records[-1].switchover is not None
        action = self.random.choice(("resume", "resume", "abort")) if is_unfinished else "start"
        self.begin(
            action,
            to="" if is_unfinished else self.random.choice(CLUSTERS),
            has_command=action != "abort" and self.random.random() < 0.5,
            fenced=tuple(name for name in CLUSTERS if self.random.random() < 0.1),
            force=self.random.random() < 0.2,
        )
        self.seen[action] += 1
        for name in self.request.fenced:
            self.open_gateways -= {(name, gateway) for gateway in GATEWAYS}
            self.unread[name], self.enforced[name] = [], self.records[-1]
            self.promoted = "" if name == self.promoted else self.promoted

    def poll(self):
        if self.request and self.advance(self.random.choice(EVENTS)).next == "run-command":
            self.promoted = self.records[-1].switchover.target
            assert not self.writers - {self.promoted}, "the command runs beside an open cluster"
            self.seen["command"] += 1

    def run_agent(self):
        """Read some of the new records, apply the last to the gateways that respond, and report."""
        name = self.random.choice(CLUSTERS)
        if name not in self.world.heartbeats:
            return
        if unread := self.unread[name]:
            count = self.random.choice((1, len(unread), len(unread)))
            self.enforced[name], self.unread[name] = unread[count - 1], unread[count:]
        record = self.enforced[name]
        is_open = record.cluster == name and not record.switchover
        if record.lineage_id != self.world.lineage.id:
            is_open = is_open and name in self.writers
        for gateway in GATEWAYS:
            if (name, gateway) not in self.disconnected and self.random.random() < 0.9:
                (self.open_gateways.add if is_open else self.open_gateways.discard)((name, gateway))
        behind = tuple(each for each in GATEWAYS if ((name, each) in self.open_gateways) != is_open)
        self.confirm(name, change_id=record.change_id, is_open=is_open, unconfirmed=behind)

    def disconnect_gateway(self):
        gateway = (self.random.choice(CLUSTERS), self.random.choice(GATEWAYS))
        self.disconnected.add(gateway)
        status = {keys.gateway_status(*gateway): GatewayStatus(connected=False)}
        self.world = restore_world(self.world, status)

    def silence_agent(self):
        if (name := self.random.choice(CLUSTERS)) in self.world.heartbeats:
            self.world = silent(self.world, name)

    def repair(self):
        status = {keys.gateway_status(*each): GatewayStatus(connected=True) for each in self.disconnected}
        self.world = restore_world(self.world, status).evolve(heartbeats=self.heartbeats)
        self.disconnected.clear()

    def let_the_lease_expire(self):
        (group,) = observe_groups(after(self, 100))
        if machine.is_abandoned(group):
            self._store(machine.reopen(group, str(len(self.records))))
            self.seen["reopen"] += 1

    def take_over(self):
        """The new store may lack the last records, so it cannot know of a command."""
        epoch = self.world.lineage.epoch + 2
        takeover = Takeover(id=f"takeover-{epoch}", site="us")
        self._store(self.random.choice(self.records[-3:]))
        self.world = self.world.evolve(lineage=Lineage(id=takeover.id, epoch=epoch, takeover=takeover))
        self.promoted = ""

    def check_invariant(self):
        record = self.world.active[DB]
        may_open = record.cluster and not record.switchover and record.lineage_id == self.world.lineage.id
        permitted = {record.cluster} if may_open else set()
        assert len(self.writers | permitted) <= 1, "two clusters can take writes"
        if permitted:
            assert self.promoted in ("", record.cluster), "a cluster opens beside a promoted one"
            self.promoted = ""
            self.seen[f"{record.cluster} is open"] += 1


WEIGHTS = {
    Model.send_request: 12,
    Model.poll: 30,
    Model.run_agent: 45,
    Model.disconnect_gateway: 3,
    Model.silence_agent: 2,
    Model.repair: 4,
    Model.let_the_lease_expire: 3,
    Model.take_over: 1,
}


def test_at_most_one_cluster_can_take_writes():
    seen = Counter()
    for seed in range(tries(800)):
        model, history = Model(seed), []
        for action in model.random.choices(list(WEIGHTS), list(WEIGHTS.values()), k=100):
            history.append(action.__name__)
            try:
                with suppress(GuardRefused):
                    action(model)
                model.check_invariant()
            except AssertionError as error:
                error.add_note(f"seed {seed}: {history}")
                raise
        seen += model.seen
    assert seen.keys() >= {"start", "resume", "abort", "command", "reopen", "us is open", "ap is open"}
