# SPDX-License-Identifier: Apache-2.0
"""A daemon's output never blocks or ends it, and every lost line is counted."""

import json
import os
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

_START = """\
import logging, os, resource, sys, warnings, structlog
from gtm.runtime.telemetry.log import configure_daemon_logging
from gtm.runtime.telemetry.streams import dropped_lines
configure_daemon_logging(use_json=True)
log = structlog.get_logger()
"""
_EVERY_KIND_OF_WRITE = """\
for number in range(300):
    log.info("line", padding="x" * 30_000)
    logging.getLogger("library").warning("careful")
    warnings.warn(f"old {number}")
    print("text", flush=True)
try:
    os.write(2, b"from a C library" * 10_000)
except OSError:
    pass
sys.exit(7)
"""


def command(program):
    return [sys.executable, "-c", _START + program]


def broken_output(kind, stack):
    """Return a descriptor that cannot be written to."""
    if kind == "full disk":
        fd = os.open("/dev/full", os.O_WRONLY)
    else:
        reader, fd = (each.detach() for each in socket.socketpair()) if "socket" in kind else os.pipe()
        if "closed" in kind:
            os.close(reader)
        else:
            stack.callback(os.close, reader)
    stack.callback(os.close, fd)
    return fd


@pytest.mark.parametrize(
    "kind", ["full disk", "closed pipe", "stalled pipe", "closed socket", "stalled socket"]
)
def test_the_process_ends_with_its_own_exit_code(kind):
    with ExitStack() as stack:
        fd = broken_output(kind, stack)
        ran = subprocess.run(command(_EVERY_KIND_OF_WRITE), stdout=fd, stderr=fd, timeout=90, check=False)
    assert ran.returncode == 7


def test_a_process_may_start_without_standard_streams():
    words = ["sh", "-c", 'exec "$@" >&- 2>&-', "sh", *command(_EVERY_KIND_OF_WRITE)]
    assert subprocess.run(words, timeout=90, check=False).returncode == 7


def test_queued_lines_and_the_last_traceback_are_written_in_order_at_exit():
    program = "for n in range(2000):\n    print(n)\n    print(n, file=sys.stderr)\nraise ValueError('last')"
    ran = subprocess.run(
        command(program), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    lines = ran.stdout.splitlines()
    assert lines[:4000] == [str(number // 2) for number in range(4000)]
    assert (lines[-1], ran.returncode) == ("ValueError: last", 1)


def test_a_reader_that_resumes_gets_a_bounded_backlog_and_the_number_of_lost_lines():
    program = (
        "for _ in range(1000):\n    log.info('line', padding='x' * 20_000)\n"
        "print(dropped_lines())\nsys.stdin.read()\nsys.stderr.buffer.wait_until_written(90)"
    )
    pipe = subprocess.PIPE
    with subprocess.Popen(command(program), stdin=pipe, stdout=pipe, stderr=pipe) as process:
        dropped = int(process.stdout.readline())
        _, output = process.communicate(timeout=90)
    events = [json.loads(line) for line in output.splitlines()]
    assert len(output) < 5 << 20
    assert sum(event["count"] for event in events if event["event"] == "log_lines_dropped") == dropped > 0
    assert sum(event["event"] == "line" for event in events) == 1000 - dropped


def test_the_log_continues_on_a_new_line_once_the_disk_has_space(tmp_path):
    program = """\
unlimited = resource.getrlimit(resource.RLIMIT_FSIZE)
resource.setrlimit(resource.RLIMIT_FSIZE, (20, unlimited[1]))
for _ in range(3):
    log.info("lost")
sys.stderr.buffer.wait_until_written(90)
resource.setrlimit(resource.RLIMIT_FSIZE, unlimited)
log.info("kept")
"""
    with (tmp_path / "log").open("w") as file:
        subprocess.run(command(program), stderr=file, check=True)
    cut, kept, notice = (tmp_path / "log").read_text().splitlines()
    assert (len(cut), json.loads(kept)["event"], json.loads(notice)["count"]) == (20, "kept", 3)
