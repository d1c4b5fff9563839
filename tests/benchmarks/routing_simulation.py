# SPDX-License-Identifier: Apache-2.0
"""What one plan for all is worth: loads, a day with a region lost, DNS caches, and a cold cluster's return.

    python -m tests.benchmarks.routing_simulation [--instances 20] [--clusters 10 30] [--plots FOLDER]

The models are those of sim_spill, sim_dns and sim_herd, each said at its top. Prints tables and one line of
JSON; with --plots writes the charts, in 20 s. The results are deterministic, so they change only with the
product or the models.
"""

import argparse
import json
import statistics
from collections.abc import Iterable
from pathlib import Path

from tests.benchmarks import sim_dns, sim_herd, sim_spill
from tests.benchmarks.sim_spill import Outcome
from tests.benchmarks.svg import Chart, render

LOADS = (0.5, 0.6, 0.7, 0.75, 0.8, 0.9, 0.95, 0.98)
TOLD = (0.5, 0.75, 0.9, 0.98)
"""Loads that the table shows; the chart has all."""
CASES = ("alone", "together")
SCENES = [
    (resolvers, zipf, weight)
    for resolvers, zipf in ((50, 0.0), (1000, 0.8), (1000, 1.0))
    for weight in (0.5, 0.1)
]
PINNED = sim_dns.Scene(resolvers=1000, zipf=1.0, weight=0.3, pinned=0.15)
GAINS = (0.0, 0.1, 0.3, 1.0)
RAMPS = {"at once": 1.0, "25 % each 5 s": 0.25, "10 % each 5 s": 0.1}
Table = dict[str, dict[str, float]]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--instances", type=int, default=20)
    parser.add_argument("--clusters", type=int, nargs="+", default=[10, 30])
    parser.add_argument("--plots", type=Path)
    options = parser.parse_args()
    found: Table = {}
    charts = {
        "routing-overload": spill(options.clusters, options.instances, found),
        "routing-day": day(found),
        "routing-dns": dns(found),
        "routing-return": herd(found),
    }
    print(json.dumps(found))
    for name, chart in charts.items() if options.plots else ():
        options.plots.mkdir(parents=True, exist_ok=True)
        (options.plots / f"{name}.svg").write_text(render(chart))


def spill(sizes: Iterable[int], instances: int, found: Table) -> Chart:
    """Overload, round trip and requests that leave their region, by load."""
    print(
        "| clusters | load | overload alone, mean (max) | together | ms, alone and together | leave region |"
    )
    print("|---|---|---|---|---|---|")
    lines: dict[str, list[tuple[float, float]]] = {}
    for clusters in sizes:
        for load in LOADS:
            pairs = [sim_spill.compare_once(clusters, load, seed) for seed in range(instances)]
            row = _means(pairs)
            found[f"{clusters} at {load}"] = row
            for case in CASES:
                lines.setdefault(f"{clusters} clusters, {case}", []).append((load, row[f"overload {case}"]))
            if load in TOLD:
                over = [
                    f"{row[f'overload {case}']:.1%} ({row[f'overload {case}, max']:.1%})" for case in CASES
                ]
                print(
                    f"| {clusters} | {load} | {over[0]} | {over[1]} | "
                    f"{row['ms alone']:.0f}, {row['ms together']:.0f} | "
                    f"{row['egress alone']:.0%}, {row['egress together']:.0%} |"
                )
    title = "Demand beyond limits: each source alone against one plan"
    return Chart(title=title, x="demand by capacity", y="of all demand", lines=lines, percent=True)


def _means(pairs: list[tuple[Outcome, Outcome]]) -> dict[str, float]:
    row = {}
    for case, outcomes in zip(CASES, zip(*pairs, strict=True), strict=True):
        for part in ("overload", "ms", "egress"):
            values = [getattr(outcome, part) for outcome in outcomes]
            row[f"{part} {case}"] = statistics.mean(values)
            row[f"{part} {case}, max"] = max(values)
    return row


