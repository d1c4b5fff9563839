# SPDX-License-Identifier: Apache-2.0
"""One cluster's hook executor and a manager's orders, on the same store."""

import asyncio
from contextlib import asynccontextmanager

from gtm.control.hook_orders import HookOrders
from gtm.model.hook import HookOrder, HookRole
from gtm.store.protocol import Put
from gtm_agent.hooks.executor import HookExecutor
from tests.support.waiting import until_answered

AWKWARD_TEXT = "$(GTM_TO) $$ $HOME %i %% `id` 'a' \"b\" \\n é\n GTM_TO=elsewhere"


def order(name, role="run", order_id="", **fields):
    defaults = {
        "cluster": "eu",
        "namespace": "shop",
        "plan": "shop",
        "from_cluster": "us",
        "to_cluster": "eu",
    }
    return HookOrder(id=order_id or name, name=name, role=HookRole(role), **defaults | fields)


class Site:
    def __init__(self, store, pki, runner=None):
        self.store = store
        self.pki = pki
        self.runner = runner
        self.orders = HookOrders(store, pki.manager().current)

    @asynccontextmanager
    async def agent(self):
        async with asyncio.TaskGroup() as group:
            reports = asyncio.Queue()

            async def publish():
                last = None
                while True:
                    if (report := await reports.get()) != last:
                        await self.store.commit([], [Put(*report)])
                    last = report

            executor = HookExecutor(
                "eu",
                self.store,
                self.pki.agent("eu"),
                self.runner,
                lambda *report: reports.put_nowait(report),
            )
            tasks = [group.create_task(publish()), group.create_task(executor.run())]
            yield
            for task in tasks:
                task.cancel()

    async def run(self, hook_order):
        await self.orders.order(hook_order)
        return await self.result(hook_order.id)

    async def result(self, order_id):
        return await self.orders.wait("eu", order_id, 90)

    async def until_reported(self, name, role, problem="", namespace="shop"):
        async def is_reported():
            inventory = await self.orders.inventory("eu")
            found = inventory.problem(namespace, name, HookRole(role)) if inventory else "no inventory"
            return problem in found if problem else not found

        await until_answered(is_reported, pause_s=0.1)
