# SPDX-License-Identifier: Apache-2.0
"""How the reports of Ingresses are split and merged into one report for each host."""

import pytest
from msgspec.structs import replace

from gtm.model.hosts.host_services import HostServices, group_by_host
from gtm.model.ids import ServiceKey
from gtm.model.multicluster_service import Export
from gtm.model.persistent_map import Map
from gtm.model.report import (
    BackendHealth,
    Exposure,
    FailingEndpoint,
    HostGroup,
    HostSuccessor,
    HttpHost,
    LocalityHealth,
    Served,
    ServiceReport,
)
from gtm.model.world import World
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.host_owners import HOST, zone

OF_HOST = ServiceKey("shop", "shop-example-com")
FAILING = (FailingEndpoint(address="192.0.2.9", port=80, reason="not ready"),)


def ingress(healthy=2, *, hosts=(HOST,), gateway="lb:443", is_optional=False, **fields):
    counts = (LocalityHealth(total=2, healthy=healthy),)
    exposure = Exposure(
        hosts=hosts,
        ready_http_hosts=tuple(HttpHost(host=host, gateway=gateway) for host in hosts),
        host_groups=(HostGroup(hosts=hosts, gateways=(gateway,), backends=("shop/web",)),),
        backends=(BackendHealth(name="shop/web", localities=counts, is_optional=is_optional),),
    )
    return ServiceReport(localities=counts, served=Served(public=(gateway,)), exposure=exposure, **fields)


def state(*, namespaces=(), **reports_by_name):
    rules = zone(servicePerHost=True, namespaces=list(namespaces))
    records = {
        keys.service_report("eu", ServiceKey("shop", name)): each for name, each in reports_by_name.items()
    }
    return restore_world(World(), records | {keys.document(rules.key): rules})


def with_exposure(report, **fields):
    return replace(report, exposure=replace(report.exposure, **fields))


def host_report(**reports_by_name):
    return group_by_host(state(**reports_by_name), HostServices()).reports[OF_HOST]["eu"]


@pytest.mark.parametrize(("healthy", "failing"), [(1, FAILING), (2, ())])
def test_a_host_lists_failing_endpoints_only_if_its_own_backends_have_some(healthy, failing):
    assert host_report(a=ingress(healthy, failing=FAILING)).failing == failing


def test_witnesses_request_only_the_hosts_own_name():
    report = host_report(a=ingress(hosts=("admin.example.com", HOST)))
    assert [entry.host for entry in report.exposure.ready_http_hosts] == [HOST]


def test_a_host_keeps_only_its_own_path_and_successor():
    hosts = ("admin.example.com", HOST)
    paths = tuple(HttpHost(host=host, gateway="lb:443", path="/api") for host in hosts)
    successors = tuple(HostSuccessor(host, "rival") for host in hosts)
    report = host_report(a=with_exposure(ingress(hosts=hosts), path_only_hosts=paths, successors=successors))
    assert [entry.host for entry in report.exposure.path_only_hosts] == [HOST]
    assert [entry.host for entry in report.exposure.successors] == [HOST]


@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_the_worse_probe_of_a_shared_backend_decides(first, second):
    report = host_report(a=ingress(first), b=ingress(second))
    assert (report.healthy, report.exposure.backends[0].localities[0].healthy) == (1, 1)


@pytest.mark.parametrize(
    ("first", "second", "expected"), [(True, True, True), (True, False, False), (False, True, False)]
)
def test_a_shared_backend_is_optional_only_if_it_is_for_every_ingress(first, second, expected):
    report = host_report(a=ingress(is_optional=first), b=ingress(is_optional=second))
    assert report.exposure.backends[0].is_optional is expected


def test_an_exported_service_keeps_the_health_of_its_own_pods():
    exported = replace(ingress(2, hosts=("shop.example.org",)), export=Export())
    assert host_report(**{OF_HOST.name: exported}, b=ingress(1)).healthy == 2


