# SPDX-License-Identifier: Apache-2.0
"""Installs gtm from wheels only, with no compiler on the PATH, and runs the README's first example.

    python -m tests.install.without_compiler PYTHON

It takes the newest release of each dependency from the package registry. `make test-newest-dependencies`
runs it with the current Python.
"""

import asyncio
import contextlib
import re
import socket
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path
from subprocess import DEVNULL

from tests.architecture.tree import ROOT
from tests.install.installation import Installation
from tests.support.ports import free_port
from tests.support.standalone import Standalone
from tests.support.waiting import until

_HOST, _PRIMARY, _STANDBY = "www.example.test", "127.0.0.11", "127.0.0.12"


def install(directory, python):
    installation = Installation(directory, python)
    installation.pip_install_without_compiler(".[lab,route53,cloudflare]", "./cluster-agents")
    installation.environment["PYTHONWARNINGS"] = "error"
    installation.check_imports("gtm")
    installation.check_imports("gtm_agent")
    installation.check_examples()
    return installation


@contextlib.contextmanager
def web_server(installation, address, port):
    command = [installation.bin / "python", "-m", "http.server", "-b", address, str(port)]
    with subprocess.Popen(command, cwd=installation.directory, stdout=DEVNULL, stderr=DEVNULL) as process:
        try:
            yield process
        finally:
            process.terminate()


def is_listening(address, port):
    with socket.socket() as probe:
        return probe.connect_ex((address, port)) == 0


async def check_readme_example(installation):
    manifest = re.findall(r"```yaml\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[0]
    up, port = Standalone(installation.directory), free_port()
    up.program, up.environment = (installation.bin / "gtm",), installation.environment
    up.file.write_text(manifest.replace("port: 8480", f"port: {port}"))
    with web_server(installation, _PRIMARY, port) as primary, web_server(installation, _STANDBY, port):
        for address in (_PRIMARY, _STANDBY):
            await until(partial(is_listening, address, port))
        async with up.running():
            await up.until_answer(_HOST, _PRIMARY)
            installation.run("gtm", "status")
            primary.terminate()
            await up.until_answer(_HOST, _STANDBY)
            assert await up.stop() == 0
    assert not re.search(r"Traceback|Warning:", up.log.read_text()), up.log.read_text()


def main(python):
    with tempfile.TemporaryDirectory() as scratch:
        installation = install(Path(scratch), python)
        asyncio.run(check_readme_example(installation))
        print(f"{installation.run('python', '--version').strip()} without a compiler: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
