# SPDX-License-Identifier: Apache-2.0
"""A lab drill for each kind of fault: the fault takes effect, requests succeed, and the fleet recovers.

Faults that do not mask each other share a drill, because each drill lasts for its whole hold time.
"""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import pytest

from gtm.drill.report.result import Report
from gtm.lab.faults.clock_skew import clock_skew_unsupported_reason
from gtm.lab.faults.network_partition import partition_unsupported_reason
from gtm.store import keys
from tests.e2e.test_intent import home
from tests.e2e.world import MARKS, World, eventually

pytestmark = [*MARKS, pytest.mark.faults, pytest.mark.timeout(500)]


async def allowed(lab: World, scenario: Path) -> None:
    """Wait until the safety checks allow the drill. Flap damping can delay a cluster's return."""

    async def is_allowed() -> bool:
        return (await lab.gtm("drill", "plan", str(scenario))).code == 0

    await lab.steady()
    await eventually(is_allowed, "guards let the drill begin", timeout_s=300)


async def drill(
    lab: World, folder: Path, faults: list[str], hold: str, seen: Callable[[], Awaitable[bool]]
) -> Report:
    """Run a drill during which `seen` must become true. To pass, its forecast must be within 3 points."""
    path, written = folder / "scenario.yaml", folder / "report.json"
    method = "".join(f"  - {{name: {each!r}, provider: {{type: gtm, {each}}}}}\n" for each in faults)
    path.write_text(f"title: rehearsal\nmethod:\n{method}phases: [{{hold: {hold}}}]\n")
    await allowed(lab, path)
    words = ("drill", "run", str(path), "--reason", "test", "--yes", "--report", str(written))
    running = asyncio.create_task(lab.gtm(*words, timeout_s=150))
    watching = asyncio.create_task(eventually(seen, "the faults", timeout_s=150))
    ran = await running
    assert ran.code == 0, ran.out + ran.err
    assert watching.done(), f"not seen while it held: {ran.out}"
    await watching
    report = msgspec.json.decode(written.read_bytes(), type=Report)
    assert report.times.restored is not None
    assert lab.lab.processes.dead() == ["load"], "all but what the fixture ended"
    return report


@pytest.mark.parametrize("how", ["kill", "pause"])
async def test_traffic_flows_without_any_control_plane(lab: World, tmp_path: Path, how: str) -> None:
    processes = ("manager", "dns", "agent", "etcd")

    async def are_silent() -> bool:
        asked = [
            _is_silent(node.health_address) for node in (*lab.topology.managers, *lab.topology.dns_nodes)
        ]
        return all(await asyncio.gather(*asked))

    faults = [f"fault: {how}, process: {each}" for each in processes]
    report = await drill(lab, tmp_path, faults, "8s", are_silent)
    done = " ".join(event.what for event in report.events)
    assert all(name in done for name in ("manager-2", "dns-2", "agent-ap", "etcd-3")), done
    assert report.requests.total > 100
    assert report.requests.lost + report.requests.failed <= 0.01 * report.requests.total


@pytest.mark.parametrize(("how", "gone", "refusing"), [("kill", "ap", "us"), ("pause", "us", "ap")])
async def test_stopped_gateways_and_injected_errors_fail_requests_until_the_drill_ends(
    lab: World, tmp_path: Path, how: str, gone: str, refusing: str
) -> None:
    faults = [
        f"fault: {how}, process: gateway, cluster: {gone}",
        f"fault: error, cluster: {refusing}, status: 418, share: 100%",
    ]

    async def refuses() -> bool:
        return (await lab.call(refusing, "web.shop.global")).keys() == {"HTTP 418"}

    report = await drill(lab, tmp_path, faults, "8s", refuses)
    assert report.requests.failed > 0
    assert report.requests.lost > 0
    await eventually(lambda: home(lab, gone), f"{gone} is back at full share")
    assert "HTTP 418" not in await lab.call(refusing, "web.shop.global", 10)


@pytest.mark.skipif(bool(partition_unsupported_reason()), reason=partition_unsupported_reason() or "never")
async def test_a_cluster_that_is_cut_off_is_voted_out_and_returns(lab: World, tmp_path: Path) -> None:
    async def is_out() -> bool:
        async with lab.api() as api:
            plan = await api.get("plan")
        gone = plan["clusters"]["ap"]["sides_out"]
        left = await lab.addresses("web.shop.example.com", "ap")
        return set(gone) == {"ingress", "public"} and lab.cluster_of(left) == "eu"

    report = await drill(lab, tmp_path, ["fault: cut, cluster: ap"], "35s", is_out)
    assert report.requests.lost + report.requests.failed <= 0.02 * report.requests.total
    await eventually(lambda: home(lab, "ap"), "ap is back at full share")


@pytest.mark.skipif(bool(partition_unsupported_reason()), reason=partition_unsupported_reason() or "never")
async def test_one_cut_link_removes_no_cluster_from_rotation(lab: World, tmp_path: Path) -> None:
    async def is_known() -> bool:
        async with lab.api() as api:
            found = (await api.get("plan"))["clusters"]
        assert not [name for name, verdict in found.items() if verdict["sides_out"]]
        return "us" in found["ap"]["links_down"] and "ap" in found["us"]["links_down"]

    report = await drill(lab, tmp_path, ["fault: cut, cluster: ap, peer: us"], "15s", is_known)
    assert "cut ap off from us" in [event.what for event in report.events]
    assert report.requests.lost + report.requests.failed <= 0.02 * report.requests.total


