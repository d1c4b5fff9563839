# SPDX-License-Identifier: Apache-2.0
"""`gtm server add` never takes a server for healthy because the report's list of failures is cut short."""

from msgspec.structs import replace

from gtm.control.servers.edits import ServerRef
from gtm.control.servers.observation import observe
from gtm.model.document import Routing, Servers
from gtm.model.document.servers import assigned_json, digest_of_assigned
from gtm.model.persistent_map import Map
from gtm.model.report import FailingEndpoint, ServersReport
from gtm.model.server_state import ServerState
from tests.support.fleet_records import WEB, report
from tests.unit.routing import worlds

ADDRESS = "192.0.2.10"


def test_a_new_server_that_is_neither_counted_nor_listed_is_unknown():
    endpoints = [{"cluster": "eu", "address": ADDRESS, "port": port} for port in range(1, 23)]
    servers = Servers(metadata={"namespace": WEB.namespace, "name": WEB.name}, spec={"endpoints": endpoints})
    reported = replace(
        report("eu", 1, 1),
        failing=tuple(FailingEndpoint(address=ADDRESS, port=port, reason="refused") for port in range(2, 22)),
        servers=ServersReport(digest=digest_of_assigned(assigned_json(servers.spec))),
    )
    world = worlds.world(Routing())
    world = world.evolve(
        documents=world.documents.set(servers.key, servers), services=Map({WEB: Map({"eu": reported})})
    )
    refs = [ServerRef(service=WEB, address=ADDRESS, port=port, cluster="eu") for port in (21, 22)]
    assert [observe(world, ref)[0] for ref in refs] == [ServerState.UNHEALTHY, ServerState.UNKNOWN]
