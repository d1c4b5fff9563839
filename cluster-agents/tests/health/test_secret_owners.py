# SPDX-License-Identifier: Apache-2.0
"""Which secrets a server on loopback receives from the checks of an agent."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from msgspec import UNSET
from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm.model.report import ClusterProfile
from gtm.monitor.checks.settings import CheckSettings
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from gtm_agent.health import secret_owners
from gtm_agent.health.observer import HealthObserver
from gtm_agent.health.secret_owners import SecretOwners
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.settings import StaticServices
from gtm_agent.sources.static_document import desired_services
from tests.support.checked_servers import Site
from tests.support.waiting import until

SHOP, BLOG = ServiceKey("shop", "web"), ServiceKey("blog", "web")
WITHOUT_LIST, EMPTY_LIST = ClusterProfile(), ClusterProfile(kept_secrets=())


def checked(key, site, file_name="shop/token", protocol="HTTP"):
    check = {"interval": "50ms", "timeout": "60s", "headers": [{"name": "X-Key", "valueFile": file_name}]}
    check |= {"protocol": protocol} if protocol else {}
    endpoints = [{"address": "127.0.0.1", "port": site.port}]
    declared = {"namespace": "shop", "name": "web", "port": 80, "endpoints": endpoints, "health_check": check}
    service = desired_services(StaticServices.model_validate({"services": [declared]}), "services.yaml")[SHOP]
    return {key: replace(service, key=key)}


class Agent:
    def __init__(self, directory, services, *, has_one_owner=False):
        (directory / "shop").mkdir(exist_ok=True)
        (directory / "shop/token").write_text("hunter2")
        settings, self._services = CheckSettings(secrets_dir=directory), services
        self.want_labels = self.update = None
        self.owners = SecretOwners(self, settings, directory / "state", has_one_owner=has_one_owner)
        self._observer = HealthObserver(
            self.owners, lambda _: None, CollectorRegistry(), AgentPrometheusClient(None), settings
        )

    async def run(self, on_services):
        self.update = on_services
        on_services(self._services)
        await asyncio.Future()

    @asynccontextmanager
    async def running(self):
        task = asyncio.create_task(self._observer.run())
        try:
            await until(self._observer.settled.is_set)
            yield self
        finally:
            await cancel_and_wait(task)

    def doubt(self, key):
        observed = self._observer.observed_services.get(key)
        return observed.evaluated_endpoints[0].inconclusive_reason if observed else ""


@pytest.mark.parametrize(
    ("profile", "is_sent"),
    [
        (None, False),
        (EMPTY_LIST, False),
        (ClusterProfile(kept_secrets=(("news", "shop/token"), ("blog", "other"))), False),
        (ClusterProfile(kept_secrets=(("blog", "shop/token"),)), True),
        (WITHOUT_LIST, True),
    ],
)
async def test_only_a_namespace_that_sent_a_foreign_secret_keeps_it(tmp_path, profile, is_sent):
    async with Site().running() as shop, Site().running() as blog:
        agent, store = Agent(tmp_path, checked(SHOP, shop) | checked(BLOG, blog)), MemoryStore()
        await store.commit((), [Put(keys.profile("eu"), encode(profile))] if profile else [])
        await agent.owners.read_profile(store, "eu")
        async with agent.running():
            assert b"hunter2" in shop.requests[0]
            assert any(b"hunter2" in request for request in blog.requests) is is_sent
            assert ("does not belong to namespace blog" in agent.doubt(BLOG)) is not is_sent
            assert (("blog", "shop/token") in agent.owners.kept) is is_sent


async def test_a_later_annotation_gets_neither_the_secret_nor_its_owners_result(tmp_path):
    async with Site().running() as site:
        agent = Agent(tmp_path, checked(SHOP, site))
        agent.owners.restore(encode(WITHOUT_LIST))
        async with agent.running():
            agent.update(checked(SHOP, site) | checked(BLOG, site))
            await until(lambda: "name blog/token" in agent.doubt(BLOG))
            assert (agent.doubt(SHOP), agent.owners.kept) == ("", ())


async def test_the_operator_shares_a_secret_with_a_link(tmp_path):
    (tmp_path / "blog").mkdir()
    (tmp_path / "blog/token").symlink_to("../shop/token")
    async with Site().running() as blog:
        agent = Agent(tmp_path, checked(BLOG, blog, "blog/token"))
        agent.owners.restore(None)
        async with agent.running():
            assert b"hunter2" in blog.requests[0]


async def test_a_kept_secret_waits_for_etcd_only_without_saved_state(tmp_path):
    async with Site().running() as blog:
        async with Agent(tmp_path, checked(BLOG, blog)).running() as agent:
            assert not blog.requests
            agent.owners.restore(encode(WITHOUT_LIST))
            await until(lambda: bool(blog.requests) and (tmp_path / "state/kept-secrets.json").exists())
        async with Agent(tmp_path, checked(BLOG, blog)).running() as agent:
            assert agent.doubt(BLOG) == ""


@pytest.mark.parametrize("has_one_owner", [False, True])
@pytest.mark.parametrize(
    ("profile", "is_sent"),
    [
        (None, False),
        (ClusterProfile(plaintext_secrets=()), False),
        (ClusterProfile(plaintext_secrets=(("shop/api", "shop/token"), ("shop/web", "shop/other"))), False),
        (ClusterProfile(plaintext_secrets=(("shop/web", "shop/token"),)), True),
        (EMPTY_LIST, True),
        (WITHOUT_LIST, True),
    ],
)
async def test_only_a_check_that_ran_without_a_protocol_keeps_running(
    tmp_path, profile, is_sent, has_one_owner
):
    async with Site().running() as site:
        agent = Agent(tmp_path, checked(SHOP, site, protocol=None), has_one_owner=has_one_owner)
        agent.owners.restore(profile and encode(profile))
        async with agent.running():
            assert any(b"hunter2" in request for request in site.requests) is is_sent
            assert ("write `protocol: HTTPS`" in agent.doubt(SHOP)) is not is_sent
            assert (("shop/web", "shop/token") in agent.owners.kept_plaintext) is is_sent
            alerts = [str(alert) for alert in agent.owners.alerts()]
            assert ["shop/web" in alert and "`protocol: HTTPS`" in alert for alert in alerts] == [
                True
            ] * is_sent
            assert [alert.kind for alert in agent.owners.alerts()] == ["plaintext-secret"] * is_sent
            agent.update(checked(SHOP, site))
            await until(lambda: bool(site.requests) and not agent.doubt(SHOP))
            assert not agent.owners.alerts()


async def test_a_check_that_moved_to_https_does_not_return_to_plaintext_by_default(tmp_path):
    async with Site().running() as site:
        agent = Agent(tmp_path, checked(SHOP, site, protocol=None))
        agent.owners.restore(encode(EMPTY_LIST))
        async with agent.running():
            agent.update(checked(SHOP, site, protocol="HTTPS"))
            agent.update(checked(SHOP, site, protocol=None))
            await until(lambda: "in plaintext" in agent.doubt(SHOP))


async def test_a_services_file_waits_for_etcd_only_with_an_unknown_plaintext_check(tmp_path, monkeypatch):
    monkeypatch.setattr(secret_owners, "_PROFILE_WAIT_S", 3600)
    async with Site().running() as site:
        async with Agent(tmp_path, checked(BLOG, site), has_one_owner=True).running() as agent:
            assert (agent.doubt(BLOG), agent.owners.kept) == ("", UNSET)
        services = checked(SHOP, site, protocol=None)
        agent, reported = Agent(tmp_path, services, has_one_owner=True), []
        task = asyncio.create_task(agent.owners.run(reported.append))
        await until(lambda: agent.update is not None)
        assert not reported
        agent.owners.restore(encode(WITHOUT_LIST))
        await until((tmp_path / "state/plaintext-secrets.json").exists)
        await cancel_and_wait(task)
        assert reported[0] == services
        async with Agent(tmp_path, services, has_one_owner=True).running() as restarted:
            assert (restarted.doubt(SHOP), len(restarted.owners.alerts())) == ("", 1)


async def test_an_unknown_plaintext_check_does_not_hold_back_the_services_without_etcd(tmp_path, monkeypatch):
    monkeypatch.setattr(secret_owners, "_PROFILE_WAIT_S", 0.05)
    async with Site().running() as site:
        agent = Agent(tmp_path, checked(SHOP, site, protocol=None), has_one_owner=True)
        async with agent.running():
            assert "in plaintext" in agent.doubt(SHOP)
            assert not site.requests
