# SPDX-License-Identifier: Apache-2.0
"""A manual failback, ended by an operator over the API: a real manager, with its facts in a real etcd."""

import pytest

from gtm.model.document import GlobalService, Routing
from gtm.model.ledger import ServiceLedger
from gtm.model.plan import Source, SourceKind
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import WEB, Stage, documents, running
from tests.support.command import Command
from tests.support.records import report
from tests.support.waiting import until

pytestmark = pytest.mark.integration

CLIENTS = Source(SourceKind.CLIENTS, "default")


async def test_a_force_up_ends_a_manual_failback_for_good(stage: Stage) -> None:
    """The cluster ramps up, and goes on when the override is taken back."""
    document = next(each for each in documents() if isinstance(each, GlobalService))
    routing = Routing.model_validate(
        {
            "strategy": "failover",
            "order": ["eu", "us"],
            "failback": "manual",
            "ramp": {"step": "50%", "every": "1s"},
        }
    )
    spec = document.spec.model_copy(update={"routing": routing})
    held = document.model_copy(update={"spec": spec})
    await stage.store.commit([], [Put(keys.document(held.key), codec.encode(held))])
    node = stage.node("m1", dns=None)
    async with running(node) as manager, stage.client(node) as operator:

        def shares() -> dict[str, int]:
            service = manager.plan.services.get(str(WEB))
            route = service.route(CLIENTS) if service is not None else None
            return {target.cluster: target.weight for target in route.targets} if route is not None else {}

        def facts() -> ServiceLedger:
            return manager.world.service_ledgers.get(WEB, ServiceLedger())

        async def say(healthy: int) -> None:
            await stage.store.commit(
                [], [Put(keys.service_report("eu", WEB), codec.encode(report(healthy, 4)))]
            )

        await until(lambda: shares() == {"eu": 100})
        await say(0)
        await until(lambda: shares() == {"us": 100} and "eu/public" in facts().out)
        await say(4)
        await until(lambda: "eu/public" in facts().returned)
        await stage.settled(node)
        assert shares() == {"us": 100}
        answer = await operator.post(
            "overrides",
            {"action": "force-up", "cluster": "eu", "service": str(WEB), "reason": "checked by hand"},
        )
        await until(lambda: shares() == {"eu": 100})
        assert "eu/public" not in facts().out
        await operator.delete("overrides", {"cluster": "eu", "reason": "back for good"})
        await until(lambda: not manager.world.overrides)
        await stage.settled(node)
        assert shares() == {"eu": 100}, answer


async def test_the_failback_command_respects_health_and_the_lock(stage: Stage) -> None:
    service = next(document for document in documents() if isinstance(document, GlobalService))
    routing = Routing(strategy="failover", order=("eu", "us"), failback="manual")
    service = service.model_copy(update={"spec": service.spec.model_copy(update={"routing": routing})})
    await stage.store.commit([], [Put(keys.document(service.key), codec.encode(service))])
    node = stage.node("m1", dns=None)
    gtm = Command(stage.root, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory))
    async with running(node) as manager:
        for healthy, command, code, text, stays_out in [
            (0, "failback web --force --reason r", 3, "0 of 4", True),
            (4, "failback web shop/typo", 2, "no such service", True),
            (4, "failback web --dry-run", 0, "shop/web would fail back to eu", True),
            (4, "override lock --reason sale", 0, "locked", True),
            (4, "failback web", 3, "locked", True),
            (4, "failback web --force --reason r", 0, "shop/web fails back to eu", False),
        ]:
            await stage.store.commit(
                [], [Put(keys.service_report("eu", WEB), codec.encode(report(healthy, 4)))]
            )
            await stage.settled(node)
            result = await gtm(*command.split())
            assert (result.code, text in result.out + result.err) == (code, True), result
            await stage.settled(node)
            assert bool(manager.world.service_ledgers[WEB].out) == stays_out, command
        assert "failback" in [row["action"] for row in await stage.ask(node, "audit")]
