# SPDX-License-Identifier: Apache-2.0
"""The memory that managers, agents and gateways need, in MiB. docs/operations/sizing.md shows the same. Pure.

The formulas are fitted to the resident memory of real processes, with few endpoints and little traffic.
"""

from math import ceil

MAX_PROCESS_SHARE = 0.75
"""The share of its limit that a manager or agent may need. A large change takes the rest."""
MAX_GATEWAY_SHARE = 0.5
"""The share of its limit that an idle gateway may need. Envoy sheds load from 60 %."""
_LIMIT_STEP_MIB = 256


def manager_mib(services: int, clusters: int, assignment_sizes: list[int]) -> float:
    """`assignment_sizes` has the number of services in each assignment that the manager builds."""
    return 150 + services * (0.1 + 0.00015 * clusters) + sum(0.6 + size / 1000 for size in assignment_sizes)


def agent_mib(services: int) -> float:
    """`services` are those that the agent's cluster receives."""
    return 120 + 0.1 * services


def gateway_mib(services: int, destinations: int) -> float:
    """`destinations` are the clusters to which the gateway can send requests, summed over its services."""
    return 72 + 0.14 * services + 0.021 * destinations


def recommended_limit_mib(needed_mib: float) -> int:
    return ceil(2 * needed_mib / _LIMIT_STEP_MIB) * _LIMIT_STEP_MIB
