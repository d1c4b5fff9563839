# SPDX-License-Identifier: Apache-2.0
"""The work of compiling an answer table does not depend on inputs that it does not use."""

from functools import partial

from msgspec.structs import replace

from gtm.dns.answer_table.service_inputs import DEFAULT_SERVICE_DNS
from gtm.dns.table import compile_table
from gtm.model.plan import Route, Source, SourceKind
from tests.benchmarks.dns_table import world
from tests.support.operations import lines_run


def _lines(work) -> int:
    work()  # fills the caches
    return lines_run(work)


def test_cluster_routes_add_no_compile_work() -> None:
    zones, small, places = world(names=1, localities=2, clusters=2)
    ((name, service),) = small.services.items()

    def lines(callers: int) -> int:
        more = [Route(source=Source(SourceKind.CLUSTER, f"c{at:02}")) for at in range(callers)]
        plan = replace(small, services={name: replace(service, routes=(*service.routes, *more))})
        return _lines(partial(compile_table, zones, plan, places))

    assert lines(50) == lines(1)


def test_one_change_costs_the_same_with_any_number_of_services() -> None:
    zones, _, places = world(names=0, localities=2, clusters=2)

    def lines(names: int) -> int:
        plan = world(names, localities=2, clusters=2)[1]
        compile_plan = partial(
            compile_table, zones, services=dict.fromkeys(plan.services, DEFAULT_SERVICE_DNS)
        )
        before = compile_plan(plan, places)
        changed = replace(
            plan, services=plan.services | {"shop/s0": replace(plan.services["shop/s0"], ttl_s=21)}
        )
        return _lines(partial(compile_plan, changed, places, previous=before))

    assert lines(40) == lines(2)


def test_unchanged_gateway_addresses_are_not_parsed_again() -> None:
    zones, small, places = world(names=1, localities=1, clusters=1)
    verdict = small.clusters["c0"]

    def lines(addresses: int) -> int:
        gateway = replace(verdict.gateways[0], addresses=tuple(f"192.0.2.{at}" for at in range(addresses)))
        plan = replace(small, clusters={"c0": replace(verdict, gateways=(gateway,))})
        return _lines(
            partial(compile_table, zones, plan, places, previous=compile_table(zones, plan, places))
        )

    assert lines(20) == lines(1)
