# SPDX-License-Identifier: Apache-2.0
"""Turns a cluster's Ingresses and pods into its profile and reports, with the agent's own code."""

from gtm.model.report import Gateway, GatewayPorts
from gtm_agent.addresses.load_balancers import ExternalLoadBalancerTracker
from gtm_agent.addresses.resolver import RESOLVE_INTERVAL_S
from gtm_agent.health.observer import ObservedService
from gtm_agent.health.summary import evaluate_endpoints
from gtm_agent.reporting.reporter import ClusterReporter
from tests.support.ingress_clusters import IngressCluster

_SELF_CHECK_S = 4
"""The agent reports a stalled gateway after two missed checks."""


class ClusterAgent:
    """Writes the cluster's records to `publisher`. Like the real agent, it resolves names periodically."""

    def __init__(self, name, truth, publisher, phase_s):
        self._name, self._truth, self._phase_s = name, truth, phase_s
        self._objects, self._observed = IngressCluster(), {}
        self._applications = [each for each in truth.scenario.applications if name in each.clusters]
        self._own_balancers = [each for each in truth.scenario.balancers if each.cluster == name]
        self._statuses = self._paths = self._truth_version = None
        self._stalled_s = 0
        self._balancers = ExternalLoadBalancerTracker(lambda: None)
        self._reporter = ClusterReporter(
            name,
            self._gateways,
            {},
            lambda *_: self._stalled_s < _SELF_CHECK_S,
            lambda: self._observed,
            self._balancers,
            publisher,
        )
        for backend in {
            f"{application.namespace}/{backend}"
            for application in self._applications
            for host in application.hosts
            for _, backend in host.paths
        }:
            self._objects.pods(backend, "ready", "ready")
        self._reporter.set_region(name)

    def step(self, now_s):
        stalled_s = self._stalled_s + 1 if self._name in self._truth.stalled_gateways else 0
        has_new_check_result = (stalled_s < _SELF_CHECK_S) != (self._stalled_s < _SELF_CHECK_S)
        self._stalled_s = stalled_s
        has_new_status = self._has_new_ingresses()
        if has_new_status:
            self._read_ingresses(now_s)
        if has_new_status or has_new_check_result or (now_s + self._phase_s) % RESOLVE_INTERVAL_S == 0:
            before = dict(self._balancers._addresses)
            self._resolve_names(now_s)
            if has_new_status or has_new_check_result or self._balancers._addresses != before:
                self._reporter.publish_profile()
                self._reporter.publish_services(self._observed)

    def _has_new_ingresses(self):
        truth = self._truth
        if self._truth_version == truth.version:
            return False
        before, self._truth_version = (self._statuses, self._paths), truth.version
        self._statuses = {balancer: self._status(balancer) for balancer in self._own_balancers}
        self._paths = {
            host.name: truth.paths(host.name, self._name)
            for each in self._applications
            for host in each.hosts
        }
        return before != (self._statuses, self._paths)

    def _status(self, balancer):
        truth = self._truth
        return truth.host_name(balancer) if balancer.has_host_name else ",".join(truth.addresses[balancer])

    def _read_ingresses(self, now_s):
        for application in self._applications:
            balancer = self._truth.scenario.balancer_of(application, self._name)
            rules = {
                host.name: [f"{backend} {prefix}" for prefix, backend in self._paths[host.name]]
                for host in application.hosts
            }
            self._objects.ingress(
                f"{application.namespace}/{application.name}",
                rules,
                annotations={"gtm.internal/address": self._statuses[balancer]},
                **({"tls": [{"hosts": list(rules)}]} if balancer.listeners == "tls" else {}),
            )
        services = self._objects.inventory.all_services()
        self._observed = {
            key: ObservedService(service, evaluate_endpoints(service, lambda _: None))
            for key, service in services.items()
        }
        self._balancers._declared = {key: service.load_balancers for key, service in services.items()}
        self._balancers._reconcile(now_s)

    def _resolve_names(self, now_s):
        for balancer in self._balancers._addresses:
            if balancer.host.endswith(".test"):
                self._balancers._addresses[balancer] = self._truth.resolve(balancer.host)
        self._balancers._reconcile(now_s)

    def _gateways(self, _region):
        if self._name not in self._truth.scenario.gateway_clusters:
            return ()
        address, ports = self._truth.gateway_address(self._name), GatewayPorts(ingress=15443, public=8443)
        return (Gateway(name=f"{self._name}-gw", addresses=(address,), ports=ports),)
