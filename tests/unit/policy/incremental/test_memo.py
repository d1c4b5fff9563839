# SPDX-License-Identifier: Apache-2.0
"""The memo reuses unchanged results between translations and recomputes the others."""

from collections.abc import Callable, Mapping

import pytest

from gtm.model.document_base import Metadata
from gtm.model.world import World
from gtm.policy.incremental.memo import Memo
from gtm.xds.service_policies import translate_services
from tests.support.policy_documents import sample_document, with_documents


def test_equal_resources_with_a_different_key_order_are_recomputed() -> None:
    def keys(parts: list[Metadata]) -> str:
        return "".join(parts[0].labels)

    memo = Memo()
    for order in ("ab", "ba"):
        memo = memo.next_generation()
        assert memo.call("", keys, [Metadata(name="a", labels=dict.fromkeys(order, ""))]) == order


def test_a_changed_resource_does_not_rebuild_other_services_policies() -> None:
    kinds = ("GlobalService", "DestinationRule", "VirtualService", "AuthorizationPolicy", "Telemetry")
    world, memo = (
        with_documents(World(), [sample_document(kind, name) for kind in kinds for name in "ab"]),
        Memo(),
    )
    (first, _), _ = translate_services(world, (), memo)
    for kind in kinds:
        world, memo = with_documents(world, [sample_document(kind, "b", number=2)]), memo.next_generation()
        assert translate_services(world, (), memo)[0][0] is first


@pytest.mark.parametrize(
    ("question", "again"),
    [
        (lambda table: table.get("a"), [1, 1, 0, 0, 1, 1]),
        (lambda table: "b" in table, [1, 0, 0, 1, 0, 1]),
        (bool, [1, 1, 0, 0, 0, 1]),
        (len, [1, 1, 0, 1, 1, 1]),
        (sorted, [1, 1, 0, 1, 1, 1]),
        (lambda table: sum(table.values()), [1, 1, 0, 1, 1, 1]),
        (lambda table: dict(table.items()), [1, 1, 0, 1, 1, 1]),
    ],
)
def test_an_item_is_done_again_where_its_question_is_touched(
    question: Callable[[Mapping[str, int]], object], again: list[int]
) -> None:
    memo, calls = Memo(), list[int]()

    def ask(_: str, table: Mapping[str, int]) -> object:
        calls[-1] += 1
        return question(table)

    for table in ({}, {"a": 1}, {"a": 1}, {"a": 1, "b": 1}, {"a": 2, "b": 1}, {}):
        memo = memo.next_generation()
        calls.append(0)
        assert memo.map_items(ask, {"x": "x"}, table).get("x") == question(table)
    assert calls == again


def test_groups_follow_their_items_and_leave_the_reading_before_alone() -> None:
    def letters(word: str) -> dict[str, int]:
        return {letter: word.count(letter) for letter in word}

    memo = Memo()
    first = memo.map_grouped(letters, {1: "ab", 2: "bc"})
    assert memo.next_generation().map_grouped(letters, {1: "bb", 3: "d"}) == {"b": {1: 2}, "d": {3: 1}}
    assert memo.next_generation().map_grouped(letters, {1: "ab", 2: "bc"}) is first
    assert first == {"a": {1: 1}, "b": {1: 1, 2: 1}, "c": {2: 1}}
