# SPDX-License-Identifier: Apache-2.0
"""The publishing loop: one manager of several, soon after changes, again after failures."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from prometheus_client import CollectorRegistry

from gtm.api.schemas.publications import PublicationView
from gtm.dns.publish.report import PublishFault
from gtm.manager.outputs.external_dns import ROLE, PublicationOutput
from gtm.manager.planning.cycle import Cycle
from gtm.model.document import DnsPublication
from gtm.model.errors import ConfigError
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.store.leader_election import Election, leading_gauge
from gtm.store.memory import MemoryStore
from tests.support.dns import plan, route, service
from tests.support.waiting import until


def document(name: str, folder: Path, **spec: object) -> DnsPublication:
    body = {"zone": "example.com", "owner": "prod", "recheck": "1h", "dnsEndpoint": {"folder": str(folder)}}
    return DnsPublication.model_validate({"metadata": {"name": name}, "spec": body | spec})


def server(name: str, owner: str = "prod") -> DnsPublication:
    body = {"zone": "example.com", "owner": owner, "rfc2136": {"server": "127.0.0.1:9"}}
    return DnsPublication.model_validate({"metadata": {"name": name}, "spec": body})


def cycle(documents: Sequence[DnsPublication], *labels: str, digest: str = "") -> Cycle:
    services = {label: service(route("", eu=50, us=50), hosts=(f"{label}.example.com",)) for label in labels}
    world = World(documents=Map({document.key: document for document in documents}))
    return Cycle(world=world, plan=plan(5, **services), plan_digest=digest or "-".join(labels))


@asynccontextmanager
async def running(
    store: MemoryStore, name: str = "m1", lease_s: int = 60, synced=lambda: True
) -> AsyncIterator[PublicationOutput]:
    registry = CollectorRegistry()
    output = PublicationOutput(
        Election(store, ROLE, name, leading_gauge(registry), lease_s=lease_s), registry, synced
    )
    task = asyncio.create_task(output.run())
    try:
        yield output
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


@pytest.fixture
async def store() -> AsyncIterator[MemoryStore]:
    made = MemoryStore()
    yield made
    await made.close()


def published(folder: Path) -> set[str]:
    return {path.name.removesuffix(".example.com.yaml") for path in folder.glob("*.yaml")}


def view(output: PublicationOutput) -> PublicationView:
    (found,) = output.views()
    return found


def in_state(output: PublicationOutput, state: str) -> Callable[[], bool]:
    return lambda: [view.state for view in output.views()] == [state]


async def test_what_is_planned_is_published_and_what_changes_follows(
    store: MemoryStore, tmp_path: Path
) -> None:
    documents = [document("corp", tmp_path)]
    async with running(store) as output:
        output.publish(cycle(documents, "web"))
        await until(lambda: published(tmp_path) == {"corp.web"})
        output.publish(cycle(documents, "web", "api"))
        await until(lambda: published(tmp_path) == {"corp.web", "corp.api"})
        await until(in_state(output, "published"))
        assert (view(output).leader, output.faults, output.findings) == ("m1", [], [])
        output.publish(cycle([], "web", "api"))
        await until(lambda: output.views() == [])
    assert (await store.list()).entries == ()
    assert published(tmp_path) == {"corp.web", "corp.api"}, "a publication that goes takes nothing with it"


async def test_of_two_managers_one_publishes_and_the_other_follows_it(
    store: MemoryStore, tmp_path: Path
) -> None:
    documents = [document("corp", tmp_path)]
    async with running(store, "m1") as one, running(store, "m2", 1) as two:
        one.publish(cycle(documents, "web"))
        await until(in_state(one, "published"))
        two.publish(cycle(documents, "web"))
        await until(in_state(two, "elsewhere"))
        assert view(two).leader == "m1"
        two.publish(cycle(documents, "web", "stale"))
        two.reconcile_now("corp")
    assert published(tmp_path) == {"corp.web"}
    async with running(store, "m2") as two:
        two.publish(cycle(documents, "api", "web"))
        await until(lambda: published(tmp_path) >= {"corp.web", "corp.api"})
        await until(in_state(two, "published"))
        assert view(two).leader == "m2"


async def test_a_failure_is_told_by_all_managers_and_mended_by_itself(
    store: MemoryStore, tmp_path: Path
) -> None:
    documents = [document("corp", tmp_path / "later")]
    async with running(store, "m1") as one, running(store, "m2", 1) as two:
        one.publish(cycle(documents, "web"))
        await until(in_state(one, "failing"))
        assert one.faults[0].startswith(
            "DnsPublication corp: not published; the existing records stay in effect: directory"
        )
        two.publish(cycle(documents, "web"))
        await until(lambda: two.faults == one.faults != [])
        (tmp_path / "later").mkdir()
        await until(in_state(one, "published"))
        assert one.faults == []
        await until(lambda: two.faults == [])


async def test_held_names_are_told_until_somebody_lets_them_go(store: MemoryStore, tmp_path: Path) -> None:
    documents = [document("corp", tmp_path)]
    async with running(store) as output:
        output.publish(cycle(documents, "a", "b", "c", "d", "e"))
        await until(lambda: len(published(tmp_path)) == 5)
        output.publish(cycle(documents, "e"))
        await until(in_state(output, "held"))
        assert "the records of 4 names is pending: corp.a.example.com" in output.faults[0]
        once = output.publish_function("corp")
        assert once
        assert len((await once(dry_run=True, force=True)).changes) == 4  # type: ignore[attr-defined]
        assert len(published(tmp_path)) == 5
        await once(dry_run=False, force=True)
        output.reconcile_now("corp")
        await until(in_state(output, "published"))
        assert published(tmp_path) == {"corp.e"}


async def test_of_two_publications_of_one_owner_into_one_zone_the_older_runs(store: MemoryStore) -> None:
    documents = [server("one"), server("two"), server("third", owner="test")]
    async with running(store) as output:
        output.publish(cycle(documents, "web"))
        await until(lambda: len(output.views()) == 3)
        states = {view.name: view.state for view in output.views()}
        assert states["two"] == "refused"
        assert "refused" not in {states["one"], states["third"]}
        once = output.publish_function("two")
        assert once
        with pytest.raises(ConfigError, match="publication one has the same server"):
            await once(dry_run=False, force=False)
        assert output.publish_function("none") is None


async def test_a_manager_that_is_not_synced_with_etcd_writes_nothing(store, tmp_path):
    documents, synced = [document("corp", tmp_path)], asyncio.Event()
    synced.set()
    async with running(store, synced=synced.is_set) as output:
        output.publish(cycle(documents, "web"))
        await until(in_state(output, "published"))
        synced.clear()
        output.publish(cycle(documents, "old"))
        await until(in_state(output, "failing"))
        assert "not synced with etcd" in output.faults[0]
        with pytest.raises(PublishFault, match="not synced with etcd"):
            await output.publish_function("corp")(dry_run=False, force=True)
        assert published(tmp_path) == {"corp.web"}
        synced.set()
        await until(lambda: published(tmp_path) == {"corp.old"})


async def test_retry_after_outlasts_the_backoff_and_plan_changes(store, tmp_path):
    calls = []

    async def throttle_once(_request):
        calls.append(time.monotonic())
        if len(calls) == 1:
            return web.Response(status=429, headers={"Retry-After": "1"})
        return web.json_response({"metadata": {"resourceVersion": "1"}, "items": []})

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", throttle_once)
    async with TestServer(app) as api, running(store) as output:
        kubeconfig = tmp_path / "kubeconfig"
        kubeconfig.write_text(
            f"clusters: [{{name: c, cluster: {{server: '{api.make_url('')}'}}}}]\n"
            "users: [{name: u, user: {token: t}}]\n"
            "contexts: [{name: c, context: {cluster: c, user: u}}]\ncurrent-context: c\n"
        )
        part = {"kubernetes": {"kubeconfig": str(kubeconfig)}}
        output.publish(first := cycle([document("corp", tmp_path, dnsEndpoint=part)], "web"))
        await until(lambda: bool(calls), 60)
        output.publish(Cycle(world=first.world, plan=first.plan, plan_digest="changed"))
        await until(in_state(output, "published"), 60)
    assert calls[1] - calls[0] > 0.9


async def test_a_document_that_changes_is_obeyed(store: MemoryStore, tmp_path: Path) -> None:
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
    async with running(store) as output:
        output.publish(cycle([document("corp", tmp_path / "first")], "web", digest="1"))
        await until(lambda: published(tmp_path / "first") == {"corp.web"})
        output.publish(cycle([document("corp", tmp_path / "second")], "web", digest="1"))
        await until(lambda: published(tmp_path / "second") == {"corp.web"})
