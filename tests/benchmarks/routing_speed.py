# SPDX-License-Identifier: Apache-2.0
"""How long planning takes: everything, the services that changed, a removed cluster; and what it holds.

    python -m tests.benchmarks.routing_speed [--services 1000] [--clusters 100] [--load 0.7]

One core, CPU time of this process, which collects garbage as managers do. With `--load` every service
has a capacity and known demand at that part of it, so the solver runs; without, the availability waterfall.
Prints a table and one line of JSON.
"""

import argparse
import json
import resource
import time
from collections.abc import Callable
from functools import partial
from statistics import mean

from gtm.model.document import ClusterLimitsPart
from gtm.model.ids import ServiceKey
from gtm.model.ledger import ClusterLedger, Withdrawal
from gtm.model.outlook import Outlook
from gtm.model.world import World
from gtm.routing.compute import PlanCache, ReplanResult, replan
from gtm.routing.simulation.cluster_load import plan_loads
from gtm.routing.simulation.impact import forecast_baseline, forecast_from_baseline
from gtm.routing.simulation.scenarios import without_clusters
from gtm.runtime.telemetry.responsive import tune_interpreter_for_latency
from gtm.store import keys
from tests.benchmarks.routing_worlds import Size, large_world
from tests.support.fleet_records import report

BUDGETS = {"full plan": 5000.0, "one service": 20.0, "removal, a service": 3.0, "memory, MiB": 1024.0}
REPEATS = 5


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--clusters", type=int, default=100)
    parser.add_argument("--presence", type=float, default=0.3)
    parser.add_argument("--load", type=float, default=None)
    parser.add_argument("--ceilings", type=int, default=0, help="so many clusters have limits that bind")
    options = parser.parse_args()
    size = Size(
        services=options.services, clusters=options.clusters, presence=options.presence, load=options.load
    )
    tune_interpreter_for_latency()
    print(json.dumps(measure(size, options.ceilings)))


def measure(size: Size, ceilings: int = 0) -> dict[str, float]:
    """All figures, in milliseconds and MiB."""
    world = _limited(large_world(size), ceilings)
    before_mib = _peak_mib()
    found: dict[str, float] = {}
    full, found["full plan"] = _timed(lambda: replan(None, world))
    memory = full.plan_cache
    found["digest of it"] = _timed(memory.digest)[1]
    found["time passes, nothing else"] = _best(lambda n: replan(memory, world.evolve(clock=world.clock + n)))
    for count in (1, 3, 10, 30, 100, 300, 1000):
        if count <= size.services:
            name = "one service" if count == 1 else f"{count} services"
            found[name] = _best(partial(_some, memory, world, count), REPEATS if count < 100 else 2)
    found["one service, with the digest"] = _best(
        lambda n: replan(memory, _sicken(world, 1, n)).plan_cache.digest()
    )
    found["removal of a cluster"], moved = _removal(memory, world, at_once=True)
    found["removal, services"] = moved
    found["removal, a service"] = found["removal of a cluster"] / max(1, moved)
    found["the full plan behind it, a service"] = _removal(memory, world, at_once=False)[0] / max(1, moved)
    found["forecast of one loss"] = _forecast(full, world)
    found["memory, MiB"] = _peak_mib()
    found["of it the world, MiB"] = before_mib
    _print(size, found)
    return {name: round(value, 3) for name, value in found.items()}


def _limited(world: World, count: int) -> World:
    """The first clusters with a limit at four fifths of what all services put on them."""
    if not count:
        return world
    loads = dict.fromkeys(world.clusters(), 0.0)
    for service in plan_loads(world, replan(None, world).plan).values():
        for part in service.clusters:
            loads[part.cluster] += part.load
    documents = world.documents
    for cluster in list(world.clusters().values())[:count]:
        limits = ClusterLimitsPart(requests_per_second=max(1.0, 0.8 * loads[cluster.metadata.name]))
        spec = cluster.spec.model_copy(update={"limits": limits})
        documents = documents.set(cluster.key, cluster.model_copy(update={"spec": spec}))
    return world.evolve(documents=documents)


def _removal(memory: PlanCache, world: World, *, at_once: bool) -> tuple[float, int]:
    """A cluster is recorded as LOST: every service it carries is planned without it.

    `at_once`: taken out of the routes there are; else planned in full.
    """
    dead = Withdrawal(at=world.clock)
    lost = ClusterLedger(lost=dead, sides={"ingress": dead, "public": dead})
    gone = world.evolve(cluster_ledgers=world.cluster_ledgers.set("c000", lost))
    results = [_timed(lambda: replan(memory, gone, removals_only=at_once)) for _ in range(2)]
    return min(took for _, took in results), len(results[0][0].replanned_or_deleted_services)


def _forecast(planned: ReplanResult, world: World) -> float:
    """What `gtm whatif --each` takes for each cluster: the mean of some."""
    now = forecast_baseline(world, planned.plan)

    def lose(name: str) -> Outlook:
        after, new = without_clusters(world, planned, [name])
        return forecast_from_baseline(now, after, new.plan)

    return mean(_timed(partial(lose, name))[1] for name in list(world.clusters())[:REPEATS])


def _sicken(world: World, count: int, turn: int) -> World:
    """`count` services lose some endpoints in one of their clusters, others each turn."""
    services, revisions = world.services, world.revisions
    for index in range(count):
        key = ServiceKey("bench", f"s{index:04}")
        reports = services[key]
        name = sorted(reports)[turn % len(reports)]
        services = services.set(key, reports.set(name, report(name, total=10, healthy=3 + turn % 4)))
        revisions = revisions.set(keys.service_report(name, key), 2 + turn)
    return world.evolve(services=services, revisions=revisions)


def _timed[Result](work: Callable[[], Result]) -> tuple[Result, float]:
    started = time.process_time()
    result = work()
    return result, (time.process_time() - started) * 1000


def _some(memory: PlanCache, world: World, count: int, turn: int) -> ReplanResult:
    return replan(memory, _sicken(world, count, turn))


def _best(work: Callable[[int], object], repeats: int = REPEATS) -> float:
    """The least of a few runs: what the work takes, without what else the machine does."""
    times = []
    for turn in range(1, repeats + 1):
        started = time.process_time()
        work(turn)
        times.append((time.process_time() - started) * 1000)
    return min(times)


def _peak_mib() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def _print(size: Size, found: dict[str, float]) -> None:
    loaded = "waterfall" if size.load is None else f"solver, load {size.load}"
    print(f"{size.services} services x {size.clusters} clusters, presence {size.presence}, {loaded}")
    for name, value in found.items():
        budget = f"   (budget {BUDGETS[name]:.0f})" if name in BUDGETS else ""
        first = name.partition(" ")[0]
        count = int(first) if first.isdigit() else 0
        each = f"   = {value / count:.2f} a service" if count else ""
        print(f"  {name:36} {value:10.2f}{budget}{each}")


if __name__ == "__main__":
    main()
