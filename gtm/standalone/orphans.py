# SPDX-License-Identifier: Apache-2.0
"""Finds the DNS workers that outlived a killed `gtm up`, so that commands can report them."""

import os
import shlex
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

lazy from gtm.standalone.state_dir import DATABASE

_WORKER_ARGUMENTS = ["-m", "gtm.dns.worker", "--state-dir"]
_LISTEN = "--listen="


@dataclass(frozen=True, slots=True)
class _DiscoveredDnsWorker:
    pid: int
    state_dir: Path
    listen_addresses: list[str]
    tmpdir_variable: bytes


def describe_orphaned_workers(state_dir_filter: Path | None) -> list[str]:
    """Return a message for each killed `gtm up` whose workers still run.

    Without `state_dir_filter`, only the instances that share this command's TMPDIR count, as for running
    ones.
    """
    own_temporary_dir = _normalized(os.environb.get(b"TMPDIR", b""))
    by_state_dir: dict[Path, list[_DiscoveredDnsWorker]] = defaultdict(list)
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or belongs to another user
            worker = _read_worker(process)
            if worker is None or _is_supervised(worker.state_dir):
                continue
            if worker.state_dir == state_dir_filter or (
                not state_dir_filter and worker.tmpdir_variable == own_temporary_dir
            ):
                by_state_dir[worker.state_dir].append(worker)
    return [_orphaned_workers_message(workers) for _, workers in sorted(by_state_dir.items())]


def _orphaned_workers_message(workers: list[_DiscoveredDnsWorker]) -> str:
    pids = " ".join(str(pid) for pid in sorted(worker.pid for worker in workers))
    return (
        f"`gtm up` is not running, but its DNS workers still answer on "
        f"{', '.join(workers[0].listen_addresses)}. "
        "The answers are frozen: there are no health checks and no failover. Start `gtm up` again with its "
        f"previous options and `--state-dir {shlex.quote(str(workers[0].state_dir))}`, or stop the workers "
        f"with `kill {pids}`"
    )


def _read_worker(proc_dir: Path) -> _DiscoveredDnsWorker | None:
    """Return the process if it is a DNS worker of `gtm up`. Raises OSError."""
    arguments = os.fsdecode((proc_dir / "cmdline").read_bytes()).split("\0")
    if len(arguments) < 5 or arguments[1:4] != _WORKER_ARGUMENTS:
        return None
    state_dir = Path(arguments[4]).parent
    if not (state_dir / DATABASE).exists():
        return None
    variables = (proc_dir / "environ").read_bytes().split(b"\0")
    temporary_dir = next((line.partition(b"=")[2] for line in variables if line.startswith(b"TMPDIR=")), b"")
    addresses = [argument.removeprefix(_LISTEN) for argument in arguments if argument.startswith(_LISTEN)]
    return _DiscoveredDnsWorker(int(proc_dir.name), state_dir, addresses, _normalized(temporary_dir))


def _is_supervised(state_dir: Path) -> bool:
    """Return whether a process locks the workers' directory. Testing the lock could fail a start."""
    try:
        return f":{(state_dir / 'dns' / 'lock').stat().st_ino} " in Path("/proc/locks").read_text()
    except OSError:
        return False


def _normalized(temporary_dir: bytes) -> bytes:
    return temporary_dir.rstrip(b"/") or b"/tmp"
