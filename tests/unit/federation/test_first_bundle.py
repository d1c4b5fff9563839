# SPDX-License-Identifier: Apache-2.0
"""The alert for a Federation whose first bundle is not stored yet."""

from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from gtm.manager.tasks import bundle_refresh
from gtm.model.document import Federation
from gtm.model.persistent_map import Map
from gtm.model.world import World


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(bundle_refresh, "monotonic", lambda: clock.now_s)
    return clock


def refresh_of(trust_domain):
    spec = {"trustDomain": trust_domain, "bundle": '{"keys": []}'}
    federation = Federation.model_validate({"metadata": {"name": "p"}, "spec": spec})
    follower = SimpleNamespace(world=World(documents=Map({federation.key: federation})))
    election = SimpleNamespace(leading=True, publish_notes=lambda *_: None)
    return bundle_refresh.BundleRefresh(None, follower, "control.test", election, CollectorRegistry())


def test_a_new_bundle_raises_an_alert_only_if_no_manager_stores_it(clock):
    refresh = refresh_of("p.test")
    for clock.now_s in (0.0, 5.0):
        assert refresh.faults == []
        assert [(each.state, each.row()["alarm"]) for each in refresh.bundle_statuses()] == [("missing", "")]
    clock.now_s = 30.0
    assert "no bundle is known" in refresh.faults[0]


@pytest.mark.usefixtures("clock")
async def test_a_rejected_bundle_raises_an_alert_at_once():
    refresh = refresh_of("control.test")
    refresh._sync_poll_states()
    await refresh._poll(refresh._poll_states["p"])
    assert any("own trust domain" in fault for fault in refresh.faults)
