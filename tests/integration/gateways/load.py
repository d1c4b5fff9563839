# SPDX-License-Identifier: Apache-2.0
"""Open-loop load against gtm's gateways, and against a plain Envoy without retries as the control."""

import asyncio
import contextlib
import json
import math
from dataclasses import dataclass

import aiohttp

from gtm.lab.backend import LabBackendServer
from gtm.model.ids import ServiceKey
from gtm.xds.resources.names import internal_host
from tests.integration.gateways.mesh import running_mesh
from tests.support.envoy import Envoy
from tests.support.gateway_world import route, service_document
from tests.support.ports import free_port

_TYPES = "type.googleapis.com/envoy.extensions.filters"


@dataclass(frozen=True)
class Result:
    """One request. `sent_s` is its scheduled time, and status 0 means that the caller gave up."""

    sent_s: float
    status: int
    cluster: str
    latency_s: float


class Endpoint(LabBackendServer):
    """A lab backend that a Site can list."""

    async def listen(self, name, address):
        self.name, self.address, self.port = name, address, await self.start(address)
        return self

    async def close(self):
        await self.stop()


@dataclass
class Target:
    """One service behind one proxy."""

    url: str
    host: str
    endpoints: list[Endpoint]

    @property
    def seen(self):
        return sum(each.counters.seen for each in self.endpoints)

    async def send(self, phases, *, method="GET", path="/", patience_s=30.0):
        """Send `phases` of (seconds, requests per second) on schedule, whether or not responses come."""
        loop = asyncio.get_running_loop()
        start, tasks = loop.time(), []
        connector = aiohttp.TCPConnector(limit=0)
        async with aiohttp.ClientSession(connector=connector) as session:
            # aiohttp would repeat an idempotent request after a reset, and hide the failure.
            session._retry_connection = False
            for at in _schedule(phases):
                if (early_s := start + at - loop.time()) > 0:
                    await asyncio.sleep(early_s)
                tasks.append(loop.create_task(self._one(session, at, method, path, patience_s)))
            return await asyncio.gather(*tasks)

    async def _one(self, session, at, method, path, patience_s):
        clock = asyncio.get_running_loop().time
        began = clock()
        try:
            async with (
                asyncio.timeout(patience_s),
                session.request(method, self.url + path, headers={"host": self.host}) as response,
            ):
                await response.read()
                return Result(at, response.status, response.headers.get("x-gtm-cluster", ""), clock() - began)
        except TimeoutError, aiohttp.ClientError:
            return Result(at, 0, "", clock() - began)


def _schedule(phases):
    at = end = 0.0
    for seconds, rate in phases:
        end += seconds
        while at < end:
            yield at
            at += 1 / rate


def successes(results):
    return sum(each.status == 200 for each in results)


def recovered_at(results):
    """The first whole second from which every later second has at least 99 % successes."""
    seconds = {}
    for each in results:
        seconds.setdefault(math.floor(each.sent_s), []).append(each)
    return max((at + 1 for at, found in seconds.items() if successes(found) < 0.99 * len(found)), default=0)


@dataclass(frozen=True)
class Service:
    """A service with one endpoint in eu and one in us. Callers are in eu; other clusters are fallbacks."""

    behaviors: tuple
    shares: dict
    spec: dict | None = None


@contextlib.asynccontextmanager
async def beside_control(folder, pki, services):
    """Yield the mesh, and for each service a target behind gtm and an equal one behind the control."""
    documents = tuple(service_document(key, request=None, spec=each.spec) for key, each in services.items())
    routes = {
        key: (route("eu", each.shares, sorted({"eu", "us"} - each.shares.keys())), route("us", {"us": 100}))
        for key, each in services.items()
    }
    async with contextlib.AsyncExitStack() as stack:
        mesh = await stack.enter_async_context(running_mesh(folder, pki, ["eu", "us"], documents, routes, 0))
        eu, ours, plain = mesh.sites["eu"], {}, {}
        port = free_port(eu.address)
        for key, service in services.items():
            host = internal_host(ServiceKey.parse(key))
            ours[key] = Target(f"http://{eu.address}:{eu.ports['egress']}", host, [])
            plain[key] = Target(f"http://{eu.address}:{port}", host, [])
            for name, site in mesh.sites.items():
                site.backends[key] = [await Endpoint(name, "", *service.behaviors).listen(key, site.address)]
                ours[key].endpoints += site.backends[key]
                if name in service.shares:
                    twin = await Endpoint(name, "", *service.behaviors).listen(key, site.address)
                    stack.push_async_callback(twin.close)
                    plain[key].endpoints.append(twin)
        mesh.publish()
        admin = f"{eu.address}:{free_port(eu.address)}"
        bootstrap = _plain_bootstrap(eu.address, port, admin, plain.values())
        control = await Envoy.start(folder / "control", bootstrap, admin)
        stack.push_async_callback(control.kill)
        await control.wait_listening("plain")
        await mesh.settle()
        yield mesh, ours, plain
        assert mesh.refusals == []


def _address(host, port):
    return {"socket_address": {"address": host, "port_value": int(port)}}


def _plain_bootstrap(address, port, admin, targets):
    hosts, clusters = [], []
    for target in targets:
        way = {"match": {"prefix": "/"}, "route": {"cluster": target.host, "timeout": "0s"}}
        hosts.append({"name": target.host, "domains": [target.host], "routes": [way]})
        found = [{"endpoint": {"address": _address(each.address, each.port)}} for each in target.endpoints]
        assignment = {"cluster_name": target.host, "endpoints": [{"lb_endpoints": found}]}
        clusters.append({"name": target.host, "load_assignment": assignment})
    manager = {
        "@type": f"{_TYPES}.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "plain",
        "route_config": {"virtual_hosts": hosts},
        "http_filters": [{"name": "router", "typed_config": {"@type": f"{_TYPES}.http.router.v3.Router"}}],
    }
    chain = {"filters": [{"name": "http", "typed_config": manager}]}
    listener = {"name": "plain", "address": _address(address, port), "filter_chains": [chain]}
    static = {"listeners": [listener], "clusters": clusters}
    return json.dumps({"admin": {"address": _address(*admin.split(":"))}, "static_resources": static})
