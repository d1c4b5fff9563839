# SPDX-License-Identifier: Apache-2.0
"""Which expressions and formats gateways take; the gateways' own tests ask a real one."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.model.syntax import access_log_format, cel

TAKEN = (
    "response.code >= 400",
    "response.code in [200, 201] || !(request.path.startsWith('/health'))",
    "has(request.headers.x) && request.headers['x'].matches('^a\\\\.b$')",
    "request.duration > duration('1s') ? true : response.flags != 0",
    "-1 < size(request.path) % 2 + 0x1F * 3 - int('4') / 1",
    'r\'\\d\' == "\\"\\u00e9\\x41\\101" && 1.5e3 > 2u || null == null',
    "request.time.getHours() < 12 && matches(request.path, r'\\(a')",
    "xds.node.id == 'eu-1' && upstream.locality.region == ''",
)


@pytest.mark.parametrize("expression", TAKEN)
def test_expressions_that_gateways_take(expression: str) -> None:
    assert cel.cel_error(expression) is None


@pytest.mark.parametrize(
    ("expression", "why"),
    [
        ("", "lacks a value"),
        ("response.code ==", "lacks a value at its end"),
        ("response.code = 1", "can't be read"),
        ("(response.code", "lacks a ')'"),
        ("response.code 1", "has an unexpected"),
        ("reqest.path == 'a'", "unknown attribute reqest"),
        ("request.headers.exists(k, k == 'a')", "calls exists()"),
        ("string(response.code) == '2'", "calls string()"),
        ("request.path.startsWith()", "0 arguments instead of 1"),
        ("request.path.matches('(a')", "expression in matches()"),
        ("has(request.headers['x'])", "requires a field"),
        ("'a\\qb' == 'a'", "unknown escape"),
        ("request.in == 1", "no name after a dot"),
        ("{'a': 1}['a'] == 1", "can't be read"),
        ("(" * 60 + "1" + ")" * 60, "nested too deep"),
        ("1 == " * 300 + "1", "at most 1024"),
    ],
)
def test_expressions_that_would_refuse_a_listener(expression: str, why: str) -> None:
    assert why in str(cel.cel_error(expression))


@given(st.text(alphabet="requst.()[]'\"\\<>=!&|?:,+-*/% 019x", max_size=60))
def test_any_text_is_judged(text: str) -> None:
    assert cel.cel_error(text) is None or cel.cel_error(text)
    assert access_log_format.log_format_error(text) is None or access_log_format.log_format_error(text)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('[%START_TIME%] "%REQ(:METHOD)% %REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%" %RESPONSE_CODE%\n', None),
        ("%START_TIME(%Y-%m-%d)% 50%% %UPSTREAM_METADATA(gtm:reason)% %CEL(response.code > 1)%", None),
        ("100% sure", "a single %"),
        ("%NONSENSE%", "not all gateways support"),
        ("%REQ(Authorization)%", "carries secrets"),
        ("%REQ(X?Cookie)%", "carries secrets"),
        ("%CEL(request.headers['authorization'])%", "carries secrets"),
        ("%CEL(request.headers)%", "all headers"),
        ("%CEL(request)%", "all headers"),
    ],
)
def test_formats(text: str, why: str | None) -> None:
    fault = access_log_format.log_format_error(text)
    assert fault is None if why is None else why in str(fault)
