# SPDX-License-Identifier: Apache-2.0
"""The API rejects an apply or a deletion that adds an error to the gateways' configuration."""

import pytest

from gtm.model.errors import GuardRefused
from tests.integration.manager.stage import running
from tests.support.invalid_filters import INVALID_FILTERS, LEGACY_CLUSTER, ROUTE_TO_LEGACY
from tests.support.waiting import until

pytestmark = pytest.mark.integration


def manifests(*documents):
    texts = (each.model_dump_json(by_alias=True, exclude_unset=True) for each in documents)
    return {"text": "\n---\n".join(texts)}


async def test_a_write_is_rejected_for_the_errors_that_it_adds(stage):
    node = stage.node("m1", dns=None)
    async with running(node) as manager, stage.client(node) as api:
        await stage.settled(node)
        for error, invalid in INVALID_FILTERS.items():
            with pytest.raises(GuardRefused, match=error):
                await api.post("documents", manifests(invalid))
        await api.post("documents", manifests(LEGACY_CLUSTER, ROUTE_TO_LEGACY))
        await until(lambda: LEGACY_CLUSTER.key in manager.world.documents)

        deletion = {"documents": [list(LEGACY_CLUSTER.key)]}
        (refused,) = (await api.delete("documents", deletion | {"dry_run": True}))["refused"]
        assert "missing Envoy cluster legacy" in refused
        with pytest.raises(GuardRefused) as caught:
            await api.delete("documents", deletion)
        assert caught.value.by_resource == {str(LEGACY_CLUSTER.key): refused}

        await api.delete("documents", deletion | {"force": True, "reason": "test"})
        await until(lambda: LEGACY_CLUSTER.key not in manager.world.documents)
        await api.delete("documents", {"documents": [list(ROUTE_TO_LEGACY.key)]})
