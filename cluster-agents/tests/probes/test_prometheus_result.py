# SPDX-License-Identifier: Apache-2.0
"""How responses of the Prometheus HTTP API are evaluated."""

import json
import math
from contextlib import suppress

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from gtm_agent.probes.prometheus_result import ProbeInconclusive, evaluate_query_response, read_series
from gtm_agent.services import Bounds
from gtm_agent.signal_settings import SignalQueries
from gtm_agent.signals.query_result import signal_from_results

MOST = Bounds(at_most=0.05)


def body(kind: str, result: object) -> bytes:
    return json.dumps({"status": "success", "data": {"resultType": kind, "result": result}}).encode()


def vector(*values: str, label: str = "pod") -> bytes:
    series = [{"metric": {label: f"p{n}"}, "value": [1.5, text]} for n, text in enumerate(values)]
    return body("vector", series)


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (body("scalar", [1.5, "0.05"]), None),
        (body("scalar", [1.5, "0.06"]), "query: 0.06 is above 0.05"),
        (vector("0.01", "0.02"), None),
        (vector("0.01", "0.2", "0.1"), "query: 0.2 of {pod=p1} is above 0.05"),
        (vector("NaN", "0.01"), None),
        (vector("+Inf"), "query: inf of {pod=p0} is above 0.05"),
    ],
)
def test_every_value_must_be_within_the_bounds(answer: bytes, said: str | None) -> None:
    assert evaluate_query_response(200, answer, MOST) == said


def test_a_value_below_the_lower_bound_fails() -> None:
    assert evaluate_query_response(200, vector("3"), Bounds(at_least=2, at_most=5)) is None
    assert evaluate_query_response(200, vector("1"), Bounds(at_least=2)) == "query: 1 of {pod=p0} is below 2"


@pytest.mark.parametrize(
    ("status", "answer", "why"),
    [
        (200, vector(), "no series"),
        (200, vector("NaN"), "only NaN"),
        (200, body("matrix", []), "gives a matrix"),
        (200, body("vector", [{"metric": {}, "histogram": [1.5, {}]}]), "no series"),
        (200, b"<html>", "unreadable"),
        (200, body("scalar", "?"), "unreadable"),
        (400, b'{"status":"error","errorType":"bad_data","error":"parse error"}', "HTTP 400: parse error"),
        (503, b"", "HTTP 503"),
        (401, b"Unauthorized", "HTTP 401.*token_file"),
        (403, b"Forbidden", "HTTP 403.*token_file"),
    ],
)
def test_an_unusable_response_is_inconclusive(status: int, answer: bytes, why: str) -> None:
    with pytest.raises(ProbeInconclusive, match=why):
        evaluate_query_response(status, answer, MOST)


@given(st.lists(st.floats(), max_size=6), st.floats(allow_nan=False))
def test_a_query_passes_exactly_if_no_value_exceeds_the_upper_bound(values: list[float], most: float) -> None:
    known = [value for value in values if not math.isnan(value)]
    answer = vector(*(repr(value) for value in values))
    if not known:
        with pytest.raises(ProbeInconclusive):
            evaluate_query_response(200, answer, Bounds(at_most=most))
    else:
        assert (evaluate_query_response(200, answer, Bounds(at_most=most)) is None) == (max(known) <= most)


@given(st.integers(100, 599), st.binary(max_size=80))
def test_a_random_response_is_inconclusive(status: int, answer: bytes) -> None:
    with pytest.raises(ProbeInconclusive):
        evaluate_query_response(status, answer, MOST)


def annotated(**annotations):
    return json.dumps(json.loads(vector("1")) | annotations).encode()


def test_a_partial_response_is_inconclusive():
    with pytest.raises(ProbeInconclusive, match="may be partial: 'remote_read: refused'"):
        evaluate_query_response(200, annotated(warnings=["PromQL info: x", "remote_read: refused"]), MOST)


@pytest.mark.parametrize("field", ["warnings", "infos"])
@pytest.mark.parametrize("hints", [None, [], ["PromQL info: metric might not be a counter"]])
def test_hints_do_not_hide_a_result(field, hints):
    assert evaluate_query_response(200, annotated(**{field: hints}), MOST).endswith("is above 0.05")


def test_deep_nesting_is_unreadable():
    with pytest.raises(ProbeInconclusive, match="unreadable"):
        read_series(200, b'{"stats":' + b"[" * 500_000)


NUMBERS = st.floats().map(repr) | st.sampled_from(["+Inf", "0", "1", "5e-324", "1.7e305", "1e999"])
JSON = st.recursive(
    st.none() | st.floats() | st.text(max_size=5) | NUMBERS,
    lambda values: (
        st.lists(values, max_size=3)
        | st.dictionaries(st.sampled_from(["metric", "value", "histogram", "le"]), values)
    ),
    max_leaves=8,
)


@given(
    st.sampled_from(["vector", "scalar", "matrix", "string"]),
    JSON,
    st.integers(0, 200),
    st.binary(max_size=2),
)
def test_a_malformed_result_raises_no_unexpected_error(kind, result, position, noise):
    response = body(kind, result)
    with suppress(ProbeInconclusive):
        evaluate_query_response(200, response[:position] + noise + response[position:], MOST)


@given(st.lists(st.tuples(NUMBERS, NUMBERS), max_size=4), st.sampled_from(["s", "ms"]))
@example([("5e-324", "1")], "ms")
@example([("5e-324", "1"), ("1e300", "1")], "s")
def test_any_histogram_gives_a_valid_signal(buckets, unit):
    samples = [{"metric": {"le": bound}, "value": [1, rate]} for bound, rate in [*buckets, ("+Inf", "9")]]
    latency = read_series(200, body("vector", samples))
    queries = SignalQueries(requests="r", errors="e", latency="l", latency_unit=unit)
    signal = signal_from_results(queries, [(9, {})], [(0, {})], latency)
    assert signal.attempts
    assert all(count >= 0 for count in signal.latency)
