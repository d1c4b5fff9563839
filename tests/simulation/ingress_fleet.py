# SPDX-License-Identifier: Apache-2.0
"""A simulated fleet without gateways, whose clusters serve many hosts behind cloud load balancers.

A load balancer accepts every connection, and responds 503 when its cluster is down.
"""

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import NamedTuple

from prometheus_client import CollectorRegistry

from gtm.control.diagnostics.doctor import DoctorInput, balancers
from gtm.manager.outputs.local_answers import LocalCheckResults, narrow_plan
from gtm.model.document import GlobalService
from gtm.model.document.health_check import is_expected_status
from gtm.model.ids import ServiceKey
from gtm.model.ledger import HostOwner
from gtm.model.report import ClusterProfile
from gtm.monitor.checks.checker import HttpResult
from gtm.monitor.checks.runner import CheckRun
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.witness.ingress_requests import TIMEOUT_S, outcome_of
from gtm.monitor.witness.target_checker import TargetChecker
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


class Response(NamedTuple):
    status: int
    headers: Mapping[str, str] = MappingProxyType({})
    delay_s: float = 0.0
    is_certificate_expired: bool = False


REFUSED, NO_RESPONSE = "connect refused", "timeout after 10s"
CERTIFICATE_REQUIRED = "TLS: certificate required"


def http_result(response, timeout_s):
    """Return what the witness's HTTP client gets, and after how long."""
    if response == REFUSED:
        return HttpResult(None, failure=REFUSED), 0.0
    if response == CERTIFICATE_REQUIRED:
        return HttpResult(None, failure=response, demands_client_certificate=True), 0.0
    if response == NO_RESPONSE or response.delay_s >= timeout_s:
        return HttpResult(None, failure=NO_RESPONSE, is_timeout=True), timeout_s
    names = frozenset(name.lower().encode() for name in response.headers)
    return HttpResult(
        response.status, names, is_certificate_expired=response.is_certificate_expired
    ), response.delay_s


class IngressWitness(Checker):
    """An agent's or a planner's witness. It runs a real `TargetChecker` in virtual time.

    `respond(address, port, host, path)` returns a `Response`, `REFUSED` or `NO_RESPONSE`.
    """

    def __init__(self, name, fleet, respond=None):
        Witness.__init__(self, name, fleet.scenario, fleet.store, fleet.rng, fleet.now_s)
        self.tallies, self.votes, self._fleet, self._rng = {}, {}, fleet, fleet.rng
        self._respond = respond or fleet.respond
        self._now_s, self._due_s, self._open = fleet.now_s, {}, []
        self._targets = TargetChecker(
            name, self.world, CheckSettings(), CollectorRegistry(), monotonic_s=lambda: self._now_s
        )

    def world(self):
        return self._fleet.store.world

    def reaches_store(self, conditions):
        return conditions.etcd_up

    def step(self, now_s, conditions):
        Witness.step(self, now_s, conditions)
        checker, world, self._now_s = self._targets, self.world(), now_s
        checker.set_store_reachable(is_reachable=self.reaches_store(conditions))
        if checker._inputs_changed(world):
            checker._update(world, None)
        self._run_own_checks(now_s)
        self._run_ingress_checks(now_s)
        previous, self.votes = self.votes, dict(checker.votes())
        for service in previous.keys() - self.votes.keys():
            self.publisher.drop(keys.target_votes(self.name, service))
        for service, vote in self.votes.items():
            if vote is not previous.get(service):
                self.publisher.put(keys.target_votes(self.name, service), vote)

    def _run_ingress_checks(self, now_s):
        """An immediate response can start more requests within the same second."""
        monitor = self._targets._ingress_monitor
        while True:
            finished = [each for each in self._open if each[0] <= now_s]
            self._open = [each for each in self._open if each[0] > now_s]
            for _, request, outcome in finished:
                monitor.record(request, outcome, now_s)
            self._targets._evaluate_ingresses()
            if not (requests := monitor.due(now_s)):
                return
            for request in requests:
                response = self._respond(request.address, request.port, request.host_header, request.path)
                result, elapsed_s = http_result(response, TIMEOUT_S)
                self._open.append((now_s + elapsed_s, request, outcome_of(result)))

    def _run_own_checks(self, now_s):
        scheduler = self._targets._scheduler
        for key, target in scheduler._targets.items():
            spec, check = target.spec, target.spec.check
            if now_s >= self._due_s.setdefault(key, now_s + self._rng.uniform(0, check.interval)):
                self._due_s[key] = now_s + check.interval
                result, _ = http_result(
                    self._respond(spec.host, spec.port, check.host, check.path), check.timeout
                )
                failure = result.failure or None
                if (
                    result.status
                    and check.protocol != "TCP"
                    and not is_expected_status(result.status, check.expect.status)
                ):
                    failure = f"HTTP {result.status}"
                scheduler._apply_run(target.addresses[spec.host], CheckRun(failure, response=result), now_s)


class IngressFleet(ControlPlane):
    """Each service prefers the clusters in the given order. Each cluster has a DNS node `dns-<cluster>`.

    `errors` holds the responses other than 200, such as `HTTP 503` or a result of `respond`. Its keys are a
    cluster, an address, or a cluster with a host, a port or both.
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

    def respond(self, address, port, host, _path):
        cluster = self.scenario.names[int(address.split(".")[1])]
        self.requests.append((address, host))
        places = (cluster, host, port), (cluster, port), (cluster, host), address, cluster
        response = next((self.errors[place] for place in places if place in self.errors), Response(200))
        is_status = isinstance(response, str) and response.startswith("HTTP ")
        return Response(int(response.removeprefix("HTTP "))) if is_status else response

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
        return [*whatif, *(problem.message for problem in doctor if " eu " in problem.message)]

    def _start(self, name, _kind):
        self.processes[name] = IngressWitness(name, self)
