# SPDX-License-Identifier: Apache-2.0
"""The table of incident kinds agrees with the manual."""

import re
from pathlib import Path

from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.incident_kinds import TRAITS_BY_KIND, Trait, has_trait

MANUAL = Path(__file__).parents[3] / "docs/operations/incidents.md"


def section(title):
    return MANUAL.read_text().partition(f"\n## {title}\n")[2].partition("\n## ")[0]


def quoted_names(text):
    return set(re.findall(r"`([a-z-]+)`", text))


def test_the_table_has_exactly_the_documented_kinds():
    first_column = " ".join(re.findall(r"(?m)^\|([^|]+)", section("Incident kinds")))
    assert quoted_names(first_column) == TRAITS_BY_KIND.keys()


def test_the_manual_names_each_kind_that_stops_no_upgrade():
    allowing = {kind for kind, traits in TRAITS_BY_KIND.items() if Trait.ALLOWS_UPGRADE in traits}
    assert allowing <= quoted_names(section("Incidents that stop an upgrade"))


def test_a_kind_of_a_newer_release_stops_drills_and_upgrades():
    incident = Incident(id="new/eu", kind="new", severity=IncidentSeverity.WARNING, summary="new")
    assert not any(has_trait(incident, trait) for trait in Trait)
