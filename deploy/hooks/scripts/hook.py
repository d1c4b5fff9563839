# SPDX-License-Identifier: Apache-2.0
"""Settings, output and waiting for all hook scripts. The scripts use only Python's standard library."""

import os
import signal
import sys
import time
from collections.abc import Callable


class HookError(Exception):
    """Ends the hook with a message for the operator."""


class UnavailableError(HookError):
    """A failure that `wait_for` retries."""


class NotWritableError(HookError):
    """The primary takes no writes. At the end of a recovery run, this fails the run."""


def setting(name: str) -> str:
    value = os.environ.get(name, "").strip()
    if not value:
        raise HookError(f"the environment variable {name} is not set")
    return value


def seconds(name: str, default: int) -> int:
    value = os.environ.get(name, "").strip() or str(default)
    if not value.isdecimal():
        raise HookError(f"{name} must be a whole number of seconds, not {value!r}")
    return int(value)


def flag(name: str) -> bool:
    value = os.environ.get(name, "").strip() or "false"
    if value.lower() not in ("true", "false"):
        raise HookError(f"{name} must be true or false, not {value!r}")
    return value.lower() == "true"


def is_fenced() -> bool:
    return os.environ.get("GTM_FENCED") == "true"


def is_at_active_site() -> bool:
    """Without GTM_SITE, as in a run by hand, a check assumes that it runs at the standby."""
    site = os.environ.get("GTM_SITE", "")
    return bool(site) and site == setting("GTM_FROM")


def demote_output() -> str:
    output = os.environ.get("GTM_DEMOTE_OUTPUT", "").strip()
    if not output:
        raise HookError(
            "the old primary is neither demoted nor fenced, so this database was not promoted. "
            "If you have stopped the old primary yourself, resume with --fenced"
        )
    return output


def log(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def log_role(*, is_primary: bool) -> None:
    log(f"gtm-role: {'primary' if is_primary else 'standby'}")


def log_reason(text: str) -> None:
    """gtm shows a check's reasons to operators. Never pass a password or a connection string."""
    log(f"gtm-reason: {' '.join(text.split())}")


def _is_check() -> bool:
    return sys.argv[1:] == ["check"]


def warn(text: str) -> None:
    (log_reason if _is_check() else log)(f"warning: {text}")


def wait_for(description: str, condition: Callable[[], object], *, limit_s: int = 0) -> None:
    log(f"waiting for {description}")
    deadline = time.monotonic() + (limit_s or seconds("WAIT_SECONDS", 240))
    pause_s = 0.1
    while True:
        cause = ""
        try:
            if condition():
                return
        except UnavailableError as error:
            cause = f": {error}"
        if time.monotonic() >= deadline:
            raise HookError(f"timed out waiting for {description}{cause}")
        time.sleep(pause_s)
        pause_s = min(pause_s * 1.5, 1)


def run(action: Callable[[], None]) -> None:
    # A container's first process ignores SIGTERM unless it has a handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    try:
        action()
    except (HookError, OSError) as error:
        if isinstance(error, NotWritableError):
            log("gtm-writable: false")
        if _is_check():
            log_reason(str(error))
        sys.exit(f"error: {error}")


def run_command(*commands: Callable[[], None]) -> None:
    """Run the function that the first argument names."""
    by_name = {command.__name__: command for command in commands}
    name = " ".join(sys.argv[1:])
    if name not in by_name:
        sys.exit(f"usage: {sys.argv[0]} {'|'.join(by_name)}")
    role = os.environ.get("GTM_HOOK_ROLE", name)
    if role != name:
        sys.exit(f"error: this hook is installed with the role {role}, but its command is {name}")
    run(by_name[name])
