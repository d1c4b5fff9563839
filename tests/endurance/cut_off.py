# SPDX-License-Identifier: Apache-2.0
"""A cluster cut off from etcd and managers: `python -m tests.endurance.cut_off --minutes 60`.

While cut off it replaces every backend twice at new addresses, restarts its gateways one after the other,
twice, and its agent once. Demands under steady load that no request fails, neither of its own callers nor of
the other cluster's, and that nothing is lost once it is back. Exit 0 if so, 1 if not; prints its figures.
"""

import argparse
import asyncio
import json
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

import aiohttp
import msgspec

from gtm.lab.load import EgressCaller, LoadConfig, LoadGenerator, LoggedRequest
from tests.endurance.world import AWAY, GATEWAYS, HOME, World, is_whole, running_world
from tests.support.gateway_world import service_document
from tests.support.waiting import until_answered

NEW_HOST = "late.example.com"
"""A host that operators add while eu is cut off."""
SILENT_SHARE = 0.1
"""Part of the time in which packets vanish; after that connections are refused."""

Say = Callable[[str], None]


@dataclass
class Outcome:
    """Figures of one run; `faults` are complete sentences, and there should be none."""

    cut_off_s: float = 0.0
    steps: list[str] = field(default_factory=list)
    requests: dict[str, int] = field(default_factory=dict)
    failed: dict[str, int] = field(default_factory=dict)
    retried_at_another_gateway: int = 0
    slowest_ms: float = 0.0
    back_after_s: float = 0.0
    faults: list[str] = field(default_factory=list)


async def run(cut_off_s: float, per_second: float, say: Say) -> Outcome:
    """Play it once; whatever it started has ended when this returns."""
    async with running_world() as world:
        say("both clusters serve; the load begins")
        records = world.root / "requests.jsonl"
        loading = asyncio.create_task(send_load(world, records, per_second))
        outcome, began = Outcome(), time.monotonic()
        try:
            await _play(world, began, cut_off_s, outcome, say)
        except TimeoutError:
            outcome.faults.append("what should have come next didn't happen in time")
        finally:
            loading.cancel()
            await asyncio.gather(loading, return_exceptions=True)
        count_requests(records, outcome, began)
    return outcome


async def send_load(world: World, records: Path, per_second: float) -> None:
    """Callers inside eu, and at a quarter of their rate callers in us whose service only eu has."""

    def caller(source: str, service: str, rate: float) -> EgressCaller:
        gateways = tuple(f"{world.places[n].address}:{world.places[n].egress}" for n in GATEWAYS[source])
        authorities = (f"{service}.shop.global",)
        return EgressCaller(
            source=source, gateways=gateways, authorities=authorities, per_second=rate, paused="/nowhere"
        )

    config = LoadConfig(
        callers=(caller(HOME, "web", per_second), caller(AWAY, "cart", per_second / 4)),
        clients=(),
        nameservers=(),
        dns_hosts=(),
        dns_per_second=0,
        ca_file=str(world.pki.manager().directory / "bundle.pem"),
        records=str(records),
    )
    with records.open("a") as lines:
        await LoadGenerator(config, lines).run()


async def _play(world: World, began: float, cut_off_s: float, outcome: Outcome, say: Say) -> None:
    before = await world.ask("documents")

    def tell(text: str) -> None:
        line = f"{time.monotonic() - began:7.1f} s  {text}"
        outcome.steps.append(line)
        say(line)

    world.cut()
    tell("eu is cut off: packets vanish")
    for share, text, act in _steps(world, outcome):
        await asyncio.sleep(max(0.0, began + share * cut_off_s - time.monotonic()))
        await act()
        tell(text)
    returned = time.monotonic()
    outcome.cut_off_s = round(returned - began, 1)
    await until_answered(lambda: _is_back(world), 120)
    outcome.back_after_s = round(time.monotonic() - returned, 1)
    tell("manager, reports and gateways agree")
    after = await world.ask("documents")
    lost = [one["metadata"]["name"] for one in before if one not in after and not _is_web(one)]
    outcome.faults += [f"{name}: the document was lost or changed" for name in lost]


