# SPDX-License-Identifier: Apache-2.0
"""Leader checks, host names and new servers, with real checks of servers on loopback."""

import asyncio
import socket
import threading
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.ids import Position, ServiceKey
from gtm.model.interception import EXCLUDE_INBOUND_PORTS, INJECTED_LABEL
from gtm.model.report import Served, ServersReport
from gtm.model.single_active import ActiveCluster
from gtm.monitor.checks.resolver import Resolver
from gtm.monitor.checks.settings import CheckSettings
from gtm.xds.resource import ENDPOINT, make_snapshot, resource_from_bytes
from gtm.xds.resources.names import egress_cluster
from gtm.xds.resources.single_active import ActiveDecision, serialise_decision
from gtm_agent.health.observer import HealthObserver
from gtm_agent.health.summary import summarize
from gtm_agent.local_endpoints import local_endpoints
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.settings import StaticServices
from gtm_agent.sources.static_document import desired_services
from tests.support.checked_servers import OK, Site
from tests.support.waiting import until

DB = ServiceKey("shop", "db")
HTTP = {"interval": "50ms", "timeout": "60s", "fall": 1}
TCP = {**HTTP, "protocol": "TCP"}
QUERY = {"prometheus": {"query": "is_primary", "at_least": 1}}
REPLICA = b"HTTP/1.1 503 Replica\r\n\r\n"
SIDECAR = {INJECTED_LABEL: "true"}


def database(*ports, address="127.0.0.1", labels=None, unready=(), **fields):
    endpoints = [{"address": address, "port": port, "labels": labels or {}} for port in ports]
    declared = {"namespace": "shop", "name": "db", "port": 5432, "endpoints": endpoints, **fields}
    service = desired_services(StaticServices.model_validate({"services": [declared]}), "services.yaml")[DB]
    return replace(
        service, endpoints=tuple(replace(e, ready=e.port not in unready) for e in service.endpoints)
    )


@asynccontextmanager
async def observing(service, state_dir=None, single_active=(DB,), lookup=None):
    class Source:
        async def run(self, on_services):
            on_services({DB: service})
            await asyncio.Future()

    settings = CheckSettings(allowed_networks=("127.0.0.0/24", "::1/128"))
    prometheus = AgentPrometheusClient(None)
    observer = HealthObserver(
        Source(), lambda _: None, CollectorRegistry(), prometheus, settings, state_dir, Resolver(lookup)
    )
    if single_active is not None:
        observer.set_single_active(single_active)
    task = asyncio.create_task(observer.run())
    try:
        await until(observer.settled.is_set)
        yield observer
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


def assign(observer, **fields):
    decision = serialise_decision(ActiveDecision(active=ActiveCluster(cluster="eu"), **fields))
    resource = resource_from_bytes(ENDPOINT, egress_cluster(DB), decision)
    observer.set_assignment(make_snapshot(Position(0, 1), [resource]))


def results(observer):
    return observer.observed_services[DB].evaluated_endpoints


def health(observer):
    return [result.condition == "healthy" for result in results(observer)]


def addresses(observer):
    return [result.endpoint.address for result in results(observer)]


@pytest.mark.parametrize(
    ("check_port", "single_active", "expected"), [(2, [DB], [2]), (1, [DB], []), (2, [], [])]
)
async def test_only_a_leader_checks_own_port_stays_open(check_port, single_active, expected):
    service = database(1, labels=SIDECAR, health_check={**HTTP, "port": check_port})
    async with observing(service, single_active=single_active) as observer:
        assert [check.port for check in observer.leader_check_ports()] == expected


async def test_only_the_leader_passes_behind_sidecars_as_soon_as_the_assignment_arrives():
    async with Site().running() as leader, Site(REPLICA).running() as replica:
        service = database(leader.port, replica.port, labels=SIDECAR, health_check=HTTP)
        async with observing(service, single_active=None) as observer:
            assert health(observer) == [True, True]
            observer.set_single_active([DB])
            assert health(observer) == [True, False]
            observer.set_single_active([])
            assert health(observer) == [True, True]


