# SPDX-License-Identifier: Apache-2.0
"""Prometheus results as signals, and the queries in files and annotations."""

import math
import re
from pathlib import Path

import pytest
import yaml

from gtm.kubernetes.objects import KubernetesObject, Meta
from gtm_agent.settings import StaticServices
from gtm_agent.signal_settings import SignalQueries
from gtm_agent.signals.query_result import signal_from_results
from gtm_agent.sources.kubernetes.annotations import SIGNALS, read_signals
from gtm_agent.sources.static_document import desired_services

QUERIES = SignalQueries(requests="rate(all[30s])", errors="rate(failed[30s])")
ZERO = [(0.0, {})]


@pytest.mark.parametrize(
    ("query", "window_s"),
    [("rate(a[1m30s])", 90), ("rate(a[5m]) + rate(b[2m:10s])", 120), ('job:rate{code=~"[45].."}', 60)],
)
def test_the_window_is_the_range_of_the_query(query, window_s):
    assert SignalQueries(requests=query, errors="0").window_s == window_s


@pytest.mark.parametrize(
    "bad", [[], [(math.nan, {})], [(math.inf, {})], [(-1.0, {})], [*ZERO, (math.nan, {})]]
)
def test_an_unusable_result_is_no_data(bad):
    assert signal_from_results(QUERIES, bad, ZERO, []) is None
    assert signal_from_results(QUERIES, [(10.0, {})], bad, []) is None


def test_subsets_need_their_own_errors():
    requests = [(9.0, {"subset": "v1"}), (1.0, {"subset": "v2"})]
    split = signal_from_results(QUERIES, requests, [(0.5, {"subset": "v2"}), *ZERO], [])
    assert (split.attempts, split.errors) == (300, 15)
    assert {name: each.error_ratio for name, each in split.subsets.items()} == {"v1": 0, "v2": 0.5}
    assert signal_from_results(QUERIES, requests, [(0.5, {})], []).subsets == {}


@pytest.mark.parametrize(("unit", "scale"), [("s", 1), ("ms", 1000)])
def test_buckets_are_converted(unit, scale):
    buckets = [
        (rate, {"le": str(le * scale)}) for le, rate in ((0.025, 0), (0.05, 9), (1, 9), (math.inf, 10))
    ]
    queries = QUERIES.model_copy(update={"latency_unit": unit})
    signal = signal_from_results(queries, [(10.0, {})], ZERO, buckets)
    assert sum(signal.latency) == 300
    assert 25 < signal.latency_ms(0.5) < 50
    assert signal.latency_ms(0.95) > 1000
    for broken in (
        buckets[:-1],
        [(0.2, {})],
        [(1.0, {"le": "slow"})],
        [(math.nan, {"le": "1"}), buckets[-1]],
    ):
        assert signal_from_results(queries, [(10.0, {})], ZERO, broken).latency == ()


def test_an_invalid_annotation_keeps_the_last_queries():
    def read(text, before):
        return read_signals(KubernetesObject(metadata=Meta(name="web", annotations={SIGNALS: text})), before)

    assert read("requests: rate(all[30s])\r\nerrors: rate(failed[30s])\r\n", None) == (QUERIES, "")
    kept, fault = read("{requests: up}", QUERIES)
    assert kept is QUERIES
    assert "errors: Field required" in fault
    assert read("", QUERIES) == (None, "")


def test_the_example_in_the_guide_loads():
    guide = (Path(__file__).parents[3] / "docs/routing/signals.md").read_text()
    text = re.search(r"# services.yaml\n(.*?)```", guide, re.DOTALL)[1]
    (service,) = desired_services(StaticServices.model_validate(yaml.safe_load(text)), "guide").values()
    assert (service.signal_queries.window_s, service.signal_queries.subset_label) == (240, "version")
