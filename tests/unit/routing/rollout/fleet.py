# SPDX-License-Identifier: Apache-2.0
"""The golden files' fleet (eu, us and ap serve shop/web) with subsets v1 and v2, and a rollout on it."""

from msgspec.structs import replace

from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.locality import Locality
from gtm.model.persistent_map import Map
from gtm.model.plan import Source, SourceKind
from gtm.model.report import LocalityHealth
from gtm.model.signals import Signal, latency_bucket
from gtm.model.world import World
from gtm.policy.load import load_documents
from gtm.routing.compute import replan
from gtm.routing.rollout import commands
from gtm.routing.rollout.machine import advance
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from tests.golden.render import read_input

WEB = ServiceKey("shop", "web")
RESOURCE = DocumentKey("Rollout", "shop", "next")
CLUSTERS = ("ap", "eu", "us")
SUBSETS = "subsets: {from: v1, to: v2}"
WAVES = SUBSETS + ", waves: [{clusters: [eu]}]"
MOVE = "clusters: {from: [eu], to: [us]}"
STEPS = ", steps: [{weight: 10, bake: 1m}, {weight: 100, bake: 1m}]"
RULE = "host: web, subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]"


def manifest(kind, name, spec):
    group = "gtm.internal/v1alpha1" if kind in {"Rollout", "GlobalService"} else "networking.istio.io/v1"
    return (
        f"apiVersion: {group}\nkind: {kind}\nmetadata: {{namespace: shop, name: {name}}}\nspec: {{{spec}}}\n"
    )


def signal(attempts=1200, errors=0, latency_ms=10, window_s=60.0):
    histogram = (0,) * latency_bucket(latency_ms) + (attempts,)
    return Signal(attempts=attempts, errors=errors, window_s=window_s, latency=histogram)


class RolloutFleet:
    """Holds the state, and does to it what agents, operators and managers would."""

    def __init__(self, spec=WAVES + STEPS, *, start=True):
        self.world = restore_world(World(clock=1000.0), read_input("base")[0])
        self.writes, self._memory = 0, None
        self.apply("DestinationRule", "web", RULE)
        self.apply("Rollout", "next", f"service: web, {spec}")
        for name in CLUSTERS:
            self.endpoints(name, v1=2, v2=2)
        if start:
            self.start()

    def apply(self, kind, name, spec):
        documents, findings = load_documents(manifest(kind, name, spec))
        assert documents, [str(each) for each in findings]
        self.put(keys.document(documents[0].key), documents[0])

    def put(self, key, record):
        self.world = restore_world(self.world, {key: codec.decode(key, codec.encode(record))})

    def delete(self, key=RESOURCE):
        self.world = self.world.evolve(documents=self.world.documents.delete(key))

    def endpoints(self, cluster, *, v1, v2, failing=0):
        place = Locality(cluster, "a")
        counts = {"": (v1 + v2 + failing, v1 + v2), "v1": (v1, v1), "v2": (v2 + failing, v2)}
        parts = [LocalityHealth(locality=place, subset=s, total=t, healthy=h) for s, (t, h) in counts.items()]
        report = replace(self.world.services[WEB][cluster], localities=tuple(parts))
        self.put(keys.service_report(cluster, WEB), report)

    def signals(self, **rows):
        """Replace all signals. A cluster's row is a Signal, or a dict of them by subset."""
        found = {
            name: row if isinstance(row, Signal) else replace(signal(), subsets=row)
            for name, row in rows.items()
        }
        self.world = self.world.evolve(signals=Map({WEB: Map(found)}))

    def healthy_traffic(self):
        self.signals(**{name: {"v1": signal(), "v2": signal()} for name in CLUSTERS})

    def start(self):
        record = commands.start(self.world, self.world.documents[RESOURCE], run_id="1", actor="ann")
        self.put(keys.rollout(WEB), record)

    def command(self, command, **options):
        self.put(keys.rollout(WEB), command(self.record, self.world.clock, "ann", **options))

    def run(self, seconds, *, locked=False):
        """Let a manager decide once a second. Only the stored form carries over between decisions."""
        for _ in range(seconds):
            self.world = self.world.evolve(clock=self.world.clock + 1)
            if WEB not in self.world.rollouts:
                continue
            after = advance(self.world, WEB, self.plan.services.get(str(WEB)), overrides_locked=locked)
            if after is None:
                self.world = self.world.evolve(rollouts=Map())
            elif after is not self.record:
                self.writes += 1
                self.put(keys.rollout(WEB), after)
        return self.world.rollouts.get(WEB)

    @property
    def record(self):
        return self.world.rollouts[WEB]

    @property
    def plan(self):
        self._memory = replan(self._memory, self.world).plan_cache
        return self._memory.plan

    @property
    def weights(self):
        return self.plan.services[str(WEB)].subset_split.weights

    def route(self, name, kind=SourceKind.CLUSTER):
        return self.plan.services[str(WEB)].route(Source(kind, name))

    def shares(self, name, kind=SourceKind.CLUSTER):
        return {target.cluster: target.weight for target in self.route(name, kind).targets}