def day(found: Table, fleets: int = 5) -> Chart:
    """Demand follows the sun over thirty clusters; from 8 to 16 o'clock one of ten regions is gone."""
    days = [sim_spill.day(30, seed) for seed in range(fleets)]
    hours = [hour for hour, *_ in days[0]]
    lines: dict[str, list[tuple[float, float]]] = {}
    print("\n| a day with a region lost | overload, mean (worst half hour) | ms | leave region |")
    print("|---|---|---|---|")
    for index, case in enumerate(CASES, start=1):
        outcomes = [[each[step][index] for each in days] for step in range(len(hours))]
        by_hour = [statistics.mean(outcome.overload for outcome in part) for part in outcomes]
        lines[case] = list(zip(hours, by_hour, strict=True))
        flat = [outcome for part in outcomes for outcome in part]
        row = {
            "overload": statistics.mean(by_hour),
            "worst": max(by_hour),
            "ms": statistics.mean(outcome.ms for outcome in flat),
            "egress": statistics.mean(outcome.egress for outcome in flat),
        }
        found[f"day, {case}"] = row
        print(
            f"| {case} | {row['overload']:.1%} ({row['worst']:.1%}) | {row['ms']:.0f} | {row['egress']:.0%} |"
        )
    title = "A day: demand follows the sun, a region is lost from 8 to 16 o'clock"
    return Chart(title=title, x="hour", y="demand beyond limits, of all", lines=lines, percent=True)


def dns(found: Table) -> Chart:
    """How far a target's share is off its weight, TTL by TTL."""
    print("\n| resolvers, Zipf | weight | formula | drawn at random | by counter |")
    print("|---|---|---|---|---|")
    for resolvers, zipf, weight in SCENES:
        scene = sim_dns.Scene(resolvers=resolvers, zipf=zipf, weight=weight)
        counted = sim_dns.Scene(resolvers=resolvers, zipf=zipf, weight=weight, counter=True)
        row = {
            "formula": sim_dns.formula(scene),
            "random": sim_dns.simulate(scene).cv,
            "counter": sim_dns.simulate(counted).cv,
        }
        found[f"dns {resolvers}, {zipf}, {weight}"] = row
        cells = " | ".join(f"{value:.2f}" for value in row.values())
        print(f"| {resolvers}, {zipf} | {weight} | {cells} |")
    print("\n| 15 % of clients pinned to a target of weight 30 %; gain | share is off by | mean share |")
    print("|---|---|---|")
    lines: dict[str, list[tuple[float, float]]] = {}
    for gain in GAINS:
        result = sim_dns.simulate(PINNED, gain=gain)
        found[f"dns gain {gain}"] = {"cv": result.cv, "mean": result.mean}
        print(f"| {gain} | {result.cv:.0%} | {result.mean:.1%} |")
        window = 10
        shares = [(float(at), float(result.shares[at : at + window].mean())) for at in range(0, 400, window)]
        lines[f"gain {gain:g}"] = shares
    title = "Share of a target of weight 30 % through caching resolvers, fed back"
    return Chart(title=title, x="TTLs", y="share, mean of ten TTLs", lines=lines, percent=True)


def herd(found: Table) -> Chart:
    """A cold cluster takes its 80 % back."""
    print("\n| a cold cluster returns to 80 % load | worst load by ability | requests beyond it |")
    print("|---|---|---|")
    lines = {}
    for name, step in RAMPS.items():
        result = sim_herd.come_back(step)
        found[f"return {name}"] = {"worst": result.worst, "lost": result.lost}
        print(f"| {name} | {result.worst:.0%} | {result.lost:.1%} |")
        lines[name] = [(float(second), used) for second, used in enumerate(result.used)]
    title = "A cold cluster returns: load by what it can do"
    return Chart(title=title, x="seconds", y="load by ability", lines=lines, percent=True)


if __name__ == "__main__":
    main()
