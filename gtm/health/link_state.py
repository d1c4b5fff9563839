# SPDX-License-Identifier: Apache-2.0
"""Decides from rounds of link probes whether gateways should avoid a peer cluster (ADR 0044). Pure.

The state counts rounds instead of seconds, so an agent that stalls does not blame the link.
"""

from typing import NamedTuple

ROUND_S = 0.2
SILENT_ROUNDS = 4
"""A link is down after this many consecutive rounds without a response."""
STABLE_ROUNDS = 10
"""A link is up after this many rounds with a response. A link that was never up is never avoided, because the
agent may lack a route that the gateways have."""
MAX_AVOIDED_ROUNDS = 100
"""By then the witnesses have voted, and the plan decides alone."""


class LinkState(NamedTuple):
    silent_rounds: int = 0
    responses_since_outage: int = 0
    avoided_rounds_left: int = 0

    @property
    def is_avoided(self) -> bool:
        return self.avoided_rounds_left > 0


def next_link_state(state: LinkState, *, has_response: bool) -> LinkState:
    """Return the state after a round. A response counts in the round in which it arrives."""
    silent_rounds = 0 if has_response else min(state.silent_rounds + 1, SILENT_ROUNDS)
    responses = min(state.responses_since_outage + has_response, STABLE_ROUNDS)
    is_stable = responses == STABLE_ROUNDS
    rounds_left = max(state.avoided_rounds_left - 1, 0)
    if silent_rounds == SILENT_ROUNDS:
        return LinkState(silent_rounds, 0, MAX_AVOIDED_ROUNDS if is_stable else rounds_left)
    return LinkState(silent_rounds, responses, 0 if is_stable else rounds_left)
