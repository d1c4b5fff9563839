# SPDX-License-Identifier: Apache-2.0
"""A seeded sample of `make access`, through real gateways."""

from dataclasses import replace

import pytest

from tests.access.generate.configurations import generate
from tests.access.judge import violations
from tests.access.report import render_report, summary
from tests.access.runner import callers_network, run
from tests.support.network import SKIP_REASON

pytestmark = [pytest.mark.integration, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]


@pytest.mark.parametrize("configuration", generate(seed=1, count=600), ids=lambda each: each.identity)
async def test_the_gateways_agree_with_the_oracle(configuration, tmp_path):
    with callers_network():
        trials = await run(configuration, tmp_path)

    assert not any(map(violations, trials)), render_report(trials)
    counts = summary(trials)
    features = ("with a split", "with unequal pods", "with an odd host", "with odd headers", "with forgeries")
    for kind in ("HTTP external", "HTTP plaintext", "TCP plaintext", *features):
        assert counts[kind, "admit"] > 0
        assert counts[kind, "deny"] > 0
    # The same results must fail against an oracle that does not know the policies.
    unaware = [replace(trial, application=replace(trial.application, policies={})) for trial in trials]
    assert any(each.startswith("wrongly denied") for trial in unaware for each in violations(trial))
