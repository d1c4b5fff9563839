# SPDX-License-Identifier: Apache-2.0
"""The direct hop rejects sessions to an unhealthy host, and keeps those to a healthy one through edits."""

import json
from contextlib import AsyncExitStack

import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.service.discovery.v3.discovery_pb2 import DiscoveryResponse
from google.protobuf.json_format import MessageToDict

from gtm.model.ids import ServiceKey
from gtm.xds.gates.direct import direct_resources
from gtm.xds.gateway.local_endpoints import LocalEndpoint
from gtm.xds.leader.orders import CheckedEndpoint, LeaderChecks
from gtm.xds.leader.roles import role_resources, role_routes, service_roles
from tests.support.envoy import Envoy, eventually
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend, answers, dial

pytestmark = pytest.mark.integration

DB = ServiceKey("shop", "db")


def address(port):
    return {"address": {"socket_address": {"address": "127.0.0.1", "port_value": port}}}


def listener(cluster, port, backend):
    config = {
        "@type": "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy",
        "stat_prefix": cluster,
        "cluster": cluster,
        "metadata_match": {"filter_metadata": {"envoy.lb": {"hash_key": f"127.0.0.1:{backend.port}"}}},
    }
    return address(port) | {"filter_chains": [{"filters": [{"name": "tcp", "typed_config": config}]}]}


def unhealthy_cluster(name, backend):
    checked = CheckedEndpoint(endpoint=LocalEndpoint(address="127.0.0.1", port=backend.port))
    _, resource, assignment = direct_resources(DB, [checked], "/dev/null/roles")
    cluster = Cluster.FromString(resource.body)
    cluster.name, cluster.type = name, Cluster.STATIC
    cluster.ClearField("eds_cluster_config")
    cluster.load_assignment.ParseFromString(assignment.body)
    if name == "panic":
        cluster.common_lb_config.ClearField("healthy_panic_threshold")
    return MessageToDict(cluster)


async def test_an_unhealthy_host_gets_no_session(tmp_path):
    async with AsyncExitStack() as stack:
        backend = await TcpBackend("db").start("127.0.0.1")
        stack.push_async_callback(backend.close)
        ports, admin = {"direct": free_port(), "panic": free_port()}, free_port()
        resources = {
            "listeners": [listener(name, port, backend) for name, port in ports.items()],
            "clusters": [unhealthy_cluster(name, backend) for name in ports],
        }
        bootstrap = json.dumps({"admin": address(admin), "static_resources": resources})
        envoy = await Envoy.start(tmp_path, bootstrap, f"127.0.0.1:{admin}")
        stack.push_async_callback(envoy.kill)
        await eventually(lambda: answers("127.0.0.1", ports["panic"]), "the control admits a session")
        assert await answers("127.0.0.1", ports["direct"]) == ""


class Hop:
    """A direct hop and its role listener, which read their endpoints and routes from files."""

    def __init__(self, directory):
        self.port = free_port()
        self._directory, self._socket = directory, f"@gtm-test-roles-{self.port}"

    def export(self, *ports, passes=True):
        targets = {port: port for port in ports}
        endpoint = LocalEndpoint(address="127.0.0.1", port=ports[0], target_by_service_port=targets)
        endpoints = (CheckedEndpoint(endpoint=endpoint, passes=passes),)
        hosts, _ = service_roles(DB, LeaderChecks(endpoints=endpoints), self._socket)
        _, self._cluster, assignment = direct_resources(DB, endpoints, self._socket)
        for name, resource in (("routes.pb", role_routes(hosts)), ("endpoints.pb", assignment)):
            response, new = DiscoveryResponse(), self._directory / "new"
            response.resources.add(type_url=resource.type_url, value=resource.body)
            new.write_bytes(response.SerializeToString())
            new.rename(self._directory / name)

    async def start(self, backend):
        cluster = Cluster.FromString(self._cluster.body)
        cluster.eds_cluster_config.eds_config.path_config_source.path = f"{self._directory}/endpoints.pb"
        roles = MessageToDict(Listener.FromString(role_resources(self._socket)[0].body))
        source = {"path_config_source": {"path": f"{self._directory}/routes.pb"}}
        roles["filterChains"][0]["filters"][0]["typedConfig"]["rds"]["configSource"] = source
        listeners, admin = [roles, listener(cluster.name, self.port, backend)], free_port()
        bootstrap = {
            "node": {"id": "gw", "cluster": "eu"},
            "admin": address(admin),
            "static_resources": {"listeners": listeners, "clusters": [MessageToDict(cluster)]},
        }
        self.envoy = await Envoy.start(self._directory, json.dumps(bootstrap), f"127.0.0.1:{admin}")

    async def next_checks(self):
        async def count():
            return sum((await self.envoy.counters("http.gtm-roles.downstream_rq_total")).values())

        before = await count()

        async def has_advanced():
            return await count() > before + 8

        await eventually(has_advanced, "Envoy checks the roles again")


@pytest.mark.parametrize("edit", ["add", "remove"])
async def test_another_first_port_keeps_sessions_and_a_demotion_still_ends_them(tmp_path, edit):
    async with AsyncExitStack() as stack:
        backend = await TcpBackend("db").start("127.0.0.1")
        stack.push_async_callback(backend.close)
        one, two = [backend.port], [free_port(), backend.port]
        before, after = (one, two) if edit == "add" else (two, one)
        hop = Hop(tmp_path)
        hop.export(*before)
        await hop.start(backend)
        stack.push_async_callback(hop.envoy.kill)
        await eventually(lambda: answers("127.0.0.1", hop.port), "the hop admits a session")
        session = await dial("127.0.0.1", hop.port)
        stack.push_async_callback(session.close)
        hop.export(*after)
        await hop.next_checks()
        assert await answers("127.0.0.1", hop.port) == "db"
        assert await session.echo("write")
        hop.export(*after, passes=False)
        assert await session.ended(90)