def _steps(world: World, outcome: Outcome) -> list[tuple[float, str, Callable[[], Awaitable[None]]]]:
    """What happens while eu is cut off, and after which part of the time."""

    async def refuse() -> None:
        world.refuse()

    async def replace() -> None:
        for zone in "ab":
            await world.replace_backend(HOME, zone)

    async def restart_agent() -> None:
        await world.processes.stop(f"agent-{HOME}")
        await world.start_agent(HOME)

    async def add_host() -> None:
        await world.apply(service_document("shop/web", ["web.example.com", NEW_HOST]))

    async def come_back() -> None:
        status = await world.ask("status")
        if "LOST" in {row["liveness"] for row in status["clusters"]}:
            outcome.faults.append("eu was given up, though us reached it all the time")
        world.join()

    return [
        (SILENT_SHARE, "connections are refused from now on", refuse),
        (0.15, "every backend was replaced", replace),
        (0.30, "both gateways were restarted", partial(restart_gateways, world)),
        (0.45, "an operator added a host", add_host),
        (0.50, "the agent was restarted", restart_agent),
        (0.65, "every backend was replaced again", replace),
        (0.80, "both gateways were restarted again", partial(restart_gateways, world)),
        (1.00, "eu has its lines back", come_back),
    ]


async def restart_gateways(world: World) -> None:
    """Restart eu's gateways, one at a time."""
    for name in GATEWAYS[HOME]:
        await world.restart_gateway(HOME, name)
        await until_answered(partial(_none_ejected, world), 60)


async def _none_ejected(world: World) -> bool:
    """Whether the other cluster uses all gateways again, which the manual asks for between two restarts."""
    async with aiohttp.ClientSession() as session:
        for name in GATEWAYS[AWAY]:
            place = world.places[name]
            async with session.get(f"http://{place.address}:{place.admin}/clusters") as response:
                if "failed_outlier_check" in await response.text():
                    return False
    return True


async def _is_back(world: World) -> bool:
    """Everything is reported and synced, and eu's gateways know what was changed meanwhile."""
    if not await is_whole(world):
        return False
    async with aiohttp.ClientSession() as session:
        for name in GATEWAYS[HOME]:
            place = world.places[name]
            url = f"http://{place.address}:{place.public}/"
            async with session.get(url, headers={"host": NEW_HOST}) as answer:
                if answer.status != 200:
                    return False
    return True


def _is_web(document: dict[str, dict[str, str]]) -> bool:
    return document["metadata"]["name"] == "web"


def count_requests(records: Path, outcome: Outcome, began: float) -> None:
    requests, failed = Counter[str](), Counter[str]()
    reasons: dict[str, list[float]] = {}
    with records.open("rb") as lines:
        for line in lines:
            request = msgspec.json.decode(line, type=LoggedRequest)
            kind = f"{request.source or request.kind} {request.target}".strip()
            requests[kind] += 1
            outcome.slowest_ms = max(outcome.slowest_ms, request.took_ms)
            outcome.retried_at_another_gateway += request.ok and len(request.hops) > 1
            if not request.ok:
                failed[kind] += 1
                reasons.setdefault(f"{kind}: {request.error}", []).append(request.at - began)
    outcome.requests, outcome.failed = dict(requests), dict(failed)
    outcome.faults += [
        f"{len(times)} requests failed between {times[0]:.1f} and {times[-1]:.1f} s: {reason}"
        for reason, times in reasons.items()
    ]


def main() -> int:
    """Entry point."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--minutes", type=float, default=60.0, help="how long the cluster is cut off")
    parser.add_argument(
        "--per-second", type=float, default=20.0, help="requests of the cluster's own callers"
    )
    arguments = parser.parse_args()

    def say(text: str) -> None:
        print(text, file=sys.stderr, flush=True)

    outcome = asyncio.run(run(arguments.minutes * 60, arguments.per_second, say))
    print(json.dumps(asdict(outcome), indent=2))
    return 1 if outcome.faults else 0


if __name__ == "__main__":
    sys.exit(main())