def test_an_ingress_named_like_its_hosts_service_keeps_its_hosts_in_other_zones():
    hosts = (HOST, "shop.example.org")
    assert host_report(**{OF_HOST.name: ingress(hosts=hosts)}).hosts == hosts


def test_removing_an_ingress_leaves_no_parts_and_reuses_the_zones():
    world = state(a=ingress())
    before = group_by_host(world, HostServices())
    after = group_by_host(world.evolve(services=world.services.delete(ServiceKey("shop", "a"))), before)
    assert (len(after.reports), len(after.parts), len(after.targets)) == (0, 0, 0)
    assert after.zones is before.zones


def test_removing_one_of_a_hosts_two_ingresses_keeps_the_other():
    world = state(a=ingress(1), b=ingress(2))
    without_a = world.evolve(services=world.services.delete(ServiceKey("shop", "a")))
    regrouped = group_by_host(without_a, group_by_host(world, HostServices()))
    assert regrouped.reports[OF_HOST]["eu"].healthy == 2


def test_a_change_of_the_zone_alone_regroups_the_hosts():
    world = state(a=ingress())
    excluded = world.evolve(documents=state(namespaces=["other"]).documents)
    assert OF_HOST not in group_by_host(excluded, group_by_host(world, HostServices())).reports


def test_a_service_whose_last_report_is_gone_is_dropped():
    world, empty = state(a=ingress()), ServiceKey("shop", "empty")
    with_empty = world.evolve(services=world.services.set(empty, Map()))
    assert empty not in group_by_host(with_empty, group_by_host(world, HostServices())).reports


def test_a_zone_gives_no_service_to_a_host_of_a_namespace_that_it_excludes():
    assert OF_HOST not in group_by_host(state(namespaces=["rival"], a=ingress()), HostServices()).reports


def test_a_host_is_as_old_as_its_oldest_ingress():
    report = host_report(a=with_exposure(ingress(), since=20.0), b=with_exposure(ingress(), since=10.0))
    assert report.exposure.since == 10.0


def test_a_gateway_without_a_port_in_its_name_does_not_hide_its_port_80():
    assert host_report(a=ingress(gateway="lb"), b=ingress(gateway="lb:80")).served.public == ("lb", "lb:80")


def test_an_exported_service_that_keeps_a_host_keeps_the_health_of_its_own_pods():
    exported = ingress(1, hosts=(HOST, "shop.example.org"), export=Export())
    exported = replace(exported, localities=ingress(2).localities)
    reports = group_by_host(state(a=exported), HostServices()).reports
    assert reports[ServiceKey("shop", "a")]["eu"].healthy == 2


@pytest.mark.parametrize(
    ("in_us", "clusters"),
    [
        (ingress(), {"eu"}),
        (ingress(export=Export()), {"eu", "us"}),
        (ServiceReport(localities=ingress().localities), {"eu", "us"}),
    ],
    ids=["its host has moved", "it is also exported", "it has no ingress"],
)
def test_a_cluster_leaves_a_service_only_if_all_it_had_were_hosts_that_have_moved(in_us, clusters):
    key = ServiceKey("shop", "a")
    world = state(a=ingress(hosts=("shop.example.org",)))
    world = restore_world(world, {keys.service_report("us", key): in_us})
    assert set(group_by_host(world, HostServices()).reports[key]) == clusters


def test_an_ingress_whose_hosts_have_all_moved_adds_no_health_to_the_service_with_its_name():
    moved = ingress(1, hosts=("admin.example.com",))
    moved = with_exposure(moved, host_groups=(), backends=())
    assert host_report(**{OF_HOST.name: moved}, b=ingress(2)).healthy == 2


def test_a_host_merges_with_a_service_of_its_name_that_has_no_ingress():
    plain = ServiceReport(localities=ingress(1).localities)
    report = host_report(**{OF_HOST.name: plain}, b=ingress(2))
    assert (report.hosts, report.healthy) == ((HOST,), 1)