@pytest.mark.parametrize(
    ("service", "reason"),
    [
        (database(1, labels=SIDECAR, health_check=TCP), EXCLUDE_INBOUND_PORTS),
        (database(1, probe=QUERY), "check not run"),
        (database(1, address="127.0.1.1", health_check=HTTP), "allowed_networks"),
        (replace(database(1), has_invalid_probe=True), "annotation"),
    ],
)
async def test_an_endpoint_is_not_the_leader_if_its_check_did_not_run(service, reason):
    async with observing(service, single_active=()) as observer:
        assert health(observer) == [True]
        observer.set_single_active([DB])
        assert health(observer) == [False]
        assert reason in results(observer)[0].condition_reason


async def test_a_manual_standby_may_have_a_plain_tcp_check_behind_a_sidecar():
    async with observing(database(1, labels=SIDECAR, health_check=TCP)) as observer:
        assign(observer, is_local=False)
        assert health(observer) == [True]


async def test_only_a_manual_primary_serves_without_a_first_result():
    async with observing(database(1, 2, unready=[2], probe=QUERY)) as observer:
        assign(observer, is_local=True)
        assert health(observer) == [True, False]
        assign(observer, is_local=True, follows_health_check=True)
        assert health(observer) == [False, False]
        assign(observer, is_local=False)
        assert health(observer) == [False, False]


@pytest.mark.parametrize("rejection", [b"HTTP/1.1 403 Forbidden\r\n\r\n", b"\x15\x03\x03\r\n\r\n"])
async def test_a_sidecar_that_has_always_rejected_the_check_does_not_close_a_manual_primary(rejection):
    async with Site().running() as leader, Site(REPLICA).running() as replica:
        success, leader.response = leader.response, rejection
        async with observing(
            database(leader.port, replica.port, labels=SIDECAR, health_check=HTTP)
        ) as observer:
            assign(observer, is_local=True)
            assert health(observer) == [True, False]
            assert EXCLUDE_INBOUND_PORTS in results(observer)[0].inconclusive_reason
            leader.response = success
            await until(lambda: not results(observer)[0].inconclusive_reason)
            leader.response = rejection
            await until(lambda: health(observer) == [False, False])


async def test_readiness_decides_without_a_check():
    async with observing(database(1, 2, unready=[2])) as observer:
        assert health(observer) == [True, False]


async def test_an_unready_leader_stays_healthy():
    async with Site().running() as first, Site().running() as second, Site(REPLICA).running() as replica:
        for ports, check, expected in (
            ((first.port, replica.port), HTTP, [True, False]),
            ((first.port, second.port), HTTP, [False, True]),
            ((first.port,), TCP, [False]),
        ):
            async with observing(database(*ports, unready=[first.port], health_check=check)) as observer:
                assert health(observer) == expected


async def test_a_restarted_agent_keeps_the_leader_until_it_has_a_result(tmp_path):
    async with Site().running() as leader, Site(REPLICA).running() as replica:
        async with observing(database(leader.port, replica.port, health_check=HTTP), tmp_path):
            await until((tmp_path / "leaders.json").exists)
        unreadable = {
            **HTTP,
            "protocol": "HTTP",
            "headers": [{"name": "Authorization", "valueFile": "missing"}],
        }
        async with observing(
            database(leader.port, replica.port, health_check=unreadable), tmp_path
        ) as observer:
            assert health(observer) == [True, False]
        leader.response = REPLICA
        for fall, is_healthy in ((100, True), (1, False)):
            check = {"interval": "1s", "timeout": "100ms", "fall": fall}
            async with observing(database(leader.port, health_check=check), tmp_path) as observer:
                assert health(observer) == [is_healthy]


async def test_a_name_is_checked_at_its_allowed_addresses():
    async with Site().running() as site:
        service = database(site.port, address="DB.test", health_check=HTTP)
        async with observing(
            service, lookup=lambda _: ["127.0.0.1", "127.0.0.2", "127.0.1.1", "::1"]
        ) as observer:
            await until(lambda: health(observer) == [True, False])
            assert addresses(observer) == ["127.0.0.1", "127.0.0.2"]
        assert b"Host: db.test:" in site.requests[0]


