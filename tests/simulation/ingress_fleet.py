# SPDX-License-Identifier: Apache-2.0
"""A simulated fleet without gateways, whose clusters serve many hosts behind cloud load balancers.

A load balancer accepts every connection, and responds 503 when its cluster is down.
"""

from dataclasses import replace

from gtm.control.diagnostics.doctor import DoctorInput, balancers
from gtm.manager.outputs.local_answers import LocalCheckResults, narrow_plan
from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.ledger import HostOwner
from gtm.model.report import ClusterProfile
from gtm.routing.compute import replan
from gtm.routing.simulation.losses import after_loss
from gtm.store import codec, keys
from tests.simulation import resources
from tests.simulation.fleet import ControlPlane
from tests.simulation.processes import Checker, Witness
from tests.simulation.scenario import Scenario, Site
from tests.simulation.truth import conditions_at
from tests.support.fleet_records import cluster_document
from tests.support.ingress_records import balancer, host_of, ingress_report


class IngressWitness(Checker):
    """An agent's or a planner's witness. `respond` returns the failure of one request, or None."""

    def __init__(self, name, fleet):
        super().__init__(name, fleet.scenario, fleet.store, fleet.rng, fleet.now_s)
        self.tallies, self.votes, self._fleet = {}, {}, fleet

    def step(self, now_s, conditions):
        Witness.step(self, now_s, conditions)
        checker, world = self._targets, self._fleet.store.world
        checker.set_store_reachable(is_reachable=conditions.etcd_up)
        if checker._inputs_changed(world):
            checker._update(world, None)
        for key, target in checker._scheduler._targets.items():
            spec = target.spec
            if now_s >= self._due_s.setdefault(key, now_s + self._rng.uniform(0, spec.check.interval)):
                self._due_s[key] = now_s + spec.check.interval
                failure = self._fleet.respond(spec.host, spec.port, spec.check.host)
                checker._scheduler._record_result(key, target.state_by_address[spec.host], failure, now_s)
        previous, self.votes = self.votes, dict(checker.votes())
        for service in previous.keys() - self.votes.keys():
            self.publisher.drop(keys.target_votes(self.name, service))
        for service, vote in self.votes.items():
            if vote is not previous.get(service):
                self.publisher.put(keys.target_votes(self.name, service), vote)


class IngressFleet(ControlPlane):
    """Each service prefers the clusters in the given order. Each cluster has a DNS node `dns-<cluster>`.

    `errors` holds the failures of requests, by cluster, by cluster and host, or by cluster and port.
    """

    def __init__(self, services, clusters=("eu", "us", "ap"), *, port=443, shared=True, errors=(), **routing):
        scenario = Scenario(
            sites=tuple(Site(name, name) for name in clusters),
            planners=tuple((f"dns-{name}", name, name) for name in clusters),
        )
        documents = [cluster_document(name, name) for name in clusters]
        super().__init__(scenario, [*documents, *resources.witnesses(scenario)])
        self.rng, self.conditions = self._rng, conditions_at(scenario, 0)
        self.errors, self.requests = dict(errors), []
        self._port, self._is_shared, self._gateways = port, shared, {name: {} for name in clusters}
        self._routing = {"strategy": "failover", "order": clusters} | routing
        self.services = []
        for name in services:
            self.export(name)
        self.run(20)

    def export(self, name, *hosts, spec=None, **report):
        service = ServiceKey.parse(name)
        if name not in self.services:
            self.services.append(name)
        spec = {"ports": [{"name": "http", "port": 80}], "routing": self._routing} | (spec or {})
        document = GlobalService.model_validate({"metadata": service._asdict(), "spec": spec})
        records = {keys.document(document.key): document}
        number = 0 if self._is_shared else self.services.index(name)
        for index, (cluster, gateways) in enumerate(self._gateways.items()):
            gateway = gateways[number] = balancer(
                f"10.{index}.{number // 250}.{number % 250 + 1}", self._port
            )
            records[keys.profile(cluster)] = ClusterProfile(gateways=tuple(gateways.values()))
            records[keys.service_report(cluster, service)] = ingress_report(
                gateway, *(hosts or [host_of(service)]), tls=self._port == 443, **report
            )
        self.store.commit({key: codec.encode(record) for key, record in records.items()})

    def respond(self, address, port, host):
        cluster = self.scenario.names[int(address.split(".")[1])]
        self.requests.append((address, host))
        return (
            self.errors.get((cluster, port)) or self.errors.get((cluster, host)) or self.errors.get(cluster)
        )

    def run(self, seconds):
        for _ in range(seconds):
            self.step(self.conditions)

    def change(self, **conditions):
        self.conditions = replace(self.conditions, **conditions)

    def kill(self, cluster):
        self.errors[cluster] = "HTTP 503"
        self.change(stopped=self.conditions.stopped | {cluster, f"dns-{cluster}"})

    def served_by(self, cluster, node=""):
        """Return the services whose clients get this cluster, from the plan or from one DNS node."""
        plan = self.cycle.plan
        if node:
            votes = {str(service): vote for service, vote in self.processes[node].votes.items()}
            plan, _ = narrow_plan(
                self.cycle, LocalCheckResults(votes=votes, connected=self.conditions.etcd_up)
            )
        return [name for name in self.services if cluster in plan.services[name].client_routes()[0].weights]

    def own(self, host, namespace):
        self.store.put(keys.host_owner(host), HostOwner(namespace=namespace))

    def warnings(self):
        """Return what `gtm whatif --without eu` and `gtm doctor` say about eu."""
        world = self.cycle.world
        whatif = after_loss(world, replan(None, world), ["eu"]).undetected_loss_warnings
        doctor = balancers(DoctorInput(world=world, now_s=0, heartbeat_s=5))
        return [*whatif, *(problem for problem, _ in doctor if " eu " in problem)]

    def _start(self, name, _kind):
        self.processes[name] = IngressWitness(name, self)
