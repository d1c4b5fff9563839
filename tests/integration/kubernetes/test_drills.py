# SPDX-License-Identifier: Apache-2.0
"""Drills on clusters with control planes of their own, faults brought about by their agents."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from gtm.drill.report.result import Outcome, Report
from tests.integration.kubernetes.fleet import Fleet, Site, calling, running_fleet
from tests.integration.kubernetes.world import NEEDS_PLANE
from tests.support.gateway_world import service_document
from tests.support.network import SKIP_REASON, own_network
from tests.support.waiting import until, until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="session"),
    NEEDS_PLANE,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
    pytest.mark.timeout(900),
]
HOST = "web.shop.global"
AT_ONCE = {"routing": {"ramp": {"step": "100%", "every": "1s"}}}


async def rehearse(
    fleet: Fleet, folder: Path, fault: str, meanwhile: Callable[[], Awaitable[None]]
) -> Report:
    """One drill to its end, as an operator runs it, while something else happens."""
    path, written = folder / "scenario.yaml", folder / "report.json"
    path.write_text(
        f"title: rehearsal\nmethod: [{{name: it, provider: {{{fault}, cluster: eu}}}}]\n"
        "phases: [{hold: 8s}]\nexpect: {restored: 2m}\n"
    )

    async def may_begin() -> bool:
        """A gateway that opens late is out for a while once it is known to serve."""
        planned = await fleet.gtm.start("drill", "plan", str(path))
        await planned.communicate()
        return planned.returncode == 0

    await until_answered(may_begin, 90)
    words = ("drill", "run", str(path), "--reason", "test", "--yes", "--report", str(written))
    process = await fleet.gtm.start(*words)
    told, seen = asyncio.create_task(process.communicate()), asyncio.ensure_future(meanwhile())
    await asyncio.wait({told, seen}, return_when=asyncio.FIRST_COMPLETED)
    if not seen.done():
        seen.cancel()  # a drill that is refused ends before anything is seen
    out, error = await told
    assert process.returncode == 0, (out + error).decode()
    await seen
    return msgspec.json.decode(written.read_bytes(), type=Report)


async def is_steady(fleet: Fleet) -> bool:
    """Whether `gtm status` has nothing to say, and both clusters are in: a drill must leave one."""
    status, services = [await ask(fleet, verb) for verb in ("status", "services")]
    between = [row for row in services or () if row["source"].startswith("cluster:")]
    both = all({*row["targets"], *row["fallbacks"]} == {"eu", "us"} for row in between)
    return bool(status and between) and both and not status["alarms"] and status["settled"]


async def ask(fleet: Fleet, verb: str) -> Any:
    """What a verb of the program says; None if it fails."""
    process = await fleet.gtm.start(verb, "--output", "json")
    out, _ = await process.communicate()
    return msgspec.json.decode(out) if process.returncode == 0 else None


async def replace_pods(eu: Site, answers: Counter[str], number: int) -> None:
    """What Kubernetes does once a pod is told to go: the kubelet ends it, and another one begins."""
    name = f"web-{number}"
    path = f"/api/v1/namespaces/shop/pods/{name}"

    async def told() -> bool:
        return "deletionTimestamp" in (await eu.cluster.api.get(path, dict))["metadata"]

    await until_answered(told, 90)
    answers.clear()
    await until(lambda: any(each.startswith("us ") for each in answers), 90)
    await eu.end_pod(name)
    await eu.start_pod(f"web-{number + 1}", number + 2)


async def test_drills_are_measured_and_restored_twice(tmp_path: Path) -> None:
    web = service_document("shop/web", [], spec=AT_ONCE)
    with own_network():
        async with running_fleet(tmp_path, ["eu", "us"], web, allow=["kill-backend", "error"]) as fleet:
            eu, us = fleet.sites.values()
            for site in (eu, us):
                await site.cluster.service("web")
                await site.start_pod("web-0", 1)
                await site.cluster.export("web")
            async with calling({("10.1.0.1", 9080)}, HOST) as answers:
                await until(lambda: answers["eu web-0"] > 0, 90)
                await until_answered(lambda: is_steady(fleet), 90)

                async def moves() -> None:
                    await until(lambda: answers["us web-0"] > 0, 90)

                for number in range(2):
                    answers.clear()
                    drained = await rehearse(fleet, tmp_path, "fault: drain", moves)
                    killed = await rehearse(
                        fleet,
                        tmp_path,
                        "fault: kill, process: backend, service: shop/web",
                        lambda number=number: replace_pods(eu, answers, number),
                    )
                    for report in (drained, killed):
                        assert report.outcome is Outcome.PASSED
                        assert report.times.restored is not None
                        assert report.times.decided is not None
                    assert f"eu: ended shop/web-{number}" in [event.what for event in killed.events]
                await heals(fleet, tmp_path, answers)


async def heals(fleet: Fleet, folder: Path, answers: Counter[str]) -> None:
    """The program that runs a drill is killed; the agent ends the fault by itself."""
    path = folder / "long.yaml"
    fault = "{name: it, provider: {fault: error, cluster: eu, status: 418}}"
    path.write_text(f"title: long\nmethod: [{fault}]\nphases: [{{hold: 5m}}]\n")
    process = await fleet.gtm.start("drill", "run", str(path), "--reason", "test", "--yes")
    await until(lambda: any("HTTP 418" in each for each in answers), 90)
    process.kill()
    await process.communicate()
    await until_answered(lambda: is_served(answers), 90)


async def is_served(answers: Counter[str]) -> bool:
    """Whether none of the next requests is refused."""
    answers.clear()
    await until(lambda: answers.total() > 5)
    return not any("418" in each for each in answers)
