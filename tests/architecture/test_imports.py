# SPDX-License-Identifier: Apache-2.0
"""Imports open no socket, thread, process or file for writing. Common commands import only what they need."""

import subprocess
import sys

import pytest

from tests.architecture.tree import ROOT, modules

WATCHED = """
import importlib, sys

WATCHED = {"socket.__new__", "socket.bind", "socket.connect", "_thread.start_new_thread"} | {
    "subprocess.Popen", "os.fork", "os.posix_spawn"
}
seen = []

def watch(event, arguments):
    if event in WATCHED:
        seen.append(f"{event} while {current} was imported")
    elif event == "open" and isinstance(arguments[1], str) and set(arguments[1]) & set("wax+"):
        if not str(arguments[0]).endswith(".pyc") and ".pyc." not in str(arguments[0]):
            seen.append(f"open {arguments[0]} while {current} was imported")

current = ""
sys.addaudithook(watch)
sys.dont_write_bytecode = True
for current in sys.argv[1:]:
    importlib.import_module(current)
print("\\n".join(seen))
"""


def test_importing_a_module_opens_no_socket_thread_process_or_writable_file() -> None:
    names = [source.module for source in modules() if not source.module.endswith("__main__")]
    command = [sys.executable, "-W", "error::ResourceWarning", "-c", WATCHED, *names]
    done = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=50, check=False)
    assert done.returncode == 0, done.stderr
    assert not done.stdout.strip(), done.stdout


SERVERS = {
    "grpc",
    "numpy",
    "ortools",
    "prometheus_client",
    "structlog",
    "uvloop",
    "aiohttp.web",
    "gtm.model.document",
}
LIBRARIES = {"aiohttp", "cryptography", "yaml"}
NEEDLESS = {
    "-h": SERVERS | LIBRARIES | {"msgspec", "gtm.api", "gtm.control", "gtm.settings"},
    "--help": SERVERS | LIBRARIES | {"asyncio", "msgspec", "rich", "gtm.api", "gtm.control", "gtm.settings"},
    "dns -h": SERVERS | LIBRARIES | {"msgspec", "gtm.api", "gtm.control", "gtm.dns"},
    "status -h": SERVERS | LIBRARIES | {"gtm.api", "gtm.control"},
    "drain -h": SERVERS | {"cryptography", "yaml"},
}


@pytest.mark.parametrize("words", NEEDLESS)
def test_a_command_starts_with_no_more_than_it_needs(words: str) -> None:
    command = [sys.executable, "-X", "importtime", "-m", "gtm.cli.app", *words.split()]
    done = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=50, check=False)
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    assert "gtm.cli.lazy_commands" in imported
    assert not imported & NEEDLESS[words]
