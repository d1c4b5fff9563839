# SPDX-License-Identifier: Apache-2.0
"""`gtm up` with a service that runs only in eu, beside one that can fail over."""

import shlex
from contextlib import AsyncExitStack

import pytest

from tests.support.checked_servers import OK, Site
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults, pytest.mark.timeout(600)]
EU, US = "127.0.0.21", "127.0.0.22"
SERVICES = """\
kind: GlobalService
metadata: {{namespace: shop, name: web}}
spec:
  hosts: [web.shop.test]
  dns: {{ttl: 1s}}
  routing: {{strategy: failover, order: [eu, us], ramp: {{step: 100%}}}}
  targets: [{{cluster: eu, address: {eu}}}, {{cluster: us, address: {us}}}]
  {check}
---
kind: GlobalService
metadata: {{namespace: shop, name: batch}}
spec:
  hosts: [batch.shop.test]
  dns: {{ttl: 1s}}
  routing: {{allDown: noData}}
  targets: [{{cluster: eu, address: {eu}}}]
  {check}
  {binding}
"""


class Shop:
    def __init__(self, directory):
        self.up, self.port = Standalone(directory), free_port()

    def write(self, *, is_bound=True, is_checked=True):
        check = f"healthCheck: {{port: {self.port}, interval: 200ms, timeout: 10s, rise: 1}}" * is_checked
        self.up.file.write_text(
            zone() + SERVICES.format(eu=EU, us=US, check=check, binding="boundTo: eu" * is_bound)
        )

    async def gtm(self, line, code=0):
        environment = {"GTM_STATE_DIR": str(self.up.state), "COLUMNS": "500"}
        ran = await self.up.gtm(*shlex.split(line), environment=environment, timeout_s=300)
        assert code in (None, ran.code), ran
        return ran.out + ran.err

    async def until_status(self, text):
        async def shows():
            return text in await self.gtm("recovery status", code=None)

        await until_answered(shows, pause_s=0.5)


@pytest.fixture
async def shop(tmp_path):
    shop = Shop(tmp_path)
    shop.write()
    async with AsyncExitStack() as stack:
        for address in (EU, US):
            await stack.enter_async_context(Site(OK).running(address, shop.port))
        await stack.enter_async_context(shop.up.running())
        await shop.until_status("Can we lose eu now? yes\n")
        yield shop


async def test_a_bound_service_is_listed_and_keeps_serving_through_a_drain(shop):
    assert "lost with it: shop/batch" in await shop.gtm("recovery status")
    assert "shop/batch is bound to eu, and is lost with it" in await shop.gtm("whatif --each")
    assert "shop/batch is bound to eu, and is lost with it" in await shop.gtm("doctor")
    assert "shop/batch is bound to eu, and stays there" in await shop.gtm("drain eu --dry-run")
    assert "shop/batch" in await shop.gtm("override set eu force-down --reason test", code=3)

    drained = await shop.gtm("drain eu --reason test --step 100% --wait")
    assert "stay there: shop/batch" in drained
    assert "gone, except for shop/batch" in drained
    assert [await shop.up.answer(f"{name}.shop.test") for name in ("web", "batch")] == [[US], [EU]]
    await shop.gtm("undrain eu")

    shop.write(is_bound=False)
    await shop.until_status("shop/batch cannot fail over")
    await shop.gtm("whatif --each", code=1)
    assert "the drain would be rejected" in await shop.gtm("whatif --drain eu")
    await shop.gtm("drain eu --reason test", code=3)


async def test_the_printed_command_moves_a_service_without_a_health_check(shop):
    shop.write(is_checked=False)
    await shop.until_status("Can we lose eu now? yes, with caveats")
    command = (await shop.gtm("recovery status")).partition("after fencing it: gtm ")[2].splitlines()[0]
    await shop.gtm(command)
    await shop.up.until_answer("web.shop.test", US)


async def test_a_drill_without_the_site_leaves_a_bound_service_alone(shop):
    assert "bound to eu" in await shop.gtm("drill plan --without eu --service shop/batch", code=3)
    report = await shop.gtm("drill run --without eu --yes")
    assert "shop/batch is bound to eu" in report
    assert "batch.shop.test" not in report