async def test_a_name_that_does_not_exist_raises_an_alert():
    async with observing(database(1, address="db.test"), lookup=lambda _: []) as observer:
        await until(lambda: "does not exist" in str(observer.alerts()))
        assert addresses(observer) == []


@pytest.mark.parametrize("hangs_s", [0, 90])
async def test_a_restarted_agent_keeps_the_addresses_until_the_resolver_recovers(tmp_path, hangs_s):
    service, recovered = database(1, address="db.test"), threading.Event()

    def lookup(_):
        if not recovered.wait(hangs_s):
            raise socket.gaierror(socket.EAI_AGAIN, "lookup failed")
        return ["127.0.0.3"]

    async with observing(service, tmp_path, lookup=lambda _: ["127.0.0.2"]):
        await until((tmp_path / "endpoint-addresses.json").exists)
    async with observing(service, tmp_path, lookup=lookup) as observer:
        assert (addresses(observer), health(observer)) == (["127.0.0.2"], [True])
        assert "keeps its last addresses" in observer.alerts()[0]
        recovered.set()
        await until(lambda: addresses(observer) == ["127.0.0.3"])
        assert not observer.alerts()


@pytest.mark.parametrize("address", ["10.0.0.256", "db.test:5432", "tcp://db.test", "db..test", "db.test\n"])
def test_a_mistyped_address_is_rejected(address):
    with pytest.raises(ValueError, match="an IP address or a host name"):
        database(1, address=address)


def registered(*sites):
    service = database(*(site.port for site in sites), health_check=HTTP)
    return replace(service, servers_report=ServersReport(digest="list"))


def counts(observer):
    """Return the numbers of healthy, counted and failing servers. Gateways must get the counted ones."""
    observed = observer.observed_services[DB]
    report = summarize(observed.service, observed.evaluated_endpoints, Served())
    assert len(local_endpoints(observed, "eu", "eu")) == report.total
    return report.healthy, report.total, len(report.failing)


async def until_health(observer, *expected):
    await until(lambda: DB in observer.observed_services and health(observer) == list(expected))


async def test_a_server_counts_once_it_has_passed_also_after_a_restart(tmp_path):
    saved = tmp_path / "passed-servers.json"
    async with Site().running() as old, Site(REPLICA).running() as new:
        async with observing(registered(old, new), tmp_path, single_active=()) as observer:
            await until_health(observer, True, False)
            assert counts(observer) == (1, 1, 1)
            (alert,) = observer.alerts()
            assert f"127.0.0.1:{new.port} of shop/db has not passed" in alert
            await until(saved.exists)
        async with observing(registered(old, new), tmp_path, single_active=()) as observer:
            await until_health(observer, True, False)
            assert counts(observer) == (1, 1, 1)
            new.response = OK
            await until_health(observer, True, True)
            new.response = REPLICA
            await until_health(observer, True, False)
            assert (counts(observer), observer.alerts()) == ((1, 2, 1), [])
            await until(lambda: f':{new.port}"' in saved.read_text())
        async with observing(registered(old, new), tmp_path, single_active=()) as observer:
            await until_health(observer, True, False)
            assert counts(observer) == (1, 2, 1)


async def test_a_new_server_does_not_hide_the_failure_of_the_others():
    async with (
        Site().running() as old,
        Site(REPLICA).running() as new,
        observing(registered(old, new), single_active=()) as observer,
    ):
        await until_health(observer, True, False)
        old.response = REPLICA
        await until_health(observer, False, False)
        assert counts(observer) == (0, 1, 2)


async def test_all_servers_count_if_none_has_passed():
    async with Site(REPLICA).running() as new, observing(registered(new), single_active=()) as observer:
        await until_health(observer, False)
        assert counts(observer) == (0, 1, 1)


async def test_the_endpoints_of_a_services_file_always_count():
    async with Site().running() as old, Site(REPLICA).running() as new:
        service = database(old.port, new.port, health_check=HTTP)
        async with observing(service, single_active=()) as observer:
            await until_health(observer, True, False)
            assert counts(observer) == (1, 2, 1)
