# SPDX-License-Identifier: Apache-2.0
"""Log lines carry time, level, event and fields, in either form, and no secret."""

import json
import logging
from collections.abc import Iterator

import pytest
import structlog

from gtm.runtime.telemetry.log import configure_logging


@pytest.fixture(autouse=True)
def _restored() -> Iterator[None]:
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    yield
    root.handlers[:] = handlers
    root.setLevel(level)
    structlog.reset_defaults()


def test_json_lines(capsys: pytest.CaptureFixture[str]) -> None:
    configure_logging("info", use_json=True)
    structlog.get_logger().info("plan_changed", revision=17, password="hunter2", key_file="/x")
    line = json.loads(capsys.readouterr().err)
    assert line["event"] == "plan_changed"
    assert (line["level"], line["revision"]) == ("info", 17)
    assert line["timestamp"].endswith("Z")
    assert (line["password"], line["key_file"]) == ("[secret]", "/x")


def test_key_value_lines(capsys: pytest.CaptureFixture[str]) -> None:
    configure_logging("warning")
    log = structlog.get_logger()
    log.info("unwanted")
    log.warning("lost", cluster="eu")
    text = capsys.readouterr().err
    assert "unwanted" not in text
    assert "level=warning event=lost cluster=eu" in text


def test_libraries_log_in_the_same_form(capsys: pytest.CaptureFixture[str]) -> None:
    configure_logging("debug", use_json=True)
    logging.getLogger("some.library").warning("careful %s", "now")
    line = json.loads(capsys.readouterr().err)
    assert (line["event"], line["level"]) == ("careful now", "warning")


def test_exceptions_stay_on_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    configure_logging("info")
    try:
        raise ValueError("x")
    except ValueError:
        structlog.get_logger().exception("failed")
    assert len(capsys.readouterr().err.splitlines()) == 1


@pytest.mark.parametrize("use_json", [False, True])
def test_control_characters_and_direction_overrides_stay_text(use_json, capsys):
    configure_logging("info", use_json=use_json)
    hostile = "a\x1b[2J\r\nb\x85\x9b\u2028\u202e"
    structlog.get_logger().info("rejected", reason=hostile)
    logging.getLogger("library").warning(hostile)
    lines = capsys.readouterr().err.splitlines()
    assert len(lines) == 2
    assert all(line.isprintable() and "\\u202e" in line for line in lines)
