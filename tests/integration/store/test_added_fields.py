# SPDX-License-Identifier: Apache-2.0
"""`ADDED_IN` lists everything that this release can store in a resource and the minimum version rejects."""

import json
import re
from typing import Literal

import pytest

from gtm import __version__
from gtm.model.document import KINDS, Witness, WitnessSpec
from gtm.model.document.added_fields import ADDED_IN
from gtm.model.release import MINIMUM_VERSION, release_of
from tests.upgrade.release import PREVIOUS, SCRIPTS, old_release
from tests.upgrade.scripts.resource_vocabulary import vocabulary

pytestmark = pytest.mark.integration


def additions(kinds, known):
    """Return the new terms, without those that belong to another new term."""
    added = vocabulary(kinds, "serialization") - known
    return {term for term in added if added.isdisjoint(term[: m.start()] for m in re.finditer("[.=]", term))}


async def test_every_addition_since_the_minimum_version_is_listed():
    assert PREVIOUS == MINIMUM_VERSION
    known = set(json.loads((await old_release(PREVIOUS).python(SCRIPTS / "resource_vocabulary.py")).out))
    assert additions(KINDS, known) == set(ADDED_IN), "list these in gtm/model/document/added_fields.py"
    assert all(
        release_of(PREVIOUS) < release_of(each) <= release_of(__version__) for each in ADDED_IN.values()
    )

    class LaterSpec(WitnessSpec):
        site: str | None = None
        weight: int | None = None

    class LaterWitness(Witness):
        api_version: Literal["gtm.internal/v1"] = "gtm.internal/v1"
        spec: LaterSpec

    assert additions({"Witness": LaterWitness, "Observer": Witness}, known) == {
        "Observer",
        "Witness.apiVersion=gtm.internal/v1",
        "Witness.spec.site=null",
        "Witness.spec.weight",
    }
