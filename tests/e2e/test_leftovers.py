# SPDX-License-Identifier: Apache-2.0
"""Whatever becomes of a lab's owner, nothing of the lab is left: no process, no folder."""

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
    """The folder of a lab, which is gone afterwards."""
    path = tmp_path / "lab"
    yield path
    assert not path.exists()


async def test_killed_while_starting(folder: Path) -> None:
    process, lines = await keep(folder)
    await until(lines, "starting 2 managers")
    await end(process, folder, signal.SIGKILL)


async def test_interrupted_while_starting(folder: Path) -> None:
    process, lines = await keep(folder)
    await until(lines, "starting etcd")
    assert await end(process, folder, signal.SIGINT) == 130


@pytest.mark.faults
async def test_killed_when_up(folder: Path, tmp_path: Path) -> None:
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
    """A process that holds a lab in `folder`, and what it says on its way."""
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
    """Signal the owner of a lab that is starting; nothing of it is left. Returns its exit code."""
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
    """Everything of these labs that is there: folders, and processes by mark, argument or folder."""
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
    """The marks of the processes that work in this folder."""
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
