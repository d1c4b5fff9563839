# SPDX-License-Identifier: Apache-2.0
"""TCP callers fail over from unchecked endpoints that refuse connections, and the agent reports the port."""

import pytest

from gtm.model.ids import ServiceKey
from gtm.xds.resources.names import tcp_host
from tests.integration.agent.two_clusters import two_clusters
from tests.support.envoy import eventually
from tests.support.gateway_world import service_document
from tests.support.tcp_backend import answers, dial
from tests.support.tls_clients import without_certificate

pytestmark = pytest.mark.integration

OTHER = ServiceKey("shop", "other")


async def test_callers_fail_over_and_return_without_a_manager(tmp_path):
    async with two_clusters(tmp_path, lambda fleet: fleet.initial_sites.remove(fleet.eu)) as fleet:
        # If eu's witness saw us before it listens, the manager could stop with a plan that avoids us.
        log_path = fleet.us.directory / "agent.log"
        await eventually(lambda: "side=ingress answers=true" in log_path.read_text(), "us listens")
        await fleet.eu.start()
        port, backend = fleet.other_port, fleet.us.tcp

        async def served_by(name, port=port):
            return all([await answers(fleet.eu.address, port) == name for _ in range(5)])

        spec = {"routing": {"strategy": "failover", "order": ["us", "eu"]}}
        await fleet.apply(service_document(str(OTHER), protocol="TCP", port=port, spec=spec))
        await eventually(lambda: served_by("us"), "us serves the callers in eu")
        session = await dial(fleet.eu.address, port)
        fleet.stack.push_async_callback(session.close)
        await fleet.record("us")
        await eventually(lambda: served_by("us", fleet.db_port), "us is the primary of shop/db")
        await fleet.manager.serve_nobody()

        backend._server.close()  # Its open connections stay.
        await answers(fleet.eu.address, fleet.db_port)
        await eventually(lambda: served_by("eu"), "the callers fail over")
        assert [await answers(fleet.eu.address, port) for _ in range(40)] == ["eu"] * 40
        assert await session.echo("still open")

        attempts = r"^cluster\..*other.*\.upstream_cx_total$"
        before = await fleet.us.envoy.counters(attempts)
        ingress = (fleet.us.address, fleet.us.ingress)
        assert await answers(*ingress, without_certificate(), tcp_host(OTHER, port)) == ""
        assert await fleet.us.envoy.counters(attempts) == before

        await backend.start(backend.address, backend.port)
        await eventually(lambda: served_by("us"), "the callers return")
        assert await session.echo("still open")
        # The single-active service has the same server.
        log = log_path.read_text().splitlines()
        (withheld,) = [line for line in log if "tcp_endpoints_withheld" in line]
        assert tcp_host(OTHER, port) in withheld

        backend._server.close()
        await eventually(lambda: served_by("eu"), "the callers fail over again")
        await fleet.us.kill_agent()
        await backend.start(backend.address, backend.port)
        await fleet.us.start_agent()
        await eventually(lambda: served_by("us"), "a new agent restores the port")
        assert await session.echo("still open")


async def test_a_port_with_only_local_callers_is_reported_but_not_withheld(tmp_path):
    async with two_clusters(tmp_path) as fleet:
        port, backend = fleet.other_port, fleet.eu.tcp

        async def reports_after_a_call():
            await answers(fleet.eu.address, port)
            heartbeats = fleet.manager.world.member_heartbeats()
            return {name: beat.services_with_refused_ports or () for name, beat in heartbeats.items()}

        async def reports(eu):
            return await reports_after_a_call() == {"eu": eu, "us": ()}

        async def is_served_locally():
            return await answers(fleet.eu.address, port) == "eu"

        spec = {"routing": {"strategy": "failover", "order": ["eu", "us"]}}
        await fleet.apply(service_document(str(OTHER), protocol="TCP", port=port, spec=spec))
        await eventually(is_served_locally, "eu serves its own callers")
        await eventually(lambda: reports(()), "no port is reported")

        backend._server.close()
        await eventually(lambda: reports((str(OTHER),)), "eu reports the port")
        await backend.start(backend.address, backend.port)
        await eventually(lambda: reports(()), "the report ends")
        await eventually(is_served_locally, "the callers return")
        assert "tcp_endpoints_withheld" not in (fleet.eu.directory / "agent.log").read_text()
