# SPDX-License-Identifier: Apache-2.0
"""The direct hop rejects a session to an unhealthy host, because Envoy would never cut it."""

import json
from contextlib import AsyncExitStack

import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from google.protobuf.json_format import MessageToDict

from gtm.model.ids import ServiceKey
from gtm.xds.gates.direct import direct_resources
from gtm.xds.gateway.local_endpoints import LocalEndpoint
from gtm.xds.leader.orders import CheckedEndpoint
from tests.support.envoy import Envoy, eventually
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend, answers

pytestmark = pytest.mark.integration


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
    _, resource, assignment = direct_resources(ServiceKey("shop", "db"), [checked], "/dev/null/roles")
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
