# SPDX-License-Identifier: Apache-2.0
"""Questions on a real terminal."""

import os
import pty
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

# Another thread receives SIGINT, so no read is interrupted. The same happens to a signal that arrives just
# before the read.
PROGRAM = """
import signal, sys, threading, typer
from gtm.cli.commands.fleet.options import confirm
from gtm.model.errors import GtmError

threading.Thread(target=threading.Event().wait, daemon=True).start()
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
try:
    confirm("Go on?", False)
except GtmError:
    sys.exit(3)
except typer.Abort:
    sys.exit(130)
"""


@contextmanager
def waiting_for_an_answer():
    terminal, device = pty.openpty()
    command = [sys.executable, "-c", PROGRAM]
    with subprocess.Popen(command, stdin=device, stdout=device, stderr=device) as process:
        os.close(device)
        try:
            output = b""
            while b"Go on? [y/N]: " not in output:
                output += os.read(terminal, 1024)
            yield process, terminal
        finally:
            process.kill()
            os.close(terminal)


@pytest.mark.parametrize(
    ("typed", "exit_code"),
    [(b" Yes\n", 0), (b"m\xffybe\ny\n", 0), (b"n\n", 3), (b"\n", 3), (b"\x04", 130), (b"y\x04\x04", 130)],
)
def test_only_yes_confirms(typed, exit_code):
    with waiting_for_an_answer() as (process, terminal):
        os.write(terminal, typed)
        assert process.wait(60) == exit_code


def test_ctrl_c_ends_the_question_although_it_interrupts_no_read():
    with waiting_for_an_answer() as (process, _terminal):
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130
