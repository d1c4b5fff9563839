# SPDX-License-Identifier: Apache-2.0
"""Which deleted objects wait for the rest of their prune."""

from gtm.model.ids import DocumentKey
from gtm.sync.prunes import Deletion, unfinished_prunes


def deletion(name, appeared_at, deleted_at):
    return Deletion(deleted_at, appeared_at, DocumentKey("HTTPRoute", "shop", name))


def waiting(deletions, now):
    return [[key.name for key in prune.keys] for prune in unfinished_prunes(deletions, now)]


def test_a_short_lived_object_neither_splits_a_prune_nor_joins_it():
    deletions = [deletion("a", 0, 10), deletion("hook", 11, 12), deletion("b", 0, 14)]
    assert waiting(deletions, 16) == [["a", "b"], ["hook"]]
    assert waiting(deletions, 18) == [["a", "b"]]
    assert waiting(deletions, 19) == []


def test_objects_that_appear_during_a_prune_and_are_deleted_together_form_one_prune():
    deletions = [deletion("old", 0, 10), *(deletion(name, 11, 12 + at) for at, name in enumerate("abcde"))]
    assert waiting(deletions, 20) == [list("abcde")]


def test_a_prune_ends_after_two_minutes_without_a_pause():
    deletions = [deletion(str(at), 0, at) for at in range(10, 134, 2)]
    assert waiting(deletions, 133) == [["130", "132"]]
