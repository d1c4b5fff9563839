# SPDX-License-Identifier: Apache-2.0
"""The context file through which clients find a running lab."""

import os
import tempfile
from pathlib import Path

import msgspec

from gtm.model.errors import ConfigError
from gtm.model.ids import DirectoryPath, FilePath

ClockTicksSinceBoot = str
"""The start time of a process, as `/proc/<pid>/stat` gives it."""
SocketPath = str
"""The path of a Unix socket."""
UrlWithToken = str
"""A URL that includes a login token."""


class LabMember(msgspec.Struct, frozen=True, kw_only=True):
    """The etcd member of one of the lab's sites."""

    site: str
    endpoint: str
    peer_url: str
    data_dir: DirectoryPath


class LabContext(msgspec.Struct, frozen=True):
    """The contents of `context.json` in the lab's directory.

    `faults` is the fault injection socket. `dashboard` is a URL that includes a login token.
    `owner_started` guards against PID reuse.
    """

    managers: tuple[str, ...]
    """The API address of each manager."""
    dns: tuple[str, ...]
    """The address of each DNS server."""
    identity: DirectoryPath
    """The directory of the operator's identity."""
    owner_pid: int
    owner_started: ClockTicksSinceBoot
    """The start time of the process `owner_pid`, in clock ticks since boot."""
    faults: SocketPath = ""
    dashboard: UrlWithToken = ""
    control: SocketPath = ""
    """The socket of gtm.lab.control."""
    etcd: tuple[LabMember, ...] = ()

    def member_at(self, site: str) -> LabMember:
        """Raises ConfigError if the lab has no such site."""
        members = {member.site: member for member in self.etcd}
        if site not in members:
            raise ConfigError([f"{site}: the lab has no such site (known: {', '.join(members)})"])
        return members[site]


def process_start_time(pid: int) -> str:
    """Return a process's start time in ticks since boot, or an empty string if it does not exist."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    except OSError:
        return ""


def default_lab_dir() -> Path:
    return Path(tempfile.gettempdir()) / f"gtm-lab-{os.getuid()}"


class UnexpectedExitRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A line of `exits.jsonl`: a process that ended unexpectedly. A negative `returncode` is a signal."""

    name: str
    returncode: int
    summary: str
    log: FilePath
    """The path of the process's log file."""


def record_exit(lab_dir: Path, record: UnexpectedExitRecord) -> None:
    """Add an unexpected exit to the lab's directory, where `gtm lab status` finds it."""
    with (lab_dir / "exits.jsonl").open("ab") as file:
        file.write(msgspec.json.encode(record) + b"\n")


def read_exits(lab_dir: Path) -> list[UnexpectedExitRecord]:
    """Return the unexpected exits of the lab in `lab_dir`, oldest first."""
    try:
        return msgspec.json.Decoder(UnexpectedExitRecord).decode_lines((lab_dir / "exits.jsonl").read_bytes())
    except FileNotFoundError:
        return []


def read_context(lab_dir: Path) -> LabContext | None:
    """Return the context of the lab in `lab_dir`, or None if no lab is running there."""
    try:
        context = msgspec.json.decode((lab_dir / "context.json").read_bytes(), type=LabContext)
    except FileNotFoundError, NotADirectoryError, msgspec.DecodeError:
        return None
    return context if context.owner_started == process_start_time(context.owner_pid) else None
