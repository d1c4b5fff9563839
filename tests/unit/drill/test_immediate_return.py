# SPDX-License-Identifier: Apache-2.0
"""The immediate return of many services, of a failover group, and after a request that failed halfway."""

import pytest

from gtm.control.drills.repository import DrillRepository
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.routing.compute import compute_plan
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.support.records import report, service
from tests.unit.api.mutation_cases import CLUSTERS
from tests.unit.drill.test_repository import ANN, keeper

__all__ = ["keeper"]


async def record_ledgers(keeper):
    """Do the planner's writes, and return each route's shares."""
    while writes := compute_plan(await keeper.look())[1]:
        for write in writes:
            await keeper.store.commit([], [Put(write.key, codec.encode(write.record))])
    return {name: [route.weights for route in plan.routes] for name, plan in keeper.plan.services.items()}


async def add_services(keeper, count, group):
    for number in range(count):
        resource = service(f"s{number}")
        resource = resource.model_copy(update={"spec": resource.spec.model_copy(update={"group": group})})
        puts = [
            Put(keys.service_report(name, resource.service), codec.encode(report(4, 4))) for name in CLUSTERS
        ]
        await keeper.store.commit([], [Put(keys.document(resource.key), codec.encode(resource)), *puts])


@pytest.mark.parametrize(
    ("count", "group", "drained", "is_retry"),
    [(140, None, "", False), (3, "shop", "shop/s0", False), (1, None, "", True)],
)
async def test_every_moved_service_gets_its_shares_back(keeper, count, group, drained, is_retry):
    await add_services(keeper, count, group)
    before = await record_ledgers(keeper)
    fault = f"{{fault: drain, cluster: eu, service: '{drained}'}}"
    repository = DrillRepository(keeper)
    state = await repository.begin(
        read_drill_scenario(f"title: t\nmethod: [{{name: d, provider: {fault}}}]").spec, ANN
    )
    await repository.enter(state.id, 1, ANN)
    last = f"shop/s{count - 1}"
    assert (await record_ledgers(keeper))[last] != before[last]
    if is_retry:
        await repository.restore(state.id, ANN)
        assert await record_ledgers(keeper) != before
    await repository.restore(state.id, ANN, at_once=True)
    assert await record_ledgers(keeper) == before
