# SPDX-License-Identifier: Apache-2.0
"""An agent's witness writes the results of a service's `healthChecks`."""

from gtm.model.document import GlobalService
from gtm.model.vote import TargetVotes
from gtm.store.codec import decode
from gtm.store.memory import MemoryStore
from tests.support.checked_servers import Site
from tests.support.waiting import until_answered
from tests.unit.monitor.witness.test_target_checker import HERE, VOTE, stored, votes, witness
from tests.unit.monitor.witness.worlds import cluster, puts


async def test_a_check_that_cannot_run_is_reported_until_it_is_corrected():
    def web(**fields):
        check = {"port": backend.port, "interval": "50ms", "timeout": "30s"}
        checks = [{"name": "a", **check}, {"name": "b", **check, **fields}]
        spec = {"targets": [{"cluster": "fra", "address": HERE}], "healthChecks": checks}
        return GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})

    async def is_unknown():
        entry = await stored(store)
        vote = decode(VOTE, entry.value) if entry else TargetVotes()
        return bool(vote.checks and vote.checks[HERE]["b"].errors and not vote.targets)

    store, backend = MemoryStore(), Site()
    async with backend.running(), witness(store):
        await store.commit([], puts([cluster("eu"), cluster("us"), web()], {}, {}))
        await votes(store, healthy=True)
        await store.commit([], puts([web(headers=[{"name": "X-Key", "valueFile": "shop/missing"}])], {}, {}))
        await until_answered(is_unknown)
        await store.commit([], puts([web()], {}, {}))
        await votes(store, healthy=True)
