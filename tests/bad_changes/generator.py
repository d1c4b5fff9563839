# SPDX-License-Identifier: Apache-2.0
"""Draws the trials of a run from a seed. Each part of a run gets a lab of its own."""

from itertools import cycle, islice
from random import Random

from tests.bad_changes.families import HARMLESS, MISTAKES, disturbed
from tests.bad_changes.mutations import shuffled_mutations
from tests.bad_changes.scenario import BUSY_REQUESTS_PER_S, Disturbance, Route, Scenario, Trial

MIXED_PARTS, PARTS = 4, 6
"""The first parts have every family. The others have two services at a high rate, which take two cores."""
TRIALS_PER_PART = 80
HIGH_REQUESTS_PER_S = 1000
_HIGH_RATE_MISTAKES = ("policy-omits-rare-path", "missing-destination", "failing-canary", "routes-omit-path")
_HIGH_RATE_HARMLESS = ("route-added", "healthy-canary", "generous-quota", "policy-admits-all-callers")
_OWN_NOISE = (Disturbance.SCANNER, Disturbance.ERRORS)


def draw_part(seed: int, part: int) -> list[Trial]:
    """Return the trials of a part, counted from 1, in the order of their changes."""
    drawn = _draw_mixed(seed, part) if part <= MIXED_PARTS else _draw_high_rate(seed, part)
    return [
        Trial(namespace=f"m{number}", scenario=scenario, route=route, requests_per_s=rate)
        for number, (scenario, route, rate) in enumerate(drawn, start=(part - 1) * TRIALS_PER_PART)
    ]


def _draw_high_rate(seed: int, part: int) -> list[tuple[Scenario, Route, int]]:
    rng, turn = Random(f"{seed}/{part}"), (2 * seed + part - MIXED_PARTS - 1) % len(_HIGH_RATE_MISTAKES)
    noisy = disturbed(HARMLESS[_HIGH_RATE_HARMLESS[turn]](rng), Disturbance.ERRORS, rng)
    scenarios = MISTAKES[_HIGH_RATE_MISTAKES[turn]](rng), disturbed(noisy, Disturbance.POD_RESTART, rng)
    return [(scenario, Route.WATCHED, HIGH_REQUESTS_PER_S) for scenario in scenarios]


def _draw_mixed(seed: int, part: int) -> list[tuple[Scenario, Route, int]]:
    rng = Random(f"{seed}/{part}")
    mistakes = [draw(rng) for draw in MISTAKES.values()]
    mistakes = [
        disturbed(each, rng.choice(_OWN_NOISE), rng) if rng.random() < 0.3 else each for each in mistakes
    ]
    disturbances = cycle(Disturbance)
    harmless = [
        disturbed(disturbed(draw(rng), next(disturbances), rng), rng.choice(list(Disturbance)), rng)
        for draw in rng.sample(2 * list(HARMLESS.values()), 2 * len(HARMLESS))
    ]
    drawn = [(each, _route(each, rng, watched=6), BUSY_REQUESTS_PER_S) for each in mistakes + harmless]

    count = TRIALS_PER_PART - len(drawn)
    for mutation in islice(shuffled_mutations(Random(seed)), (part - 1) * count, part * count):
        scenario = mutation.scenario()
        drawn.append((scenario, _route(scenario, rng, watched=3), rng.choice([1, 4, BUSY_REQUESTS_PER_S])))

    rng.shuffle(drawn)
    drawn.sort(key=lambda each: each[0].earlier is None, reverse=True)  # Far from their earlier changes.
    return drawn


def _route(scenario: Scenario, rng: Random, watched: int) -> Route:
    if scenario.subject["kind"] == "Ingress":
        return Route.INGRESS
    return rng.choices([Route.WATCHED, Route.PLAIN, Route.SYNC], [watched, 1, scenario.can_be_synced])[0]
