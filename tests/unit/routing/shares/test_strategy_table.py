# SPDX-License-Identifier: Apache-2.0
"""The strategy enum looks like a plain string to users, and the planner has no default strategy."""

import pytest
from pydantic import ValidationError

from gtm.model.document.global_service import Routing, Strategy
from gtm.routing.shares.strategies import STRATEGIES


def test_the_schema_lists_the_values_inline_and_dumps_hold_plain_strings():
    schema = Routing.model_json_schema()["properties"]["strategy"]
    assert schema["enum"] == ["nearest", "zone", "spray", "weighted", "failover", "istioLocality"]
    routing = Routing.model_validate({"strategy": "istioLocality"})
    assert routing.strategy is Strategy.ISTIO_LOCALITY
    assert type(routing.model_dump()["strategy"]) is str


def test_an_unknown_strategy_is_rejected():
    with pytest.raises(ValidationError) as raised:
        Routing.model_validate({"strategy": "random"})
    assert [error["type"] for error in raised.value.errors()] == ["literal_error"]


def test_every_strategy_has_its_own_rules():
    assert set(STRATEGIES) == set(Strategy)
    assert len(set(STRATEGIES.values())) == len(Strategy)
