# SPDX-License-Identifier: Apache-2.0
"""Rounds exact proportions to integer weights that sum to 100, using only integer arithmetic."""

from collections.abc import Mapping

TOTAL = 100
MIN_SHARE_DIVISOR = 200
"""A share below 1/200 of the total is dropped."""


def shares_of(proportions: Mapping[str, int]) -> dict[str, int]:
    """Return integer weights, dropping shares under half a percent, which are not worth a connection."""
    if len(proportions) == 1:
        return dict.fromkeys(proportions, TOTAL)
    total = sum(proportions.values())
    return apportion(
        {name: amount for name, amount in proportions.items() if amount * MIN_SHARE_DIVISOR >= total}
    )


def apportion(proportions: Mapping[str, int]) -> dict[str, int]:
    """Return integer weights in proportion to the positive amounts, by the largest remainder method.

    Every positive amount gets at least 1, or only the 100 largest if there are more. Ties are broken by name,
    so input order does not matter. Raising an amount never lowers its weight.
    """
    ranked = sorted(
        (name for name, amount in proportions.items() if amount > 0),
        key=lambda name: (-proportions[name], name),
    )
    rest = ranked[:TOTAL]
    rounded_up: list[str] = []
    while rest and proportions[rest[-1]] * (TOTAL - len(rounded_up)) < sum(
        proportions[name] for name in rest
    ):
        rounded_up.append(rest.pop())
    weights = dict.fromkeys(rounded_up, 1)
    weights.update(largest_remainder({name: proportions[name] for name in rest}, TOTAL - len(rounded_up)))
    return dict(sorted(weights.items()))


def largest_remainder(proportions: Mapping[str, int], total_weight: int) -> dict[str, int]:
    """Divide `total_weight` in proportion to `proportions`, breaking ties by name."""
    total = sum(proportions.values())
    if total <= 0:
        return {}
    weights = {name: amount * total_weight // total for name, amount in proportions.items()}
    by_remainder = sorted(proportions, key=lambda name: (-(proportions[name] * total_weight % total), name))
    for name in by_remainder[: total_weight - sum(weights.values())]:
        weights[name] += 1
    return weights
