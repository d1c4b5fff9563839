# SPDX-License-Identifier: Apache-2.0
"""Serving zone files, and reloading them on SIGHUP."""

import asyncio
import os
import signal
import socket
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import dns.asyncquery
import dns.message
import pytest
from structlog.testing import capture_logs

from gtm.cli.commands.dns.serve import dns_settings, zone_files
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.supervisor.standalone import load_zones, serve_zones
from gtm.dns.zone import ZoneError
from gtm.model.errors import ConfigError
from tests.support.dns import ZONE, addresses
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture
def zone_file(tmp_path: Path) -> Path:
    path = tmp_path / "example.com.zone"
    path.write_text(ZONE)
    return path


@pytest.fixture
async def port(zone_file: Path, tmp_path: Path) -> AsyncIterator[int]:
    found = free_port()
    ready: asyncio.Future[AnswerTable] = asyncio.get_running_loop().create_future()
    serving = asyncio.create_task(
        serve_zones(
            {"example.com": zone_file},
            [("127.0.0.1", found)],
            1,
            state_dir=tmp_path / "state",
            on_ready=ready.set_result,
        )
    )
    await asyncio.wait((serving, ready), return_when=asyncio.FIRST_COMPLETED)
    yield found
    os.kill(os.getpid(), signal.SIGTERM)
    await serving


async def first_address(port: int) -> str:
    reply = await dns.asyncquery.udp(dns.message.make_query("mail.example.com", "A"), "127.0.0.1", 45, port)
    return addresses(reply)[0]


def write_and_hang_up(path: Path, text: str) -> None:
    path.write_text(text)
    os.kill(os.getpid(), signal.SIGHUP)


async def until_log(entries: Sequence[Mapping[str, object]], event: str) -> Mapping[str, object]:
    """Wait for the first entry of this event."""
    await until(lambda: any(entry["event"] == event for entry in entries))
    return next(entry for entry in entries if entry["event"] == event)


async def test_an_invalid_reload_keeps_the_zone_and_a_valid_reload_replaces_it(
    port: int, zone_file: Path
) -> None:
    with capture_logs() as entries:
        assert await first_address(port) == "192.0.2.25"
        write_and_hang_up(zone_file, ZONE.replace("192.0.2.25", "192.0.2.26") + "broken A 1.2.3\n")
        refused = await until_log(entries, "dns_reload_refused")
        assert "broken" in str(refused["faults"]) or "line" in str(refused["faults"])
        assert await first_address(port) == "192.0.2.25"
        write_and_hang_up(zone_file, ZONE.replace("192.0.2.25", "192.0.2.27"))
        await until_log(entries, "dns_reloaded")
        assert await first_address(port) == "192.0.2.27"


async def test_the_first_response_after_startup_comes_from_the_zone(zone_file: Path, tmp_path: Path) -> None:
    """Resolvers cache SERVFAIL, so a server must load its zones before it accepts queries."""
    port, first = free_port(), b""
    serving = asyncio.create_task(
        serve_zones({"example.com": zone_file}, [("127.0.0.1", port)], state_dir=tmp_path / "state")
    )
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.connect(("127.0.0.1", port))
        client.setblocking(False)
        while not first and not serving.done():
            with suppress(ConnectionRefusedError, BlockingIOError):
                client.send(dns.message.make_query("mail.example.com", "A").to_wire())
                await asyncio.wait({serving}, timeout=0.001)
                first = client.recv(512)
    os.kill(os.getpid(), signal.SIGTERM)
    await serving
    assert addresses(dns.message.from_wire(first)) == ["192.0.2.25"]


def test_errors_in_all_zone_files_are_reported_together(tmp_path: Path) -> None:
    (tmp_path / "a").write_text("x A 1.2.3\n")
    with pytest.raises(ZoneError) as caught:
        load_zones({"a.test": tmp_path / "a", "b.test": tmp_path / "missing"})
    report = "\n".join(caught.value.faults)
    assert "line 1" in report
    assert "missing: No such file" in report


def test_zone_arguments_accept_the_root_and_reject_duplicates_in_any_case() -> None:
    assert zone_files([".=root.zone", "a.test.=a"]) == {".": Path("root.zone"), "a.test": Path("a")}
    with pytest.raises(ConfigError, match="named twice"):
        zone_files(["a.test=a", "A.test=b"])


def test_the_default_listen_address_is_loopback() -> None:
    assert [str(address) for address in dns_settings(None, [], None, None).listen] == ["127.0.0.1:5300"]
