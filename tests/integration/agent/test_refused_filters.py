# SPDX-License-Identifier: Apache-2.0
"""One team's EnvoyFilter that Envoy refuses, beside another team's service, through restarts of all."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from gtm.model.ids import ServiceKey
from gtm.policy.load import load_documents
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from tests.integration.agent.stage import GATEWAY, SmallManager, Stage, stage
from tests.integration.gateways.test_envoy_filter import BAD_ROUTE, lua
from tests.support.envoy import eventually
from tests.support.gateway_world import service_document
from tests.unit.xds_resources.patched import HCM, MANAGER

pytestmark = pytest.mark.integration

SECRET = "hunter3"
BAD_SCRIPT = lua("bad").replace("function", f"key='{SECRET}' function(", 1)
BAD_ROUTES = BAD_ROUTE.replace("GATEWAY", "ANY")
BAD_LOG = f"""
  - applyTo: NETWORK_FILTER
    match: {{listener: {{filterChain: {{filter: {{name: {MANAGER}}}}}}}}}
    patch:
      operation: MERGE
      value:
        typed_config:
          "@type": {HCM["@type"]}
          access_log:
            - typed_config:
                "@type": type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
                log_format: {{text_format_source: {{inline_string: "%NO_SUCH_THING%"}}}}
"""
FILTER = """apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {namespace: %s, name: own}
spec:
  configPatches:%s"""
TOKENS = """apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {namespace: %s, name: own}
spec: {jwtRules: [{issuer: x, jwks: '{"keys": [%s]}', outputPayloadToHeader: x-user}]}"""
GOOD_KEY, BAD_KEY = '{"kty": "oct", "alg": "HS256", "k": "c2VjcmV0"}', '{"kty": "RSA", "e": "AQAB"}'
NOBODY = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: own}
spec: {}"""


class Teams:
    """`shop` and `pay`, each with a service `web` and one EnvoyFilter."""

    def __init__(self, eu: Stage, manager: SmallManager) -> None:
        self.eu, self._manager = eu, manager
        self.headers: dict[str, str] = {}
        self.arrived: dict[str, dict[str, str]] = {}

    async def write(self, **patches: str) -> None:
        await self.apply(*(FILTER % each for each in patches.items()))

    async def apply(self, *texts: str) -> None:
        documents, findings = load_documents("\n---\n".join(texts))
        assert not findings
        puts = [Put(keys.document(each.key), encode(each)) for each in documents]
        await self._manager.store.commit((), puts)

    async def export(self, team: str) -> None:
        document = service_document(f"{team}/web", [f"web.{team}.example.com"])
        await self._manager.store.commit((), [Put(keys.document(document.key), encode(document))])

    def is_served(self, team: str) -> bool:
        return bool(self._manager.world.services[ServiceKey(team, "web")]["eu"].served.ingress)

    @asynccontextmanager
    async def asking(self, team: str) -> AsyncIterator[set[str | int]]:
        """All that a client gets who asks without a pause."""
        answers, over = set[str | int](), asyncio.Event()

        async def ask() -> None:
            while not over.is_set():
                answers.add(await self._ask(team))

        task = asyncio.create_task(ask())
        try:
            yield answers
        finally:
            over.set()
            await task

    async def come_to(self, shop: str | int, pay: str | int, *blamed: str) -> None:
        """Wait until clients get these words of the teams' scripts, or this status."""

        async def so() -> bool:
            status = self._manager.world.gateways.get("eu", {}).get(GATEWAY)
            named = tuple(name for nack in status.nacks for name in nack.documents) if status else ()
            return (await self._ask("shop"), await self._ask("pay"), named) == (shop, pay, blamed)

        await eventually(so, f"shop {shop}, pay {pay}, blamed {blamed}")

    async def _ask(self, team: str) -> str | int:
        url, headers = (
            f"http://127.0.0.1:{self.eu.public}/",
            {"host": f"web.{team}.example.com", **self.headers},
        )
        try:
            async with aiohttp.ClientSession() as session, session.get(url, headers=headers) as answer:
                self.arrived[team] = (await answer.json())["headers"] if answer.ok else {}
                return answer.headers.get("x-lua", answer.status) if answer.ok else answer.status
        except aiohttp.ClientError:
            return 0


@pytest.fixture
async def teams(tmp_path: Path) -> AsyncIterator[Teams]:
    async with stage(tmp_path) as eu, eu.manager() as manager:
        endpoints = [{"address": each.address, "port": each.port} for each in eu.backends]
        eu.further.append({"namespace": "pay", "name": "web", "port": 80, "endpoints": endpoints})
        eu.write_config()
        found = Teams(eu, manager)
        await found.export("pay")
        yield found


@pytest.mark.parametrize(
    ("bad", "closed"), [(BAD_SCRIPT, 503), (lua("first") + BAD_ROUTE, 404)], ids=["script", "route"]
)
async def test_a_refused_filter_costs_no_other_service_anything(teams: Teams, bad: str, closed: int) -> None:
    eu, blamed = teams.eu, "EnvoyFilter/shop/own"
    kept = eu.folder / "state" / "accepted"
    await teams.write(shop=lua("first"), pay=lua("first"))
    async with eu.agent():
        async with eu.envoy():
            await teams.come_to("first", "first")
            await teams.write(shop=bad, pay=lua("second"))
            await teams.come_to("first", "second", blamed)
        async with eu.envoy("another-pod"):
            await teams.write(pay=lua("third"))
            await teams.come_to("first", "third", blamed)
            await eu.until(lambda: any(kept.rglob("*.bin")), "what stands in is on disk")
    async with eu.agent(), eu.envoy():
        await teams.write(pay=lua("fourth"))
        await teams.come_to("first", "fourth", blamed)
    shutil.rmtree(kept)
    async with eu.agent(), eu.envoy():
        await teams.come_to(closed, "fourth", blamed)
        await eu.until(lambda: any(kept.rglob("*.bin")), "it is on disk again")
        await teams.write(shop=lua("mended"))
        await teams.come_to("mended", "fourth")
        await eu.until(lambda: not any(kept.rglob("*.bin")), "nothing is kept")
    assert SECRET not in (eu.folder / "agent.log").read_text()


