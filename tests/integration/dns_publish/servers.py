# SPDX-License-Identifier: Apache-2.0
"""BIND and Knot as primary servers that take signed updates, each with all its files in one folder."""

import asyncio
import signal
import subprocess
import time
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import dns.tsig
import dns.update
import pytest

from tests.conformance.peers import installed
from tests.support.ports import free_port

ZONE = "example.org"
SECRET = "c2VjcmV0IG9mIHRoZSB0ZXN0cywgMzIgYnl0ZXMgaW4gYWxsLg=="
KEY = dns.tsig.Key("gtm", SECRET, "hmac-sha256")
TEXT = """\
$TTL 1h
@ SOA ns hostmaster 1 1h 1h 1w 30
@ NS ns
ns A 192.0.2.1
mail A 192.0.2.25
"""
_BIND = """\
options {{ directory "{folder}"; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
  pid-file "{folder}/pid"; session-keyfile "{folder}/session.key"; lock-file none; recursion no;
  dnssec-validation no; notify no; allow-query {{ any; }}; }};
controls {{ }};
key "gtm" {{ algorithm hmac-sha256; secret "{secret}"; }};
zone "{zone}" {{ type primary; file "zone"; allow-update {{ key gtm; }}; allow-transfer {{ key gtm; }}; }};
"""
_KNOT = """\
server:
  rundir: {folder}
  listen: 127.0.0.1@{port}
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
log:
  - target: {folder}/knot.log
    any: info
database:
  storage: {folder}/db
key:
  - id: gtm
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: gtm
    key: gtm
    action: [transfer, update]
zone:
  - domain: {zone}
    storage: {folder}
    file: zone
    acl: gtm
    zonefile-sync: 0
"""
PROGRAMS = {"bind": "named", "knot": "knotd"}


class Primary:
    """One server of one zone; may be stopped and started again on its port."""

    def __init__(self, kind: str, folder: Path) -> None:
        self.port = free_port()
        self._folder = folder
        self._process: subprocess.Popen[bytes] | None = None
        program = installed(PROGRAMS[kind])
        if program is None:
            pytest.skip(f"{PROGRAMS[kind]} isn't installed (.ci/setup servers)")
        config = folder / "config"
        template = _BIND if kind == "bind" else _KNOT
        config.write_text(template.format(folder=folder, port=self.port, secret=SECRET, zone=ZONE))
        (folder / "zone").write_text(TEXT)
        (folder / "db").mkdir()
        self._command = [program, "-f", "-n", "1"] if kind == "bind" else [program]
        self._command += ["-c", str(config)]

    @property
    def address(self) -> str:
        """host:port."""
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start, and wait until it answers."""
        with open(self._folder / "output", "a") as output:
            self._process = subprocess.Popen(
                self._command, stdout=output, stderr=output, stdin=subprocess.DEVNULL
            )
        deadline = time.monotonic() + 30
        query = dns.message.make_query(ZONE, "SOA", flags=0)
        while time.monotonic() < deadline and self._process.poll() is None:
            try:
                if dns.query.tcp(query, "127.0.0.1", timeout=2, port=self.port).answer:
                    return
            except OSError, EOFError, dns.exception.Timeout:
                time.sleep(0.02)
        raise AssertionError(f"{self._command} doesn't answer: {(self._folder / 'output').read_text()}")

    def stop(self) -> None:
        """Stop and wait; no error if it is stopped."""
        if self._process is None:
            return
        self._process.send_signal(signal.SIGTERM)
        try:
            self._process.wait(20)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._process = None

    async def texts(self, name: str, rtype: str = "A") -> list[str]:
        """The records of a name, sorted; empty for NODATA. NXDOMAIN is told as such."""
        query = dns.message.make_query(f"{name}.{ZONE}", rtype, flags=0)
        reply = await asyncio.to_thread(dns.query.tcp, query, "127.0.0.1", timeout=45, port=self.port)
        if reply.rcode() == dns.rcode.NXDOMAIN:
            return ["NXDOMAIN"]
        return sorted(item.to_text() for rrset in reply.answer for item in rrset)

    async def edit(self, *changes: tuple[str | int, ...]) -> None:
        """Somebody else's update: each of `changes` is a method of dnspython's message and its arguments."""
        message = dns.update.UpdateMessage(ZONE, keyring=KEY, keyalgorithm=KEY.algorithm)
        for method, *arguments in changes:
            getattr(message, str(method))(*arguments)
        reply = await asyncio.to_thread(dns.query.tcp, message, "127.0.0.1", timeout=45, port=self.port)
        assert reply.rcode() == dns.rcode.NOERROR
