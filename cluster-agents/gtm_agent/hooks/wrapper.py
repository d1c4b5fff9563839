# SPDX-License-Identifier: Apache-2.0
"""`gtm-hook`: runs one hook for the agent, enforces its role and deadline, and records each result.

It outlives the agent, and imports little because it starts for every execution. Its standard input is a Unix
socket that carries lines of JSON:

1. The wrapper sends the hook's role, deadline and problem.
2. The agent names an execution. The wrapper locks that execution's record, and sends its state or `null`.
3. After `null`, the agent may send the environment. The wrapper runs the command and sends the result.
"""

import argparse
import fcntl
import json
import os
import select
import shutil
import signal
import socket
import sys
import threading
import time
from contextlib import suppress
from io import FileIO
from pathlib import Path

from gtm.runtime.files.atomic import sync_to_disk
from gtm_agent.hooks.output import LogScanner

_VARIABLES = ("HOOK_ROLE", "NAMESPACE", "PLAN", "SERVICE", "FROM", "TO", "FENCED", "DEMOTE_OUTPUT")
_AGENT_TIMEOUT_S = 60.0
_KILL_AFTER_S = 5.0
_POLL_S = 0.02
_MAX_RECORDS = 100
_READ_BYTES = 1 << 20
_STARTED = b"started\n"


def main() -> None:
    parser = argparse.ArgumentParser(prog="gtm-hook", description="Run a recovery hook for the gtm agent.")
    parser.add_argument("--role", required=True, choices=("run", "check", "demote", "promote"))
    parser.add_argument("--timeout", type=float, default=300.0, help="deadline in seconds (default: 300)")
    parser.add_argument("command", nargs="+")
    options = parser.parse_args()
    if not 0 < options.timeout < float("inf"):
        parser.error("--timeout must be a positive number of seconds")
    try:
        hook = _Hook(options.role, options.timeout, options.command, os.environ["STATE_DIRECTORY"])
        source = socket.socket(fileno=0)
    except KeyError, OSError:
        parser.error("this command runs only as the ExecStart of gtm-hook@.service")
    os.set_blocking(sys.stderr.fileno(), False)  # a stalled journal must not delay the deadline
    with source:
        if source.getsockname():
            _serve_until_idle(source, hook)
        else:
            hook.serve(source)


def _serve_until_idle(listener: socket.socket, hook: _Hook) -> None:
    while True:
        if select.select([listener], [], [], _POLL_S)[0]:
            threading.Thread(target=hook.serve, args=[listener.accept()[0]]).start()
        elif threading.active_count() == 1:
            return


