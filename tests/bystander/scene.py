# SPDX-License-Identifier: Apache-2.0
"""What a disturbance works with."""

import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from tests.bystander.fleet import Fleet
from tests.bystander.traffic import Traffic
from tests.bystander.verdict import Observations


@dataclass(frozen=True)
class Scene:
    fleet: Fleet
    traffic: Traffic
    run: Observations
    rng: random.Random
    cases: Mapping[str, list[dict]]
    """The manifests of this step's golden cases."""
    announce: Callable[[str], None]
    """Records the action that comes next. Later failures are attributed to it."""
    has_injected_caller: bool
