# SPDX-License-Identifier: Apache-2.0
"""A virtual environment outside the checkout, and the checks that every installation of gtm must pass."""

import asyncio
import contextlib
import http.client
import os
import subprocess
import sys
from pathlib import Path

import dns.exception
import dns.message
import dns.query

from tests.architecture.tree import ROOT
from tests.support.hosted_dns import Route53Zone, moto_server
from tests.support.hosted_failover import check_starter_failover
from tests.support.ports import free_port
from tests.support.waiting import until_answered

_IMPORT_ALL = """
import importlib, pkgutil, sys
package = importlib.import_module(sys.argv[1])
for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
    importlib.import_module(module.name)
"""

SYSTEM_PYTHON = Path("/usr/bin/python3")


def has_older_system_python():
    command = [SYSTEM_PYTHON, "-c", "import sys; print(sys.version_info < (3, 15))"]
    return SYSTEM_PYTHON.exists() and subprocess.check_output(command, text=True).strip() == "True"


class Installation:
    """An empty virtual environment. Its programs see neither the checkout nor a compiler."""

    def __init__(self, directory: Path, python=sys.executable):
        self.directory = directory
        self.bin = directory / "venv/bin"
        subprocess.run([python, "-m", "venv", "--without-pip", self.bin.parent], check=True)
        (self.packages,) = self.bin.parent.glob("lib/python*/site-packages")
        self.environment = {"PATH": str(self.bin), "HOME": str(directory), "TMPDIR": str(directory)}

    def pip_install(self, *arguments):
        command = [sys.executable, "-m", "pip", "--python", self.bin / "python", "install", "--quiet"]
        subprocess.run([*command, *arguments], cwd=ROOT, check=True)

    def pip_install_without_compiler(self, *arguments):
        """Install with this Python's own pip, and take every dependency from a wheel."""
        self.run("python", "-m", "ensurepip")
        command = [self.bin / "python", "-m", "pip", "install", "--quiet", "--only-binary", ":all:"]
        environment = os.environ | {"PATH": str(self.bin), "CC": ""}
        subprocess.run([*command, *arguments], cwd=ROOT, env=environment, check=True)

    def run(self, program, *arguments, status=0):
        """Run an installed program, check its exit status and return its output."""
        done = subprocess.run(
            [self.bin / program, *arguments],
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def check_imports(self, package):
        self.run("python", "-c", _IMPORT_ALL, package)

    def check_examples(self):
        self.run("gtm", "examples", "examples")
        scenarios = sorted((self.directory / "examples/scenarios").iterdir())
        wanted = sorted((ROOT / "multicluster-kind/scenarios").iterdir())
        assert [one.name for one in scenarios] == [one.name for one in wanted]
        self.run("gtm", "drill", "validate", *scenarios)
        assert (self.directory / "examples/systemd/gtm-up.service").is_file()

    def check_route53(self):
        """One file and `gtm up` fail a name over in moto's Route 53, and back."""
        asyncio.run(self._check_route53())

    async def _check_route53(self):
        with moto_server() as port, Route53Zone("example.com", port).serving(self.directory) as zone:
            await check_starter_failover(zone, self.directory, self.bin / "gtm")

    def check_up(self):
        """`gtm up` answers from the starter file, serves the dashboard and is found by `gtm status`."""
        self.run("gtm", "init")
        port, api = free_port(), f"127.0.0.1:{free_port()}"

        async def answers():
            assert process.poll() is None, "gtm up exited"
            query = dns.message.make_query("www.example.test", "A")
            try:
                response = dns.query.udp(query, "127.0.0.1", port=port, timeout=1)
            except dns.exception.Timeout, OSError:
                return False
            return [str(record) for rrset in response.answer for record in rrset] == ["127.0.0.11"]

        command = [self.bin / "gtm", "up", "--listen", f"127.0.0.1:{port}", "--api-listen", api]
        with subprocess.Popen(
            command, cwd=self.directory, env=self.environment, stdout=subprocess.PIPE
        ) as process:
            try:
                assert b"gtm is serving" in process.stdout.readline()
                asyncio.run(until_answered(answers, 120))
                self.run("gtm", "status")
                with contextlib.closing(http.client.HTTPConnection(api, timeout=60)) as connection:
                    connection.request("GET", "/")
                    assert b"<html" in connection.getresponse().read()
                    connection.request("GET", "/dashboard/uplot.LICENSE")
                    assert b"MIT License" in connection.getresponse().read()
            finally:
                process.terminate()