class _Hook:
    def __init__(self, role: str, timeout_s: float, command: list[str], state_dirs: str) -> None:
        self._role = role
        self._timeout_s = timeout_s
        self._command = command
        self._records = os.path.join(state_dirs.partition(":")[0], "executions")

    def serve(self, connection: socket.socket) -> None:
        def send(message: object) -> None:
            connection.sendall(json.dumps(message).encode() + b"\n")

        connection.settimeout(_AGENT_TIMEOUT_S)
        os.makedirs(self._records, 0o700, exist_ok=True)
        with connection, connection.makefile("rb") as lines, suppress(ConnectionError, TimeoutError):
            problem = _command_problem(self._command[0])
            send({"role": self._role, "timeout_s": self._timeout_s, "problem": problem})
            request = json.loads(lines.readline(_READ_BYTES) or "null")
            if not request or not request["execution"].isalnum():
                return
            path = os.path.join(self._records, request["execution"])
            if not request["create"] and not os.path.exists(path):
                send({"state": "unknown", "reason": "the agent's machine has no record of the hook"})
                return
            with FileIO(path, "a+") as record:
                try:
                    fcntl.flock(record, fcntl.LOCK_EX | (fcntl.LOCK_NB if request["create"] else 0))
                except BlockingIOError:
                    send({"state": "running"})
                    return
                self._delete_old_records()
                result = _recorded_result(record)
                send(result)
                environment = None if result else json.loads(lines.readline(_READ_BYTES) or "null")
                if environment and environment["GTM_HOOK_ROLE"] == self._role:
                    send(self._run_and_record(environment, record))

    def _run_and_record(self, environment: dict[str, str], record: FileIO) -> dict[str, object]:
        variables = {f"GTM_{name}": environment[f"GTM_{name}"] for name in _VARIABLES}
        if "GTM_SITE" in environment:  # A recovery must work even with an agent below the minimum version.
            variables["GTM_SITE"] = environment["GTM_SITE"]
        try:
            self._append(record, _STARTED)
            pid, log = _spawn(self._command, os.environ | variables, record)
        except OSError as error:
            result: dict[str, object] = {
                "state": "not-started",
                "reason": f"the hook's command cannot start: {error.strerror}",
            }
        else:
            scanner = LogScanner(self._role)
            with log:
                result = scanner.result(self._supervise(pid, log, scanner))
        with suppress(OSError):  # a connected agent still gets the result
            self._append(record, json.dumps(result).encode())
        fcntl.flock(record, fcntl.LOCK_UN)
        return result

    def _supervise(self, pid: int, log: FileIO, scanner: LogScanner) -> str:
        """Wait for the command, and return its failure or an empty string."""
        code = _wait(pid, log, scanner, self._timeout_s)
        if code is None:
            _signal_group(pid, signal.SIGTERM)
            code = _wait(pid, log, scanner, _KILL_AFTER_S)
            _signal_group(pid, signal.SIGKILL)
            if code is None:
                os.waitpid(pid, 0)
            return f"the hook exceeded its deadline of {self._timeout_s:g} s"
        if code < 0:
            return f"the hook was killed by signal {-code}"
        return f"the hook exited with code {code}" if code else ""

    def _append(self, record: FileIO, content: bytes) -> None:
        record.write(content)
        sync_to_disk(record.fileno())
        sync_to_disk(Path(self._records))

    def _delete_old_records(self) -> None:
        with suppress(FileNotFoundError):  # another execution is deleting them
            for entry in sorted(os.scandir(self._records), key=os.path.getmtime)[:-_MAX_RECORDS]:
                with FileIO(entry.path) as record, suppress(BlockingIOError):
                    fcntl.flock(record, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    os.unlink(entry)


def _command_problem(program: str) -> str:
    path = shutil.which(program)
    if path is None:
        return "its command is missing or not executable"
    with suppress(OSError), open(path, "rb") as file:
        first_line = file.readline(256)
        if first_line.startswith(b"\xef\xbb\xbf"):
            return "its script starts with a byte order mark; save it without one"
        if first_line.startswith(b"#!") and first_line.endswith(b"\r\n"):
            return "its script has CRLF line endings; convert them to LF"
    return ""


def _recorded_result(record: FileIO) -> object:
    record.seek(0)
    content = record.readall()
    try:
        return json.loads(content.removeprefix(_STARTED)) if content else None
    except ValueError:
        return {"state": "unknown", "reason": "the hook started, but its unit or machine was stopped"}


def _spawn(command: list[str], environment: dict[str, str], record: FileIO) -> tuple[int, FileIO]:
    """The command inherits the record's lock, so it counts as running even if this process is killed."""
    read_end, write_end = os.pipe()
    log = FileIO(read_end)
    with FileIO(write_end, "w"):
        pid = os.posix_spawnp(
            command[0],
            command,
            environment,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_DUP2, write_end, 1),
                (os.POSIX_SPAWN_DUP2, write_end, 2),
                (os.POSIX_SPAWN_DUP2, record.fileno(), record.fileno() + 100),
            ],
            setpgroup=0,
            setsigdef=(signal.SIGPIPE, signal.SIGXFSZ),
        )
    return pid, log


def _wait(pid: int, log: FileIO, scanner: LogScanner, timeout_s: float) -> int | None:
    """Return the exit code, or None after the timeout. A background process may keep the log open."""
    deadline_s = time.monotonic() + timeout_s
    open_logs = [log]
    while time.monotonic() < deadline_s:
        has_ended, status = os.waitpid(pid, os.WNOHANG)
        if select.select(open_logs, [], [], 0 if has_ended else _POLL_S)[0]:
            chunk = log.read(_READ_BYTES)
            scanner.feed(chunk)
            with suppress(OSError):
                os.write(sys.stderr.fileno(), chunk)
            if not chunk:
                open_logs = []
        if has_ended:
            return os.waitstatus_to_exitcode(status)
    return None


def _signal_group(pid: int, number: int) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, number)


if __name__ == "__main__":
    main()
