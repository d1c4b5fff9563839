# SPDX-License-Identifier: Apache-2.0
"""Skips work that Python and aiohttp do at the start and the end of a process, and that commands do not need.

These functions affect the whole process, so only the program's entry point may call them.
"""

import atexit
import gc
import os
import sys
from collections.abc import Sequence
from importlib import import_module

_MANAGER_ONLY_COMMANDS = {
    *("status", "clusters", "services", "witnesses", "events", "explain", "doctor", "whatif", "forecast"),
    *("get", "audit", "whoami", "drain", "undrain", "failback", "switchover", "override", "rollout"),
}
"""Commands whose only HTTP requests go to a manager. They verify it with the fleet's trust bundle."""


def skip_unused_system_cas(arguments: Sequence[str]) -> None:
    """Import aiohttp without the system's CA file, if the command in `arguments` talks only to a manager.

    Importing aiohttp parses that file twice, which takes as long as the rest of the import. The environment
    is restored afterwards, because kubectl and other child processes need the file.
    """
    if not arguments or arguments[0] not in _MANAGER_ONLY_COMMANDS:
        return
    if {"-h", "--help", "--break-glass"}.intersection(arguments):
        return  # Help needs no HTTP client, and --break-glass runs a manager in this process.
    previous = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        import_module("aiohttp")
    finally:
        if previous is None:
            del os.environ["SSL_CERT_FILE"]
        else:
            os.environ["SSL_CERT_FILE"] = previous


def postpone_garbage_collection(arguments: Sequence[str]) -> None:
    """Let a command that talks only to a manager finish before the first collection, unless it runs long."""
    if arguments and arguments[0] in _MANAGER_ONLY_COMMANDS:
        gc.set_threshold(300_000)  # Its imports allocate about 100,000 objects.


def skip_garbage_collection_at_exit() -> None:
    """Leave reference cycles to the operating system. Freeing them takes a fifth of a short command's time.

    Exit handlers still run, and the standard streams are still flushed. With `-W` or `-X dev`, the collector
    runs as usual, so that it reports unclosed resources.
    """
    if not sys.warnoptions:
        atexit.register(gc.freeze)
