# SPDX-License-Identifier: Apache-2.0
"""The support table claims only what a conformance report shows."""

from pathlib import Path

import pytest
import yaml

from tests.kind.conformance.report import has_passed, support_table

ROOT = Path(__file__).parents[2]


def mesh_report(**extended):
    features = {"supportedFeatures": ["Rewrite"], "unsupportedFeatures": ["Consumer"]}
    profile = {
        "name": "MESH-HTTP",
        "core": {"statistics": {"Passed": 7}},
        "extended": {"statistics": {"Passed": 2}} | features | extended,
    }
    return {"gatewayAPIVersion": "v1", "profiles": [profile]}


def multicluster_report(*passed):
    return {"groups": [{"name": "Required", "tests": [{"desc": "a", "passed": value} for value in passed]}]}


def test_the_table_lists_counts_and_features():
    reports = [mesh_report(), multicluster_report(True)]
    assert all(map(has_passed, reports))
    assert set(support_table(reports).splitlines()) >= {
        "| Gateway API v1 | MESH-HTTP, core | 7 of 7 |",
        "| Multi-Cluster Services | required | 1 of 1 |",
        "| `Rewrite` | Yes |",
        "| `Consumer` | No |",
    }


@pytest.mark.parametrize(
    "report",
    [
        mesh_report(failedTests=["a"]),
        mesh_report(skippedTests=["a"]),
        {"profiles": []},
        multicluster_report(True, False),
        multicluster_report(),
    ],
)
def test_a_failed_skipped_or_empty_run_claims_no_support(report):
    assert not has_passed(report)
    assert "Yes" not in support_table([report])


def test_the_manual_shows_the_recorded_report():
    report = yaml.safe_load((ROOT / "tests/kind/conformance/mesh-report.yaml").read_text())
    assert support_table([report]) in (ROOT / "docs/gateways/routes.md").read_text()
