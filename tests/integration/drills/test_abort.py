# SPDX-License-Identifier: Apache-2.0
"""An abort on two `gtm up` peers, with nginx and the default ramp: what the DNS answers say afterwards."""

import asyncio
import json
from contextlib import asynccontextmanager

import aiohttp
import pytest

from tests.integration.dns_guides.shell import needs
from tests.support.drill_sites import HOST, NAME_SERVERS, SITES, ZONE, run_drill, scenario
from tests.support.peer_nodes import API_PORTS, peer_nodes
from tests.support.waiting import until_answered

pytestmark = needs("dig", "nginx", "openssl")
slow = pytest.mark.faults
SCENARIO = scenario(url=f"http://{HOST}/cart", hold="5m", expect="{}")
SERVICE = {
    "hosts": [HOST],
    "dns": {"ttl": {"min": "1s", "max": "1s"}},
    "targets": [{"cluster": site, "address": address} for site, address in SITES.items()],
    "healthCheck": {"protocol": "HTTP", "port": 80, "path": "/healthz", "interval": "2s", "timeout": "2s"},
    "routing": {"strategy": "weighted", "weights": dict.fromkeys(SITES, 1)},
}
MANIFEST = "---\n".join(
    f"apiVersion: gtm.internal/v1alpha1\nkind: {kind}\nmetadata: {metadata}\nspec: {json.dumps(spec)}\n"
    for kind, metadata, spec in (
        ("DnsZone", "{name: shop}", ZONE),
        ("GlobalService", "{namespace: shop, name: web}", SERVICE),
    )
)


@asynccontextmanager
async def three_sites(shell):
    """A site responds with 503 on a path while the file `nginx/<site>/<path>` exists."""
    root = shell.path("nginx")
    lines = [
        f"daemon off; master_process off; user root; pid {root}/pid; events {{}} http {{ access_log off;"
    ]
    lines += [f"{kind}_temp_path {root};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")]
    lines += [
        f"server {{ listen {address}:80; if (-f {root}/{site}$uri) {{ return 503; }} return 200; }}"
        for site, address in SITES.items()
    ]
    config = shell.write("nginx/nginx.conf", "\n".join([*lines, "}"]))
    nginx = shell.server(f"nginx -e stderr -g 'error_log stderr notice;' -c {config}", "nginx", "nginx/")
    async with nginx, peer_nodes(shell, MANIFEST):
        for node in NAME_SERVERS:
            await shell.until_output("gtm status", directory=node)
        await until_share(shell, lambda share: share > 30)
        yield


async def call_api(shell, node, path, body=None):
    token = shell.path(f"{node}/gtm-state/token")
    headers = {"Authorization": f"Bearer {token.read_text().strip()}"}
    url = f"http://127.0.0.1:{API_PORTS[node]}/api/v1/{path}"
    async with aiohttp.request("POST" if body else "GET", url, headers=headers, json=body) as response:
        assert response.ok, await response.text()
        return await response.json()


async def until_share(shell, holds):
    """Wait for a planned share of eu on both nodes, and return all the shares that were seen."""
    seen = []

    async def look():
        shares = [
            (await call_api(shell, node, "services"))[0]["targets"].get("eu", 0) for node in NAME_SERVERS
        ]
        seen.extend(shares)
        return all(map(holds, shares))

    await until_answered(look, pause_s=0.2)
    return set(seen)


async def answers_with_eu(shell):
    """Return eu's percentage of 500 DNS answers, for each node."""
    percentages = []
    for address in NAME_SERVERS.values():
        shell.write("queries", f"+short @{address} {HOST}\n" * 500)
        percentages.append((await shell.output("dig -f queries")).split().count(SITES["eu"]) / 5)
    return percentages


async def assert_returns_without_a_ramp(shell):
    """The ramp's first step may apply until the manager has written the ledger.

    That step is a tenth of eu's share: 3 % beside two sites and 5 % beside one. The second is 7 % or 10 %.
    """
    shares = await until_share(shell, lambda share: share > 30)
    assert {share for share in shares if share > 5} <= {33, 34, 50}

    async def is_answered():
        return min(await answers_with_eu(shell)) > 25

    await until_answered(is_answered)


@asynccontextmanager
async def drained_by_cli(shell):
    drill = asyncio.create_task(run_drill(shell, SCENARIO))
    try:
        await until_share(shell, lambda share: share == 0 or drill.done())
        assert not drill.done(), drill.result()
        yield drill
    finally:
        drill.cancel()
        await asyncio.gather(drill, return_exceptions=True)


@pytest.mark.parametrize(
    ("path", "cause"), [("cart", "HTTP 503 at us"), pytest.param("healthz", "an incident: us", marks=slow)]
)
async def test_when_a_survivor_fails_the_drained_site_returns_at_once(shell, path, cause):
    async with three_sites(shell), drained_by_cli(shell) as drill:
        shell.write(f"nginx/us/{path}", "")
        await assert_returns_without_a_ramp(shell)
        ran, report = await drill
        assert (ran.code, cause in report["why"]) == (4, True), ran.out + ran.err


@slow
async def test_a_drill_that_the_manager_runs_returns_the_site_at_once_too(shell):
    async with three_sites(shell):
        await call_api(shell, "ns1", "drills/start", {"text": SCENARIO, "reason": "test"})
        await until_share(shell, lambda share: share == 0)
        shell.write("nginx/us/cart", "")
        await assert_returns_without_a_ramp(shell)


@slow
async def test_an_operators_abort_ramps(shell):
    async with three_sites(shell), drained_by_cli(shell):
        await shell.output("gtm drill abort --reason enough", "ns1")
        assert max(await until_share(shell, lambda share: share > 10)) < 30


@slow
async def test_a_drain_that_an_operator_made_during_the_drill_stays(shell):
    async with three_sites(shell), drained_by_cli(shell) as drill:
        await shell.output("gtm drain eu --step 100% --reason repair", "ns1")
        shell.write("nginx/us/cart", "")
        ran, _ = await drill
        assert ran.code == 4, ran.out + ran.err
        assert "eu does not return, because" in ran.out + ran.err
        assert await answers_with_eu(shell) == [0, 0]
        for node in NAME_SERVERS:
            assert "repair" in await shell.output("gtm override list", node)
