# SPDX-License-Identifier: Apache-2.0
"""A persistent map holds the same entries as a dict, and the order of its entries never changes a plan."""

import copy
import os
import pickle
import random
import subprocess
import sys
import typing
import weakref
from collections.abc import Mapping

import pytest

from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map, MapMutation
from tests.architecture.tree import ROOT

VALUES = [None, 0, (1,), float("nan"), "text"]
KEYS = [*(ServiceKey("shop", f"s{index}") for index in range(40)), "eu", "us", -1, -2]  # hash(-1) == hash(-2)

READS = [
    lambda target, key, value: target[key],
    lambda target, key, value: target.get(key),
    lambda target, key, value: target.get(key, value),
    lambda target, key, value: key in target,
    lambda target, key, value: (len(target), bool(target)),
]
CHANGES = [
    (lambda target, key, value: target.set(key, value), lambda plain, key, value: plain | {key: value}),
    (lambda target, key, value: target.delete(key), lambda plain, key, value: without(plain, key)),
    (
        lambda target, key, value: target.update(iter([[key, value]])),
        lambda plain, key, value: plain | {key: value},
    ),
    (
        lambda target, key, value: target.update(Map({key: value})),
        lambda plain, key, value: plain | {key: value},
    ),
    (lambda target, key, value: Map(target, us=value), lambda plain, key, value: plain | {"us": value}),
]
MUTATIONS = [
    lambda target, key, value: target.__setitem__(key, value),
    lambda target, key, value: target.__delitem__(key),
    lambda target, key, value: target.pop(key),
    lambda target, key, value: target.pop(key, value),
    lambda target, key, value: target.update([(key, value)]),
]

PRINT_DIGESTS = """
from gtm.routing.compute import replan
from tests.benchmarks.routing_worlds import Size, large_world
for load in (None, 0.9):
    world = large_world(Size(services=70, clusters=6, presence=0.5, load=load))
    full = replan(None, world).plan_cache
    key, reports = min(world.services.items())
    changed = world.evolve(services=world.services.set(key, reports.delete(min(reports))))
    print(full.digest(), replan(full, changed).plan_cache.digest())
"""


def without(plain, key):
    remaining = dict(plain)
    del remaining[key]
    return remaining


def outcome(operation, target, key, value):
    try:
        return operation(target, key, value)
    except KeyError:
        return KeyError


def assert_same_entries(persistent, original):
    assert dict(persistent) == dict(original)
    assert list(persistent.items()) == list(zip(persistent.keys(), persistent.values(), strict=True))
    assert all(value is original[key] for key, value in persistent.items())


def test_random_changes_give_the_same_maps_as_a_dict():
    rng, versions = random.Random(1), [(Map(), {})]
    for _ in range(2000):
        persistent, original = rng.choice(versions[-3:])
        entry, (change, change_dict) = (rng.choice(KEYS), rng.choice(VALUES)), rng.choice(CHANGES)
        for read in READS:
            assert [outcome(read, persistent, *entry)] == [outcome(read, original, *entry)]
        changed, expected = outcome(change, persistent, *entry), outcome(change_dict, original, *entry)
        assert (changed is KeyError) == (expected is KeyError)
        if expected is not KeyError:
            assert (changed == persistent, changed != persistent) == (
                expected == original,
                expected != original,
            )
            versions.append((changed, expected))
    for persistent, original in versions:
        assert_same_entries(persistent, original)


def test_random_mutations_give_the_same_results_as_a_dict():
    rng, persistent, original = random.Random(1), Map(), {}
    for _ in range(100):
        mutation, expected = persistent.mutate(), dict(original)
        for _ in range(20):
            entry, operation = (rng.choice(KEYS), rng.choice(VALUES)), rng.choice(MUTATIONS + READS)
            assert [outcome(operation, mutation, *entry)] == [outcome(operation, expected, *entry)]
        assert_same_entries(persistent, original)
        persistent, original = mutation.finish(), expected
        assert_same_entries(persistent, original)


def test_setting_a_key_to_its_own_value_returns_the_same_map():
    original = Map(eu=[])
    assert original.set("eu", original["eu"]) is original
    assert original.set("eu", []) is not original


def test_a_mutation_rejects_changes_after_its_with_block():
    with Map(eu=1).mutate() as mutation:
        mutation["us"] = 2
    with pytest.raises(ValueError, match="finished"):
        mutation["ap"] = 3
    assert mutation.finish() == Map(eu=1, us=2)


def test_equal_maps_hash_and_iterate_alike_however_they_were_built():
    entries = [(f"c{index}", index) for index in range(100)]
    first, second = Map(entries), Map(other=0).update(reversed(entries)).delete("other")
    assert (first, hash(first), list(first)) == (second, hash(second), list(second))
    assert first != dict(entries)
    with pytest.raises(TypeError):
        hash(Map(eu=[]))


@pytest.mark.parametrize("clone", [copy.copy, copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))])
def test_a_copied_or_pickled_map_equals_the_original(clone):
    original = Map({KEYS[0]: Map(eu=1)})
    assert clone(original) == original


def test_a_map_is_a_generic_mapping_that_allows_weak_references():
    value = Map[str, int](eu=1)
    assert isinstance(value, Mapping)
    assert weakref.ref(value)() is value
    assert typing.get_origin(Map[str, int]) is Map
    assert typing.get_args(MapMutation[str, int] | None)[0] == MapMutation[str, int]


def test_processes_that_order_maps_differently_compute_the_same_plan_digests():
    def run(hash_seed):
        environment = os.environ | {"PYTHONHASHSEED": hash_seed}
        command = [sys.executable, "-c", PRINT_DIGESTS]
        return subprocess.check_output(command, cwd=ROOT, env=environment, text=True).split()

    digests = run("1")
    assert run("2") == digests
    assert len(set(digests)) == 4