@pytest.mark.parametrize(("bad", "closed"), [(BAD_SCRIPT, 503), (BAD_ROUTES, 404)], ids=["script", "route"])
async def test_others_go_on_at_a_gateway_that_outlives_its_agents_disk(
    teams: Teams, bad: str, closed: int
) -> None:
    eu, blamed = teams.eu, "EnvoyFilter/shop/own"
    await teams.write(shop=lua("first"), pay=lua("first"))
    async with eu.envoy():
        async with eu.agent():
            await teams.come_to("first", "first")
        shutil.rmtree(eu.folder / "state", ignore_errors=True)
        await teams.write(shop=bad, pay=lua("second"))
        async with teams.asking("pay") as answers, eu.agent():
            await teams.come_to(closed, "second", blamed)
            await teams.write(shop=lua("mended"))
            await teams.come_to("mended", "second")
    assert answers == {"first", "second"}


async def test_a_new_service_whose_routes_are_refused_holds_up_no_ingress(teams: Teams) -> None:
    eu = teams.eu
    eu.further += [{**eu.further[0], "namespace": name} for name in ("bad", "good")]
    eu.write_config()
    async with eu.agent(), eu.envoy():
        await teams.come_to(200, 200)
        await teams.write(bad=BAD_ROUTES)
        await teams.export("bad")
        await teams.come_to(200, 200, "EnvoyFilter/bad/own")
        await teams.export("good")
        await eu.until(lambda: teams.is_served("good"), "other clusters may send to the sound one")
        assert not teams.is_served("bad")


@pytest.mark.parametrize("bad", [BAD_SCRIPT, lua("bad") + BAD_LOG], ids=["script", "merger"])
async def test_listeners_go_on_beside_a_refused_patch_for_all_services(teams: Teams, bad: str) -> None:
    eu, blamed = teams.eu, "EnvoyFilter/istio-system/own"
    teams.headers = {"authorization": "Bearer junk"}
    await teams.write(**{"istio-system": lua("first")})
    async with eu.agent():
        async with eu.envoy():
            await teams.come_to("first", "first")
            await teams.apply(FILTER % ("istio-system", bad), TOKENS % ("pay", GOOD_KEY))
            await teams.come_to("first", 401, blamed)
        async with eu.envoy("another-pod"):
            await teams.apply(TOKENS % ("shop", GOOD_KEY))
            await teams.come_to(401, 401, blamed)
            teams.headers = {}
            await teams.come_to("first", "first", blamed)
            await teams.write(**{"istio-system": lua("mended")})
            await teams.come_to("mended", "mended")


async def test_a_filter_that_was_never_accepted_is_left_out(teams: Teams) -> None:
    await teams.write(pay=lua("first"))
    async with teams.eu.agent(), teams.eu.envoy():
        await teams.come_to(200, "first")
        await teams.write(shop=BAD_SCRIPT, pay=lua("second"))
        await teams.come_to(200, "second", "EnvoyFilter/shop/own")


async def test_a_former_filter_acts_on_though_the_refused_one_has_another_name(teams: Teams) -> None:
    await teams.write(shop=lua("first"))
    async with teams.eu.agent(), teams.eu.envoy():
        await teams.come_to("first", 200)
        renamed = BAD_SCRIPT.replace("name: envoy.filters.http.lua", "name: guard")
        await teams.write(shop=renamed, pay=lua("second"))
        await teams.come_to("first", "second", "EnvoyFilter/shop/own")


async def test_a_policy_acts_while_former_routes_stand_in(teams: Teams) -> None:
    async with teams.eu.agent(), teams.eu.envoy():
        await teams.come_to(200, 200)
        await teams.write(shop=BAD_ROUTE)
        await teams.come_to(200, 200, "EnvoyFilter/shop/own")
        await teams.apply(NOBODY)
        await teams.come_to(403, 200, "EnvoyFilter/shop/own")


async def test_an_issuer_touches_no_other_service_be_its_keys_refused(teams: Teams) -> None:
    blamed = "RequestAuthentication/shop/own"
    await teams.apply(TOKENS % ("shop", BAD_KEY), FILTER % ("pay", lua("first")))
    async with teams.eu.agent(), teams.eu.envoy():
        teams.headers = {"x-user": "alice"}
        await teams.come_to(200, "first", blamed)
        assert [teams.arrived[team].get("x-user") for team in ("shop", "pay")] == [None, "alice"]
        await teams.eu.answered_by("b0", "b1")
        teams.headers = {"authorization": "Bearer junk"}
        await teams.come_to(401, "first", blamed)
        await teams.apply(TOKENS % ("pay", GOOD_KEY))
        await teams.come_to(401, 401, blamed)
        await teams.apply(TOKENS % ("shop", GOOD_KEY))
        await teams.come_to(401, 401)