async def test_agents_inject_the_partition_of_a_drill_that_a_manager_runs(lab: World) -> None:
    """As outside a lab, the cut affects only east-west traffic, so DNS still sends ap's clients to ap."""
    await lab.steady()
    text = "title: t\nmethod: [{name: cut, provider: {fault: cut, cluster: ap}}]\nphases: [{hold: 20s}]"

    async def is_known() -> bool:
        async with lab.api() as api:
            found = (await api.get("plan"))["clusters"]
        links = {name: set(verdict["links_down"]) for name, verdict in found.items()}
        return links["ap"] == {"eu", "us"} and all("ap" in links[name] for name in ("eu", "us"))

    async with lab.api() as api:
        state = await api.post("drills/start", {"text": text, "reason": "test"})
        await eventually(is_known, "both ends know of the cut")
        assert lab.cluster_of(await lab.addresses("web.shop.example.com", "ap")) == "ap"
        assert (await lab.clusters_called("ap", "web.shop.global", 20)).keys() == {"ap"}

        async def is_over() -> dict[str, Any] | None:
            found: dict[str, Any] | None = (await api.get(f"drills/{state['id']}"))["report"]
            return found

        report = await eventually(is_over, "the drill's end", timeout_s=100)
    assert report["outcome"] == "passed", report["why"]
    assert any(event["what"].startswith("ap: requests from eu") for event in report["events"])


@pytest.mark.parametrize("moment", [" started: ", "phase 1 of 2", "phase 2 of 2", "restoring"])
async def test_killing_the_drill_command_at_any_step_leaves_no_fault_behind(
    lab: World, tmp_path: Path, moment: str
) -> None:
    """An override, a fault in an agent and a fault in the lab must all end without the command."""
    faults = (
        "fault: drain, cluster: ap",
        "fault: error, cluster: us, status: 418",
        "fault: pause, process: gateway, cluster: ap",
    )
    method = ", ".join(f"{{name: it, provider: {{{fault}}}}}" for fault in faults)
    path = tmp_path / "scenario.yaml"
    path.write_text(f"title: t\nmethod: [{method}]\nphases: [{{share: 50%, hold: 2s}}, {{hold: 3s}}]")
    await allowed(lab, path)
    process = await lab.gtm.start("drill", "run", str(path), "--reason", "test", "--yes")
    assert process.stdout is not None
    told = ""
    while moment not in told:
        told = (await process.stdout.readline()).decode()
        assert told, (await process.communicate())[1].decode()
    process.kill()
    await process.communicate()

    async def is_whole() -> bool:
        async with lab.api() as api:
            busy = (await api.get("drills"))["running"] or await api.get("overrides")
        async with lab.store(lab.lab.paths.identity("root")) as store:
            orders = (await store.list(keys.drill_orders(""))).entries
        served = [await lab.call(cluster, "web.shop.global", 5) for cluster in ("us", "ap")]
        return not busy and not orders and not any("HTTP" in name for found in served for name in found)

    await eventually(is_whole, f"nothing is left of it, killed at {moment!r}", timeout_s=90)


@pytest.mark.skipif(bool(clock_skew_unsupported_reason()), reason=clock_skew_unsupported_reason() or "never")
@pytest.mark.parametrize("wrong", [{"agent": "ap"}, {"manager": "manager-1", "dns": "dns-1"}], ids=len)
async def test_clock_skew_is_reported_by_status_and_doctor_while_requests_succeed(
    lab: World, tmp_path: Path, wrong: dict[str, str]
) -> None:
    async def are_named() -> bool:
        async with lab.api(lab.topology.managers[1].api_address) as api:
            told = [
                *(await api.get("status"))["alarms"],
                *(r["what"] for r in (await api.get("doctor"))["risks"]),
            ]
        clocks = [each for each in told if "clock" in each]
        return all(sum(name in each for each in clocks) == 2 for name in wrong.values())

    site = "ap" if "agent" in wrong else "eu"
    faults = [f"fault: clock, process: {process}, cluster: {site}" for process in wrong]
    report = await drill(lab, tmp_path, faults, "30s", are_named)
    assert report.requests.total > 100
    assert report.requests.lost + report.requests.failed <= 0.01 * report.requests.total


@pytest.mark.parametrize("anchors", ["older", "expired"])
async def test_an_invalid_trust_bundle_raises_an_alert_and_the_last_good_one_stays(
    lab: World, tmp_path: Path, anchors: str
) -> None:
    await lab.settled()
    async with lab.api() as api:
        before = await api.get("bundles/ap.lab.gtm.internal")

    async def is_told() -> bool:
        async with lab.api() as api:
            alarms, now = (await api.get("status"))["alarms"], await api.get("bundles/ap.lab.gtm.internal")
        assert now == before, "others hold what they held"
        return any(each.startswith("ap: its new identity") for each in alarms)

    report = await drill(lab, tmp_path, [f"fault: trust, cluster: ap, anchors: {anchors}"], "12s", is_told)
    assert report.requests.lost + report.requests.failed <= 0.01 * report.requests.total


async def _is_silent(address: str) -> bool:
    """Whether the address gives no response within a second."""
    timeout = aiohttp.ClientTimeout(total=1)
    try:
        async with (
            aiohttp.ClientSession(timeout=timeout) as session,
            session.get(f"http://{address}/healthz") as response,
        ):
            return not response.status
    except aiohttp.ClientError, TimeoutError:
        return True
