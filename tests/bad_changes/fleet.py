# SPDX-License-Identifier: Apache-2.0
"""The lab with each trial's services, and a cluster's API in memory for `gtm sync`."""

import asyncio
import json
import math
import sys
import time
from collections import defaultdict
from pathlib import Path

import yaml

from gtm.lab.lab import Lab
from gtm.lab.setup.manifests import render_services
from gtm.sync.kubernetes_client import ClusterObjects, ObjectListing
from gtm.sync.reconcile import plural_of
from tests.bad_changes.ingresses import IngressApi
from tests.bad_changes.scenario import Disturbance
from tests.bystander.fleet import DEADLINE_S, tolerate_stalls, wait_until
from tests.bystander.manifests import resource_key
from tests.support.forked_lab import ForkingProcessTable
from tests.support.ports import free_port

_ROOT = Path(__file__).parents[2]
_RESTARTING_POD, _NEIGHBOURS_POD = "eu-b", "us-b"
"""All services run in zone a. Only the services of a disturbance use these backends."""
_POD_SETTLE_S = 2.0


class Fleet(Lab):
    ready_timeout_s = DEADLINE_S
    _process_table_type = ForkingProcessTable

    def __init__(self, directory, on_progress, ingresses):
        """Services run in eu and us. For `ingresses`, it adds ap, because an agent has only one source."""
        super().__init__(directory, on_progress, site_count=3 if ingresses else 2)
        self._grpc_port, self._gateway_ports = free_port(), defaultdict(free_port)
        self.ingress_api = IngressApi(self.topology.backend("ap-a"), ingresses) if ingresses else None
        self.pod_down_until = 0.0
        """The monotonic time until which a call can fail because of a pod's restart."""

    def write_files(self):
        super().write_files()
        tolerate_stalls(self)
        self.export([])
        if self.ingress_api:
            path, source = (
                self.paths.config("agent-ap"),
                self.ingress_api.source(self.paths.root / "kubeconfig"),
            )
            path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | {"sources": [source]}))

    async def _start(self):
        if self.ingress_api:
            await self.ingress_api.start()
        await super()._start()

    async def _shut_down(self):
        await super()._shut_down()
        if self.ingress_api:
            await self.ingress_api.stop()

    async def _all_served(self):
        """ap lacks the lab's own services, and the trials wait for theirs."""
        gateways = (gateway for cluster in self.topology.clusters[:2] for gateway in cluster.gateways)
        return all(await asyncio.gather(*map(self.gateway_serves, gateways)))

    def gateway_port(self, trial):
        """Return the port on which the gateways serve the trial's TCP port, if it has one."""
        return self._gateway_ports[trial.namespace]

    def export(self, trials):
        """Make the clusters export the trials' services. Without probes, a stall fails no endpoint."""
        for cluster in self.topology.clusters[:2]:
            services = yaml.safe_load(render_services(cluster))["services"]
            for service in services:
                del service["probe"]
            services += [
                entry
                for trial in trials
                for resource in trial.scenario.resources
                if resource["kind"] == "GlobalService" and (entry := self._entry(cluster, trial, resource))
            ]
            replacement = self.paths.services(cluster.name).with_suffix(".new")
            replacement.write_text(json.dumps({"services": services}))
            replacement.replace(self.paths.services(cluster.name))

    def _entry(self, cluster, trial, resource):
        name, disturbances = resource["metadata"]["name"], trial.scenario.disturbances
        pods = {f"{cluster.name}-a"} | (
            {_RESTARTING_POD} if Disturbance.POD_RESTART in disturbances else set()
        )
        if name == "mail" and Disturbance.NEIGHBOUR_DOWN in disturbances:
            pods = {_NEIGHBOURS_POD}
        first, *further = (
            {key: value for key, value in port.items() if key != "gatewayPort"}
            for port in resource["spec"]["ports"]
        )
        endpoints = [
            {
                "address": address,
                "port": self._grpc_port if first.get("protocol") == "GRPC" else backend.port,
                "further": {port["name"]: backend.port for port in further},
                "zone": backend.zone,
                "labels": {"version": version},
            }
            for backend in cluster.backends
            for version, address in backend.address_by_version.items()
            if backend.name in pods
        ]
        entry = {"namespace": trial.namespace, "name": name, "further": further, "endpoints": endpoints}
        return entry | {key: first[key] for key in first.keys() - {"name"}} if endpoints else None

    async def restart_pod(self):
        self.pod_down_until = math.inf
        await self.processes.kill(_RESTARTING_POD)
        await self.processes.restart(_RESTARTING_POD)
        await wait_until(lambda: self.backend_listens(_RESTARTING_POD), "the pod to restart")
        self.pod_down_until = time.monotonic() + _POD_SETTLE_S

    async def kill_neighbours_pod(self):
        await self.processes.kill(_NEIGHBOURS_POD)

    async def start_backend(self, cluster, backend, process_role="backend"):
        command = [sys.executable, "-m", "tests.bad_changes.backend", str(backend.port), str(self._grpc_port)]
        environment = {"PYTHONPATH": str(_ROOT)}
        await self._launch(
            backend.name, cluster.name, process_role, [*command, *backend.addresses], environment
        )

    async def start_load(self):
        """The test sends its own requests."""


class ClusterInMemory(ClusterObjects):
    """Lists and watches objects as an API server does."""

    def __init__(self):
        self._objects = defaultdict(dict)
        self._events = defaultdict(asyncio.Queue)
        self._version = 0

    def apply(self, resource, annotations=None):
        self._version += 1
        key = resource_key(resource)
        metadata = resource["metadata"] | {
            "uid": "/".join(key),
            "generation": self._version,
            "resourceVersion": str(self._version),
            "annotations": annotations or {},
        }
        stored = self._objects[plural_of(key[0])][key] = resource | {"metadata": metadata}
        self._events[plural_of(key[0])].put_nowait({"type": "MODIFIED", "object": stored})

    def delete(self, key):
        stored = self._objects[plural_of(key[0])].pop(key)
        self._events[plural_of(key[0])].put_nowait({"type": "DELETED", "object": stored})

    async def list(self, place, selector):
        return ObjectListing(list(self._objects[place[2]].values()), str(self._version))

    async def changes(self, place, selector, revision):
        while True:
            yield await self._events[place[2]].get()

    async def patch_status(self, place, manifest, status):
        """No trial reads a status."""

    async def patch_shared_status(self, place, manifest, status):
        return True

    async def read_again(self, place, manifest):
        return manifest
