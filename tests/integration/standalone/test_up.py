# SPDX-License-Identifier: Apache-2.0
"""`gtm up` as users run it: reloads, restarts, the other commands, and errors at start."""

import signal
import socket
from collections import defaultdict

import aiohttp
import pytest

from gtm.model.ids import Position
from gtm.runtime.files.changes import file_stamps
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until, until_answered

pytestmark = pytest.mark.integration


@pytest.fixture
def up(tmp_path):
    found = Standalone(tmp_path)
    found.file.write_text(zone())
    return found


async def test_nothing_is_written_at_rest_and_kill_9_does_not_lower_the_position(up):
    positions_by_files = defaultdict(set)

    async def position():
        return Position.parse((await up.gtm("status", "-o", "json")).json()["position"])

    async def advances_without_writes():
        positions = positions_by_files[file_stamps(sorted(up.state.rglob("*")))]
        is_long_enough = positions and max(positions).revision - min(positions).revision >= 7
        positions.add(await position())
        return is_long_enough  # seven revisions include a heartbeat

    up.file.write_text(zone())
    async with up.running():
        await until_answered(advances_without_writes, pause_s=3)
        before = await position()
        await up.stop(signal.SIGKILL)
        await up.start()
        assert await position() > before


async def test_the_file_is_reloaded_and_its_last_good_version_survives_errors_and_kill_9(up, tmp_path):
    others = [f"zone{number}" for number in range(6)]
    up.file.write_text(zone() + "".join(map(zone, others)))
    extra = tmp_path / "extra.yaml"
    extra.write_text(zone("extra"))
    async with up.running():
        assert await up.answer("ns1.zone5.test") == ["127.0.0.1"]
        assert (await up.gtm("apply", "-f", str(extra))).code == 0

        up.file.write_text(zone(address="127.0.0.2"))
        await until(lambda: "file_held" in up.log.read_text())
        assert (await up.gtm("confirm", "--reason", "retired")).code == 0
        await up.until_answer("ns1.zone5.test")
        assert await up.answer("ns1.shop.test") == ["127.0.0.2"]
        assert await up.answer("ns1.extra.test") == ["127.0.0.1"]

        for words in (("apply", "-f", "-"), ("delete", "DnsZone", "shop")):
            ran = await up.gtm(*words, "--force", "--reason", "test", stdin=zone())
            assert (ran.code, f"comes from {up.file}; edit that file" in ran.err) == (3, True), ran

        up.file.write_text(zone(address="127.0.0.3").replace("ns:", "nss:"))
        await until(lambda: "file_rejected" in up.log.read_text())
        workers = up.workers()
        await up.stop(signal.SIGKILL)
        orphaned = await up.gtm("status")
        assert orphaned.code == 2
        for text in (f"still answer on 127.0.0.1:{up.port}", f"--state-dir {up.state}", f"kill {workers[0]}"):
            assert text in " ".join(orphaned.err.split())
        await up.start()
        assert up.workers() == workers
        assert await up.answer("ns1.shop.test") == ["127.0.0.2"]
        status = await up.gtm("status")
        assert status.code == 1
        assert "last good version stays in effect" in status.out
        assert "nss" in status.out
        assert "[line 7]" in status.out
        assert "DnsZone/extra" in (await up.gtm("audit")).out

        up.file.write_text(zone(address="127.0.0.3"))
        up.process.send_signal(signal.SIGHUP)
        await up.until_answer("ns1.shop.test", "127.0.0.3")
        assert (await up.gtm("status")).code == 0
        assert await up.stop() == 0
        assert up.workers() == []
    assert "Traceback" not in up.log.read_text()


async def test_two_instances_are_told_apart_and_closed_to_everyone_without_their_token(up, tmp_path):
    other = Standalone(tmp_path, "other")
    other.file.write_text(zone("other"))
    other.words = other.words[:5]  # default addresses
    async with up.running(), other.running(), aiohttp.ClientSession() as session:
        ambiguous = await up.gtm("status")
        assert ambiguous.code == 2
        assert f"GTM_STATE_DIR={other.state}" in ambiguous.err
        chosen = {"GTM_STATE_DIR": str(other.state)}
        assert (await up.gtm("dns", "query", "ns1.other.test", environment=chosen)).code == 0
        by_flag = await up.gtm("status", "-o", "json", "--api", up.api, environment=chosen)
        assert by_flag.json()["standalone"]["file"] == str(up.file)

        second = await up.gtm(*up.words)
        assert (second.code, "in use by another process" in second.err) == (2, True), second

        own, foreign = ((each.state / "token").read_text().strip() for each in (up, other))
        for token, status in (("", 401), (foreign, 401), (own, 200)):
            headers = {"Authorization": f"Bearer {token}"} if token else {}
            async with session.get(f"http://{up.api}/api/v1/status", headers=headers) as response:
                assert response.status == status
        cross_site = {"Authorization": f"Bearer {own}", "Origin": "http://other.test"}
        async with session.post(f"http://{up.api}/api/v1/overrides", headers=cross_site) as response:
            assert response.status == 403
    assert own not in up.log.read_text()
    assert (up.state / "token").stat().st_mode & 0o077 == 0


async def test_errors_at_start_name_their_cause(up, tmp_path):
    async def fails(message, *flags):
        ran = await up.gtm(*up.words, *flags)
        assert (ran.code, message in ran.err, "Traceback" in ran.err) == (2, True, False), ran

    with socket.socket(type=socket.SOCK_DGRAM) as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)  # a worker could bind beside it
        holder.bind(("127.0.0.1", up.port))
        await fails("already in use")
    await fails("must be a loopback address", "--api-listen", "192.0.2.1:8080")
    await fails("is not a directory", "--state-dir", str(up.file))
    await fails("longer than", "--state-dir", str(tmp_path.joinpath(*["x" * 100] * 5)))
    await fails("`gtm init`", "-f", str(tmp_path / "missing.yaml"))
    up.file.write_text("")
    await fails("has no resources")
    up.state.chmod(0o777)
    await fails("chmod o-w")
    assert up.workers() == []


async def test_diff_prints_every_changed_field_in_full(up):
    def manifest(text):
        records = ", ".join(f"{{name: r{number}, type: TXT, values: [{text}]}}" for number in range(7))
        return zone("extra").replace("records: [", f"records: [{records}, ")

    old, new = "a" * 200, "b" * 200
    async with up.running():
        assert (await up.gtm("apply", "-f", "-", stdin=manifest(old))).code == 0
        diff = await up.gtm("diff", "-f", "-", stdin=manifest(new))
    lines = diff.out.splitlines()
    assert (diff.code, lines[0]) == (1, "changed DnsZone/extra")
    assert [line[0] for line in lines[1:15]] == ["-", "+"] * 7
    assert lines[13:15] == [f"- spec.records[r6].values[0]: {old}", f"+ spec.records[r6].values[0]: {new}"]
