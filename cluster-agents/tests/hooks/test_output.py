# SPDX-License-Identifier: Apache-2.0
"""Reading a hook's log, however it is split into chunks."""

import pytest

from gtm_agent.hooks.output import LogScanner


@pytest.fixture(params=[1, 100_000])
def scan(request):
    def scanned(role, log, failure=""):
        scanner = LogScanner(role)
        for start in range(0, len(log), request.param):
            scanner.feed(log[start : start + request.param])
        return scanner.result(failure)

    return scanned


@pytest.mark.parametrize(
    ("log", "age_s"),
    [
        (b"\xef\xbb\xbfgtm-data-age: 1.5\r\n7\n", 1.5),
        (b"connecting\n   12\n\n", 12),
        (b"3", 3),
        (b"3\nconnection lost", None),
        (b"gtm-data-age:\n0", None),
        (b"gtm-data-age: nan", None),
        (b"gtm-data-age: -60", None),
        (b"", None),
    ],
)
def test_a_passed_check_reports_its_data_age(scan, log, age_s):
    assert scan("check", log)["data_age_s"] == age_s


@pytest.mark.parametrize(("log", "age_s"), [(b"gtm-data-age: 500\n0", 500), (b"0", None)])
def test_a_failed_check_reports_only_a_marked_age(scan, log, age_s):
    assert scan("check", log, "exit code 1")["data_age_s"] == age_s


@pytest.mark.parametrize("output", [b"x" * 4097, b"x" * 20_000, b"a\0b", b"\xff"], ids=len)
def test_unusable_output_fails_the_hook(scan, output):
    result = scan("demote", b"gtm-output: " + output)
    assert result["state"] == "failed"
    assert "output" not in result


def test_the_log_tail_omits_the_output_and_terminal_controls(scan):
    result = scan("demote", b"gtm-output: " + b"x" * 4096 + b"\r\n\x1b[31mdone\x07")
    assert (result["output"], result["log_tail"]) == ("x" * 4096, "done")
