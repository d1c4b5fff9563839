# SPDX-License-Identifier: Apache-2.0
"""However a lab's owner process ends, no process or directory of the lab remains."""

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from gtm.lab.context import read_context
from gtm.lab.process import LAB_ID_VARIABLE
from tests.e2e.world import MARKS, eventually
from tests.support.command import Command

pytestmark = MARKS

GONE_WITHIN_S = 15.0


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """A lab directory that is removed afterwards."""
    path = tmp_path / "lab"
    yield path
    assert not path.exists()


async def test_sigkill_during_startup_leaves_nothing_behind(folder: Path) -> None:
    process, lines = await keep(folder)
    await until(lines, "starting 2 managers")
    await end(process, folder, signal.SIGKILL)


async def test_sigint_during_startup_exits_with_130_and_leaves_nothing_behind(folder: Path) -> None:
    process, lines = await keep(folder)
    await until(lines, "starting etcd")
    assert await end(process, folder, signal.SIGINT) == 130


@pytest.mark.faults
async def test_killing_the_owner_of_a_running_lab_leaves_nothing_behind(folder: Path, tmp_path: Path) -> None:
    gtm = Command(tmp_path)
    up = await gtm("lab", "up", "--dir", str(folder), timeout_s=120)
    assert up.code == 0, up.out + up.err
    again, shown = await asyncio.gather(
        gtm("lab", "up", "--dir", str(folder)), gtm("lab", "status", "--dir", str(folder), "-o", "json")
    )
    assert again.code == 2
    assert "a lab is already running" in again.err
    context = read_context(folder)
    assert context is not None
    assert shown.json()["pid"] == context.owner_pid
    tokens = tokens_of(folder)
    assert len(tokens) == 1
    os.kill(context.owner_pid, signal.SIGKILL)
    await nothing_left(folder, tokens)
    down = await gtm("lab", "down", "--dir", str(folder))
    assert (down.code, down.err) == (0, "")


async def keep(folder: Path) -> tuple[asyncio.subprocess.Process, asyncio.StreamReader]:
    """Start a process that owns a lab in `folder`. Return it and its output."""
    read_end, write_end = os.pipe()
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "gtm.lab.keeper", str(folder), str(write_end)),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
        pass_fds=[write_end],
    )
    os.close(write_end)
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(lines), os.fdopen(read_end, "rb", buffering=0)
    )
    return process, lines


async def until(lines: asyncio.StreamReader, words: str) -> None:
    async with asyncio.timeout(90):
        while line := (await lines.readline()).decode():
            if line.startswith(words):
                return
    raise AssertionError(f"it ended before it said {words!r}")


async def end(process: asyncio.subprocess.Process, folder: Path, number: signal.Signals) -> int:
    """Signal the owner of a starting lab, assert that nothing remains, and return the exit code."""
    tokens = await eventually(lambda: asyncio.to_thread(tokens_of, folder), "a process of the lab")
    process.send_signal(number)
    code = await asyncio.wait_for(process.wait(), 60)
    await nothing_left(folder, tokens)
    return code


async def nothing_left(folder: Path, tokens: set[str]) -> None:
    async def clean() -> bool:
        return not await asyncio.to_thread(remains, folder, tokens)

    await eventually(clean, f"nothing is left of {tokens} in {folder}", timeout_s=GONE_WITHIN_S)


def remains(folder: Path, tokens: set[str]) -> list[str]:
    """Return the remaining directories and processes of these labs, by token, argument or directory."""
    data = [path for token in tokens for path in Path("/dev/shm").glob(f"gtm-lab-{token}*")]
    marks = {f"{LAB_ID_VARIABLE}={token}".encode() for token in tokens}
    words = {token.encode() for token in tokens} | {str(folder).encode()}
    processes = [
        f"{pid}: {line.decode(errors='replace')}"
        for pid, line, environment in running()
        if marks & set(environment) or any(word in line for word in words)
    ]
    return [*(str(path) for path in (folder, *data) if path.exists()), *processes]


def tokens_of(folder: Path) -> set[str]:
    """Return the tokens of the processes that run in this directory."""
    prefix = f"{LAB_ID_VARIABLE}=".encode()
    return {
        entry.removeprefix(prefix).decode()
        for _, line, environment in running()
        if str(folder).encode() in line
        for entry in environment
        if entry.startswith(prefix)
    }


def running() -> Iterator[tuple[int, bytes, list[bytes]]]:
    """Every other process: its id, command line and environment; zombies have neither."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and int(entry.name) != os.getpid():
            with contextlib.suppress(OSError):
                line = (entry / "cmdline").read_bytes().replace(b"\0", b" ")
                if line:
                    yield int(entry.name), line, (entry / "environ").read_bytes().split(b"\0")
