# SPDX-License-Identifier: Apache-2.0
"""A seeded sample of `make access`, through real gateways."""

from dataclasses import replace

import pytest

from tests.access.generate.configurations import generate
from tests.access.judge import Trial, violations
from tests.access.model import Result
from tests.access.report import render_report, summary
from tests.access.runner import callers_network, run
from tests.support.network import SKIP_REASON

pytestmark = [pytest.mark.integration, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]

SAMPLE = generate(seed=1, count=600)


def test_the_sample_has_a_permitted_and_a_forbidden_call_with_each_feature():
    counts = summary(
        [
            Trial(configuration, application, call, Result(0), Result(0))
            for configuration in SAMPLE
            for application in configuration.applications
            for call in application.calls
        ]
    )
    for feature in ("a split", "unequal pods", "an odd host", "odd headers", "forgeries"):
        assert counts[f"with {feature}", "admit"] > 0, feature
        assert counts[f"with {feature}", "deny"] > 0, feature


@pytest.mark.parametrize("configuration", SAMPLE, ids=lambda each: each.identity)
async def test_the_gateways_agree_with_the_oracle(configuration, tmp_path):
    with callers_network():
        trials = await run(configuration, tmp_path)

    assert not any(map(violations, trials)), render_report(trials)
    counts = summary(trials)
    for kind in ("HTTP external", "HTTP plaintext", "TCP plaintext"):
        assert counts[kind, "admit"] > 0
        assert counts[kind, "deny"] > 0
    # The same results must fail against an oracle that does not know the policies.
    unaware = [replace(trial, application=replace(trial.application, policies={})) for trial in trials]
    assert any(each.startswith("wrongly denied") for trial in unaware for each in violations(trial))
