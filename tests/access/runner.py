# SPDX-License-Identifier: Apache-2.0
"""Runs a configuration on two real gateways, in a network namespace of its own."""

import asyncio
import contextlib
import subprocess
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from ipaddress import ip_network
from pathlib import Path
from types import SimpleNamespace

from gtm.model.document import GlobalService
from gtm.policy.load import load_documents
from tests.access.generate import SOURCES
from tests.access.judge import Trial
from tests.access.manifests import render
from tests.access.model import LISTED_RANGE, Configuration, Delivery, Result, trust_domain
from tests.access.traffic import Traffic
from tests.integration.gateways.mesh import Mesh, Site
from tests.support.envoy import eventually
from tests.support.gateway_world import Fleet, route
from tests.support.network import own_network
from tests.support.pki import LabPki, make_pki

_CLUSTERS = ("eu", "us")
_PARALLEL_CALLS = 8
_BEFORE = (route("eu", {"eu": 100}, ["us"]), route("us", {"eu": 100}, ["us"]))
_AFTER = {
    "endpoints": (_BEFORE[0], route("us", {"us": 100})),
    "plan": (route("eu", {"us": 100}), route("us", {"us": 100})),
}


@contextlib.contextmanager
def callers_network() -> Iterator[None]:
    """Enter a private network in which every caller's address is local."""
    with own_network():
        for address in SOURCES:
            subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
        yield


async def run(configuration: Configuration, directory: Path) -> list[Trial]:
    """Make every call while eu serves it, fail over to us, and make every call again."""
    pki = make_pki(directory / "pki", _CLUSTERS)
    traffic = Traffic(pki, directory)
    calls = [(application, call) for application in configuration.applications for call in application.calls]
    async with _gateways(configuration, directory, pki, traffic) as mesh:

        async def send_all() -> list[Result]:
            await _settle(mesh)
            results: list[Result] = []
            for start in range(0, len(calls), _PARALLEL_CALLS):
                batch = calls[start : start + _PARALLEL_CALLS]
                results += await asyncio.gather(
                    *(traffic.send(mesh.sites[call.cluster], call) for _, call in batch)
                )
            return results

        before = await send_all()
        if configuration.failover == "endpoints":
            mesh.sites["eu"].unhealthy.update(mesh.sites["eu"].further)
        mesh.publish(routes=dict.fromkeys(mesh.fleet.routes, _AFTER[configuration.failover]))
        after = await send_all()
    return [
        Trial(configuration, *call, *results) for call, *results in zip(calls, before, after, strict=True)
    ]


@contextlib.asynccontextmanager
async def _gateways(
    configuration: Configuration, directory: Path, pki: LabPki, traffic: Traffic
) -> AsyncIterator[Mesh]:
    documents, findings = load_documents(render(configuration, configuration.applications, traffic.jwks))
    assert [str(finding) for finding in findings if finding.severity == "error"] == []
    services = tuple(each for each in documents if isinstance(each, GlobalService))
    sites = {name: Site(name, f"127.0.61.{i + 1}", pki, directory / name) for i, name in enumerate(_CLUSTERS)}
    keys = [str(each.service) for each in services]
    fleet = Fleet(
        domains={name: trust_domain(name) for name in sites},
        bundles=pki.bundles(),
        gateways={name: (site.gateway,) for name, site in sites.items()},
        services=services,
        policies=tuple(each for each in documents if not isinstance(each, GlobalService)),
        exports=dict.fromkeys(keys, _CLUSTERS),
        routes=dict.fromkeys(keys, _BEFORE),
    )
    async with contextlib.AsyncExitStack() as stack:
        for site in sites.values():
            site.bound = replace(
                site.bound,
                private_ranges=(ip_network(LISTED_RANGE),),
                public_trusted_hops=configuration.public_trusted_hops,
            )
            for service in services:
                await _add_endpoint(stack, site, service, traffic)
            await site.start_server()
            stack.push_async_callback(site.server.stop)
            site.fleet = fleet  # The site publishes when its Envoy has connected and named its extensions.
            await site.start_envoy()
            stack.push_async_callback(site.envoy.kill)
        for site in sites.values():
            await site.envoy.wait_listening("egress", "ingress", "public")
        yield Mesh(sites, fleet)


async def _add_endpoint(
    stack: contextlib.AsyncExitStack, site: Site, service: GlobalService, traffic: Traffic
) -> None:
    key, targets = str(service.service), {}
    for port in service.spec.ports:
        server = await traffic.start_backend(site.address, Delivery(key, port.port, site.name))
        stack.callback(server.close)
        targets[port.port] = server.sockets[0].getsockname()[1]
    first = targets.pop(service.spec.ports[0].port)
    site.backends[key] = [SimpleNamespace(name=key, address=site.address, port=first)]
    site.further[key] = targets


async def _settle(mesh: Mesh) -> None:
    async def is_active() -> bool:
        assert mesh.refusals == []
        pattern = "total_listeners_warming|warming_clusters|workers_started"
        for site in mesh.sites.values():
            counters = await site.envoy.counters(pattern)
            if [name for name, value in counters.items() if value] != ["listener_manager.workers_started"]:
                return False
        return True

    await mesh.settle()
    await eventually(is_active, "the gateways use their whole configuration")
