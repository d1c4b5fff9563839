# SPDX-License-Identifier: Apache-2.0
"""Hooks for PostgreSQL with streaming replication. They run on the server's machine, as its user."""

import os
import re
import subprocess
from pathlib import Path

import hook
import replication
from hook import HookError, log, setting, wait_for
from replication import is_standby, query

_POSITION = re.compile(r"(\d+):(\d+):([0-9A-F]+/[0-9A-F]+)")
"""The system identifier, the timeline, and an LSN within the old primary's last WAL record."""


def _run(*command: str) -> str:
    ran = subprocess.run(
        command, env=os.environ | {"LC_ALL": "C"}, capture_output=True, text=True, check=False
    )
    if ran.returncode:
        raise HookError(f"{command[0]} failed: {ran.stderr.strip()}")
    return ran.stdout


def _is_running() -> bool:
    return subprocess.run(["pg_ctl", "status"], capture_output=True, check=False).returncode == 0


def _control_data() -> dict[str, str]:
    return dict(re.findall(r"^(.+?): +(.*)$", _run("pg_controldata"), re.MULTILINE))


def _write_durably(file: Path, text: str) -> None:
    file.write_text(text)
    _run("sync", str(file), str(file.parent))


def _validate_server() -> None:
    directory = query("show data_directory")
    if Path(directory).resolve() != Path(setting("PGDATA")).resolve():
        raise HookError(f"PGDATA is {setting('PGDATA')}, but the server uses {directory}")
    if not query("show primary_conninfo"):
        # The service is already closed when `demote` runs, and the move loses nothing without this setting.
        log("warning: primary_conninfo is empty, so this server cannot follow the other")


def _final_position() -> str:
    control = _control_data()
    if _is_running():
        lsn = query("select pg_last_wal_replay_lsn() - 1")
    elif control["Database cluster state"] == "shut down":
        lsn = control["Latest checkpoint location"]
    else:
        raise HookError(
            "the server did not shut down cleanly, so its final position is unknown. "
            "Resume once it has started again, as a standby"
        )
    return ":".join([control["Database system identifier"], control["Latest checkpoint's TimeLineID"], lsn])


def check() -> None:
    replication.check()
    # Find wrong settings now, and not when this server has to be demoted.
    _validate_server()
    _control_data()


def demote() -> None:
    """Stop the primary so that it can start only as a standby. RESTART_FILE asks systemd to start it."""
    replication.require_site("GTM_FROM")
    signal_file = Path(setting("PGDATA")) / "standby.signal"
    _control_data()  # Fails unless PGDATA is a data directory.
    wait_for("the server to respond or stop", lambda: not _is_running() or query("select 1"))
    if _is_running() and not is_standby():
        _validate_server()
        _write_durably(signal_file, "")
        log("stopping the primary")
        _run("pg_ctl", "stop", "--mode=fast", f"--timeout={hook.seconds('WAIT_SECONDS', 240)}")
    elif not signal_file.exists():
        _write_durably(signal_file, "")
    if "RESTART_FILE" in os.environ and not _is_running():
        Path(setting("RESTART_FILE")).touch()
    # PostgreSQL ignores the file's content and deletes it on promotion, so it can keep the position.
    if not _POSITION.fullmatch(signal_file.read_text()):
        _write_durably(signal_file, _final_position())
    log(f"gtm-output: {signal_file.read_text()}")


def _was_promoted_past(timeline: str, lsn: str) -> bool:
    current_timeline = query("select left(pg_walfile_name(pg_current_wal_lsn()), 8)")
    history = Path(setting("PGDATA")) / "pg_wal" / f"{current_timeline}.history"
    switch = re.search(rf"^{timeline}\t(\S+)", history.read_text() if history.exists() else "", re.MULTILINE)
    return switch is not None and query("select :'end'::pg_lsn > :'lsn'", end=switch[1], lsn=lsn) == "t"


def _verify_final_position() -> None:
    position = _POSITION.fullmatch(hook.demote_output())
    if not position:
        raise HookError("the demote hook's output is not a position. Install the same hooks at both sites")
    system_id, timeline, lsn = position.groups()
    replication.require_same_database(system_id)
    if is_standby():
        replication.wait_for_replay_past(lsn)
    elif not _was_promoted_past(timeline, lsn):
        raise HookError(f"this server was promoted before it had the old primary's final position {lsn}")


def promote() -> None:
    replication.require_site("GTM_TO")
    wait_for("the local server", lambda: query("select 1"))
    if hook.is_fenced():
        replication.require_no_new_writes()
    else:
        _verify_final_position()
    query("select pg_promote(wait => false) where pg_is_in_recovery()")
    replication.wait_for_write()


if __name__ == "__main__":
    hook.run_command(replication.heartbeat, check, demote, promote)
