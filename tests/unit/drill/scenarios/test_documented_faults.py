# SPDX-License-Identifier: Apache-2.0
"""The drill reference has a valid example of each fault."""

import re
from typing import get_args

from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.model.document.drill_plan import DrillFault
from tests.architecture.tree import ROOT


def test_each_fault_has_one_example_that_parses():
    text = (ROOT / "docs/recovery/drills.md").read_text(encoding="utf-8")
    examples = re.findall(r"^\| `(\{fault: .*?\})` \|", text, re.MULTILINE)
    scenarios = [
        read_drill_scenario(f"title: t\nmethod: [{{name: f, provider: {each}}}]") for each in examples
    ]
    faults = [
        name for model in get_args(DrillFault) for name in get_args(model.model_fields["fault"].annotation)
    ]
    assert sorted(scenario.spec.method[0].provider.fault for scenario in scenarios) == sorted(faults)
    assert not any(scenario.ignored_parts for scenario in scenarios)
