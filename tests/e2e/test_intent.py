# SPDX-License-Identifier: Apache-2.0
"""Overrides through the CLI: waiting for a drain, rejection by safety checks, and expiry."""

import asyncio
import ssl

import aiohttp
import pytest

from gtm.lab.setup.manifests import WEB_HOST
from tests.e2e.world import MARKS, World, eventually
from tests.support.command import interrupt

pytestmark = MARKS


async def test_a_drain_waits_until_traffic_is_gone_and_undrain_brings_it_back(lab: World) -> None:
    await lab.settled()
    await eventually(lambda: home(lab, "ap"), "ap's clients are at home")
    drained = await lab.gtm(
        *("drain", "ap", "--reason", "rehearsal", "--for", "5m", "--step", "50%", "--every", "1s", "--wait")
    )
    assert drained.code == 0, drained.out + drained.err
    lines = drained.out.splitlines()
    assert lines[-1].endswith("end it with: gtm undrain ap --cluster-wide")
    assert lines[-2].endswith("gone")
    assert any("DNS answers that name ap expire in" in line for line in lines)
    # Gone means gone: from here on nothing reaches it, by DNS or through gateways.
    assert lab.cluster_of(await lab.addresses("web.shop.example.com", "ap")) == "eu"
    assert "ap" not in await lab.clusters_called("ap", "web.shop.global", 20)
    listed = await lab.gtm("override", "list")
    assert "rehearsal" in listed.out
    assert "drain" in (await lab.gtm("explain", "shop/web", "--from", "ap")).out
    undrained = await lab.gtm("undrain", "ap")
    assert undrained.code == 0
    assert undrained.out.startswith("removed: drain-ap-")
    await eventually(lambda: home(lab, "ap"), "ap is back at full share")


async def test_drain_wait_reports_clients_that_ignore_dns_and_their_requests_succeed(lab: World) -> None:
    await lab.settled()
    words = ("drain", "ap", "--reason", "stale", "--for", "5m", "--step", "100%", "--wait")
    asking = asyncio.create_task(ask_for_ever(lab, "ap"))
    waiting = await lab.gtm.start(*words)
    try:
        assert waiting.stdout is not None
        async with asyncio.timeout(60):
            while "ap still serves clients (public)" not in (await waiting.stdout.readline()).decode():
                assert waiting.returncode is None
        assert (await interrupt(waiting)).code == 130
        assert not asking.done(), "each of its requests was answered"
    finally:
        asking.cancel()
        await asyncio.gather(asking, return_exceptions=True)
        await asyncio.shield(lab.gtm("undrain", "ap"))
    await eventually(lambda: home(lab, "ap"), "ap is back")


async def ask_for_ever(lab: World, cluster: str) -> None:
    """A client that resolved once and never again."""
    gateway = lab.topology.cluster(cluster).gateways[0]
    tls = ssl.create_default_context(cafile=str(lab.lab.paths.root / "identities" / "public-anchors.pem"))
    url = f"https://{gateway.address}:{gateway.public_port}/"
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls)) as session:
        while True:
            async with session.get(url, headers={"host": WEB_HOST}, server_hostname=WEB_HOST) as answer:
                assert answer.status == 200


async def home(lab: World, cluster: str) -> bool:
    services = (await lab.gtm("services", "-o", "json")).json()
    row = next(r for r in services if (r["service"], r["source"]) == ("shop/web", f"clients:{cluster}"))
    return bool(row["targets"] == {cluster: 100})


async def test_draining_the_last_cluster_needs_force(lab: World) -> None:
    once = ("--reason", "rehearsal", "--for", "2m", "--service", "shop/checkout", "--step", "100%")
    try:
        assert (await lab.gtm("drain", "us", *once)).code == 0
        refused = await lab.gtm("drain", "eu", *once)
        assert refused.code == 3, refused.out + refused.err
        assert "shop/checkout" in refused.err
        assert "forecast" in refused.err
        assert "--force" in refused.err
        assert "eu" not in (await lab.gtm("override", "list", "-o", "json")).out
        bare = await lab.gtm("drain", "eu", "--reason", "", "--force")
        assert bare.code == 2
        forced = await lab.gtm("drain", "eu", *once, "--force")
        assert forced.code == 0, forced.err
    finally:
        for cluster in ("us", "eu"):
            await lab.gtm("override", "clear", cluster, "--reason", "rehearsal over")
    await eventually(lambda: weighted(lab), "60 to 40 again")


async def weighted(lab: World) -> bool:
    services = (await lab.gtm("services", "-o", "json")).json()
    row = next(r for r in services if (r["service"], r["source"]) == ("shop/checkout", "clients:ap"))
    return bool(row["targets"] == {"eu": 60, "us": 40})


async def test_an_override_is_listed_and_ends_when_it_expires_or_is_cleared(lab: World) -> None:
    ran = await lab.gtm(
        *("override", "set", "us", "weight", "--weight", "40", "--service", "shop/checkout"),
        *("--reason", "test [/bold] :eyes:", "--for", "2s"),
    )
    assert ran.code == 0, ran.err
    listed = await lab.gtm("override", "list")
    if "weight" in listed.out:  # two seconds of plan time may be over on a slow machine
        assert "test [/bold] :eyes:" in listed.out
    await eventually(lambda: no_effect(lab), "the override ended by itself")
    # An expired override stays listed, and other tests share this lab.
    assert (await lab.gtm("override", "clear", "us", "weight", "--service", "shop/checkout")).code == 0
    assert (await lab.gtm("override", "list", "-o", "json")).json() == []
    down = await lab.gtm("override", "set", "ap", "force-down", "--reason", "test", "-o", "json")
    assert down.json()["id"].startswith("force-down-ap-")
    try:
        await eventually(lambda: moved(lab), "ap's clients go to eu")
    finally:
        cleared = await lab.gtm("override", "clear", "ap", "force-down")
    assert cleared.code == 0
    assert (await lab.gtm("override", "clear", "ap")).code == 2
    await eventually(lambda: home(lab, "ap"), "ap is back")


async def no_effect(lab: World) -> bool:
    rows = (await lab.gtm("override", "list", "-o", "json")).json()
    return all(row["remaining_s"] == 0 for row in rows if row["action"] == "weight")


async def moved(lab: World) -> bool:
    return lab.cluster_of(await lab.addresses("web.shop.example.com", "ap")) == "eu"


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (["drain", "us", "--reason", "x", "--step", "0"], "--step: "),
        (["drain", "us", "--reason", "x", "--every", "soon"], "--every: "),
        (["drain", "us", "--reason", "x", "--for", "-5s"], "--for: "),
        (["override", "set", "us", "weight", "--reason", "x"], "--weight: "),
        (["override", "set", "us", "drain", "--weight", "3", "--reason", "x"], "--weight: "),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, list) else "",
)
async def test_an_invalid_argument_exits_with_2_and_an_error_message(
    lab: World, words: list[str], told: str
) -> None:
    ran = await lab.gtm(*words)
    assert (ran.code, ran.out) == (2, "")
    assert told in ran.err


async def test_the_drain_stays_in_effect_when_wait_times_out(lab: World) -> None:
    await lab.settled()
    try:
        ran = await lab.gtm(
            *("drain", "ap", "--reason", "slow", "--step", "1%", "--every", "1m"),
            *("--wait", "--timeout", "1s", "--for", "2m"),
        )
        assert ran.code == 1
        assert "the drain stays in effect" in ran.err
        assert "slow" in (await lab.gtm("override", "list")).out
    finally:
        await asyncio.shield(lab.gtm("undrain", "ap"))
    await eventually(lambda: home(lab, "ap"), "ap is back")
