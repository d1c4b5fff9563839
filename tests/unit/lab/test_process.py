# SPDX-License-Identifier: Apache-2.0
"""The lab reports each process that ends unexpectedly, publishes PIDs, and keeps logs after a failure."""

import asyncio
import dataclasses
import json
import os
import re
import resource
import shutil
import signal
from pathlib import Path

import msgspec
import pytest

from gtm.lab.context import LabContext, process_start_time
from gtm.lab.kept_logs import copy_logs
from gtm.lab.lab import Lab, LabStartError
from gtm.lab.process import ProcessSpec, ProcessTable
from tests.support.command import Command
from tests.support.waiting import until


def shell(directory, name, script):
    command = ["sh", "-c", script]
    return ProcessSpec(name=name, site="eu", role="backend", command=command, log=directory / f"{name}.log")


async def test_only_exits_that_the_lab_did_not_cause_are_reported(tmp_path):
    exits = asyncio.Queue()
    table = ProcessTable("test", pid_dir=tmp_path / "pids", on_unexpected_exit=exits.put_nowait)
    for name in ("killed", "stopped", "victim"):
        await table.start(shell(tmp_path, name, "exec sleep 60"))
    await table.kill("killed")
    await table.stop("stopped")

    os.kill(int((tmp_path / "pids/victim.pid").read_text()), signal.SIGKILL)
    assert str(await exits.get()) == "victim was killed by SIGKILL; its log, victim.log, is empty"
    await table.start(shell(tmp_path, "killed", "echo no space left; exit 3"))
    assert str(await exits.get()) == (
        "killed exited unexpectedly with status 3; its log, killed.log, ends with:\nno space left"
    )
    assert [ended.name for ended in table.unexpected_exits] == ["victim", "killed"]
    assert not list((tmp_path / "pids").iterdir())


async def test_lab_status_shows_a_process_that_died(tmp_path):
    progress = asyncio.Queue()
    lab = Lab(tmp_path, progress.put_nowait)
    context = LabContext((), (), "", owner_pid=os.getpid(), owner_started=process_start_time(os.getpid()))
    (tmp_path / "context.json").write_bytes(msgspec.json.encode(context))
    await lab.processes.start(shell(tmp_path, "eu-a", "exit 3"))
    summary = await progress.get()

    status = ("lab", "status", "--dir", str(tmp_path))
    text, data = await Command(tmp_path)(*status), await Command(tmp_path)(*status, "-o", "json")
    assert summary == "eu-a exited unexpectedly with status 3"
    assert f"warning: {summary}; see {tmp_path}/eu-a.log\n" in text.out
    assert json.loads(data.out)["unexpected_exits"][0]["returncode"] == 3


def read_and_remove(directory):
    logs = {path.name: path.read_text() for path in directory.iterdir()}
    shutil.rmtree(directory)
    return logs


class LabWithoutEtcd(Lab):
    async def start_etcd(self, name):
        await self.processes.start(shell(self.paths.root / "logs", name, "echo bad flag; exit 2"))

    async def start_backend(self, cluster, backend, process_role="backend"):
        """The start fails before it needs a backend."""


@pytest.mark.integration
async def test_a_lab_that_fails_to_start_keeps_only_its_logs(tmp_path):
    with pytest.raises(
        LabStartError, match=r"(?s)etcd-1 exited unexpectedly with status 2.*bad flag"
    ) as error:
        async with LabWithoutEtcd(tmp_path / "lab", lambda _text: None):
            pass
    logs = read_and_remove(Path(re.search(r"logs are kept in (.*)", str(error.value))[1]))
    assert logs == {f"etcd-{number}.log": "bad flag\n" for number in (1, 2, 3)}
    assert not (tmp_path / "lab").exists()


def test_kept_logs_lose_private_keys(tmp_path):
    key = "-----BEGIN EC PRIVATE KEY-----\nc2VjcmV0\n-----END EC PRIVATE KEY-----"
    (tmp_path / "a.log").write_text(f"before {key} between {key[:36]}")
    logs = read_and_remove(copy_logs([tmp_path / "a.log", tmp_path / "missing.log"]))
    assert logs == {"a.log": "before [private key removed] between [private key removed]"}


@pytest.mark.parametrize("group_id", [None, 77777])
async def test_a_crash_is_reported_with_its_core_file(tmp_path, group_id):
    if group_id and os.geteuid():
        pytest.skip("only root can change a process's group")
    exits = asyncio.Queue()
    table = ProcessTable("test", on_unexpected_exit=exits.put_nowait)
    spec = shell(tmp_path, "victim", "echo started; exec sleep 600")
    await table.start(dataclasses.replace(spec, unix_group_id=group_id))
    await until(spec.log.read_text)
    os.kill(table.pid("victim"), signal.SIGSEGV)
    summary = (await exits.get()).summary

    assert summary.startswith("victim was killed by SIGSEGV; it")
    pattern = Path("/proc/sys/kernel/core_pattern").read_text()  # noqa: ASYNC240 - procfs does not block
    if pattern.startswith("core") and resource.getrlimit(resource.RLIMIT_CORE)[1]:
        core = Path(re.search("its core file is (.*)", summary)[1])
        assert tmp_path not in core.parents
        assert read_and_remove_core(core).startswith(b"\x7fELF")


def read_and_remove_core(core):
    content = core.read_bytes()
    shutil.rmtree(core.parent)
    return content
