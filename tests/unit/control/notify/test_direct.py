# SPDX-License-Identifier: Apache-2.0
"""Notifications of an outage, which use no store."""

import pytest
from prometheus_client import CollectorRegistry, Counter

from gtm.control.notify.direct import DirectSender
from gtm.control.notify.settings import DestinationSettings
from gtm.control.notify.webhook import NotDelivered, WebhookClient
from gtm.monitor.checks.settings import CheckSettings
from tests.support.webhooks import Receiver, destination
from tests.unit.control.notify.test_incidents import OPENED, RESOLVED, incident

EU, BOTH = ([incident("etcd-unreachable", clusters=clusters)] for clusters in (("eu",), ("ap", "eu")))


class Manager:
    def __init__(self, directory, receiver):
        settings = DestinationSettings(**destination(directory, receiver.url, timeout="60s"))
        webhook = WebhookClient(settings, CheckSettings().allowed_networks)
        counter = Counter("sent", "", ["destination", "result"], registry=CollectorRegistry())
        self.now = 0
        self.sender = DirectSender(
            "ops", webhook, lambda: self.incidents, counter, state_dir=directory, wait_s=5, quiet_s=60
        )

    async def sees(self, incidents, seconds):
        self.incidents = incidents
        for _ in range(seconds):
            self.now += 1
            await self.sender.step(self.now)


async def test_an_outage_is_retried_updated_and_resolved_after_a_restart(tmp_path):
    async with Receiver("503 Down").running() as ops:
        manager = Manager(tmp_path, ops)
        with pytest.raises(NotDelivered):
            await manager.sees(EU, 10)
        await manager.sees(EU, 100)
        await manager.sees(BOTH, 100)
        manager = Manager(tmp_path, ops)
        await manager.sees(None, 100)
        assert ops.types() == [OPENED, OPENED]
        await manager.sees([], 200)
        await Manager(tmp_path, ops).sees([], 200)
    assert ops.types() == [OPENED, OPENED, RESOLVED]
    assert ops.ids()[0] == ops.ids()[1] != ops.ids()[2]


async def test_a_short_outage_sends_nothing_and_flapping_checks_send_one_message(tmp_path):
    async with Receiver().running() as ops:
        manager = Manager(tmp_path, ops)
        await manager.sees(EU, 3)
        await manager.sees([], 100)
        assert not ops.attempts
        for incidents in (EU, BOTH) * 20:
            await manager.sees(incidents, 2)
    assert ops.types() == [OPENED]
