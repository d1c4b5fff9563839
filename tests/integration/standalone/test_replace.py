# SPDX-License-Identifier: Apache-2.0
"""`gtm up --replace` with real processes, judged by what a steady stream of queries gets."""

import asyncio
import os
import secrets
import signal
import socket
import sys
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path

import dns.message
import pytest

from gtm.model.errors import ConfigError
from gtm.standalone import handover
from gtm.standalone.handover import Predecessor
from tests.support.ports import free_port
from tests.support.query_stream import PRIMARY, STANDBY, UNAVAILABLE, WWW, QueryStream, node_with_sites
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until

pytestmark = pytest.mark.integration

_DANGLING = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: rival}
spec:
  hosts: [www0.shop.test]
  targets: [{cluster: primary, address: 127.0.33.1}]
"""


def has_ended(pid):
    with suppress(OSError):
        return not Path(f"/proc/{pid}/cmdline").read_bytes()
    return True


async def fails_to_replace(up, message, *flags):
    ran = await up.gtm(*up.words, "--replace", *flags)
    assert (ran.code, message in ran.err, "Traceback" in ran.err) == (2, True, False), ran
    assert up.process.returncode is None


async def until_resumed(up, count):
    await until(lambda: up.log.read_text().count("event=serving ") > count)


async def fail_in_every_way(up):
    """The last two attempts fail only after the running process has released its state."""
    good, workers = up.file.read_text(), sorted(up.workers())
    await fails_to_replace(up, "dns.workers", "--workers", "0")
    other = up.directory / "other.yaml"
    other.write_text(good + "kind: [")
    await fails_to_replace(up, "was not replaced", "-f", str(other))
    with socket.create_server(("127.0.0.1", 0)) as holder:
        taken = f"127.0.0.1:{holder.getsockname()[1]}"
        await fails_to_replace(up, "already in use", "--listen", taken)
        settings = up.directory / "up.yaml"
        settings.write_text(f"dns: {{proxied: {{listen: ['{taken}'], trusted: [127.0.0.0/8]}}}}")
        await fails_to_replace(up, "didn't start", "--config", str(settings))
    await until_resumed(up, 1)
    other.write_text(good + _DANGLING)
    await fails_to_replace(up, "www0.shop.test", "-f", str(other))
    await until_resumed(up, 2)
    assert sorted(up.workers()) == workers


async def test_replacements_lose_no_query_and_keep_health_and_drains(tmp_path):
    async with node_with_sites(tmp_path) as (up, sites), up.running("--replace", "--workers", "2"):
        async with QueryStream(up.port).running() as stream:
            old_workers = up.workers()
            await up.replace("--listen", f"127.0.0.2:{up.port}")
            await until(lambda: all(map(has_ended, old_workers)))
            assert len(up.workers()) == 1
        assert set(stream.outcomes) == {PRIMARY}

        assert (await up.gtm("drain", "primary", "--step", "100%", "--reason", "repair")).code == 0
        await up.until_answer(WWW, STANDBY)
        sites[PRIMARY].response = UNAVAILABLE
        async with QueryStream(up.port).running() as stream:
            await up.replace("--workers", "2")
        assert set(stream.outcomes) == {STANDBY}
        assert "repair" in (await up.gtm("status")).out


async def test_a_failed_replacement_leaves_the_old_process_serving_and_checking(tmp_path):
    async with node_with_sites(tmp_path) as (up, sites), up.running():
        async with QueryStream(up.port).running() as stream:
            await fail_in_every_way(up)
        assert set(stream.outcomes) == {PRIMARY}
        sites[PRIMARY].response = UNAVAILABLE
        await up.until_answer(WWW, STANDBY)


async def test_a_new_process_that_is_killed_halfway_leaves_no_worker_behind(tmp_path):
    async with node_with_sites(tmp_path) as (up, sites), up.running():
        workers = up.workers()
        async with QueryStream(up.port).running() as stream:
            new = await up.spawn(up.directory / "new.log", "--replace")
            await until((up.state / "dns" / "previous-worker-0.pid").exists)
            up.process.send_signal(signal.SIGSTOP)  # so that it cannot accept the commit
            try:
                await until(lambda: up.workers() not in ([], workers))
                (stray,) = up.workers()
            finally:
                new.kill()
                await new.wait()
                up.process.send_signal(signal.SIGCONT)
            await until_resumed(up, 1)
            await until(lambda: has_ended(stray))
        assert (set(stream.outcomes), up.workers()) == ({PRIMARY}, workers)
        sites[PRIMARY].response = UNAVAILABLE
        await up.until_answer(WWW, STANDBY)


async def test_queries_that_wait_in_the_sockets_of_frozen_workers_are_answered(tmp_path):
    async with node_with_sites(tmp_path) as (up, _), up.running("--workers", "2"):
        frozen, loop = up.workers(), asyncio.get_running_loop()
        replacing = asyncio.create_task(up.replace())
        await until(lambda: (up.state / "dns" / "previous-worker-1.pid").exists() or replacing.done())
        async with AsyncExitStack() as stack:
            for pid in frozen:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
                    stack.callback(os.kill, pid, signal.SIGKILL)
            wire, clients = dns.message.make_query(WWW, "A").to_wire(), []
            for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM) * 10:
                clients.append(client := stack.enter_context(socket.socket(type=kind)))
                client.connect(("127.0.0.1", up.port))
                client.send(wire if kind == socket.SOCK_DGRAM else len(wire).to_bytes(2) + wire)
                client.setblocking(False)
            for client in clients:
                assert socket.inet_aton(PRIMARY) in await asyncio.wait_for(loop.sock_recv(client, 512), 90)
        await replacing


async def test_only_a_known_version_is_admitted_and_only_one_process_at_a_time(tmp_path, monkeypatch):
    up = Standalone(tmp_path)
    up.file.write_text(zone())
    async with up.running():
        assert (up.state / handover.SOCKET_FILE).stat().st_mode & 0o777 == 0o600
        assert "add --replace" in (await up.gtm(*up.words)).err
        with closing(Predecessor.find(up.state)) as first, closing(Predecessor.find(up.state)) as second:
            await first.ask_for_sockets()
            for listener in first.listeners:
                listener.close()
            with pytest.raises(ConfigError, match="is taking over"):
                await second.ask_for_sockets()
        monkeypatch.setattr(handover, "VERSION", 99)
        with closing(Predecessor.find(up.state)) as future, pytest.raises(ConfigError, match="only version"):
            await future.ask_for_sockets()
        (up.state / handover.SOCKET_FILE).unlink()  # as with a release that has no handover
        await fails_to_replace(up, "restart it instead")


async def test_the_main_pid_and_the_watchdog_follow_the_new_process(tmp_path):
    up, name, loop = Standalone(tmp_path), f"gtm-test-{free_port()}", asyncio.get_running_loop()
    up.file.write_text(zone())
    up.environment = {"NOTIFY_SOCKET": f"@{name}", "WATCHDOG_USEC": "2000000"}
    messages = []

    def receive():
        message, ancillary, _, _ = systemd.recvmsg(100, 100)
        messages.append((int.from_bytes(ancillary[0][2][:4], sys.byteorder), message))

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        systemd.bind(f"\0{name}")
        loop.add_reader(systemd, receive)
        async with AsyncExitStack() as stack:
            stack.callback(loop.remove_reader, systemd)
            await stack.enter_async_context(up.running())
            up.environment = {}  # ExecReload gets neither variable
            failing = await up.spawn(tmp_path / "log", "--replace", "--detach", "-f", str(tmp_path / "none"))
            assert await failing.wait() == 2
            reload = await up.spawn(tmp_path / "log", "--replace", "--detach")
            assert (await reload.wait(), await up.process.wait()) == (0, 0)
            await until(lambda: messages[-1][0] != up.process.pid)
            new_pid = messages[-1][0]
            stack.push_async_callback(until, lambda: has_ended(new_pid))
            stack.callback(os.kill, new_pid, signal.SIGTERM)
            await until(lambda: (new_pid, b"WATCHDOG_USEC=2000000\nWATCHDOG=1") in messages)
            named_at = messages.index((up.process.pid, b"MAINPID=%d" % new_pid))
            assert {pid for pid, _ in messages[:named_at]} == {up.process.pid}

            os.kill(new_pid, signal.SIGHUP)
            await until(lambda: (tmp_path / "log").read_text().count("file_loaded") == 2)


async def test_two_peers_are_replaced_in_turn(tmp_path):
    async with node_with_sites(tmp_path) as (first, _), AsyncExitStack() as stack:
        second, secret = Standalone(tmp_path, "second"), tmp_path / "secret"
        second.file.write_text(first.file.read_text())
        secret.write_text(secrets.token_hex(32))
        secret.chmod(0o600)
        addresses = [f"127.0.0.1:{free_port()}" for _ in range(2)]
        for up, address in zip((first, second), addresses, strict=True):
            settings = up.directory / "up.yaml"
            settings.write_text(f"peers: {{nodes: {addresses}, listen: '{address}', secret_file: {secret}}}")
            up.words += ["--config", str(settings)]
            await stack.enter_async_context(up.running())
        async with QueryStream(first.port).running() as one, QueryStream(second.port).running() as other:
            await first.replace()
            await second.replace()
        assert set(one.outcomes + other.outcomes) == {PRIMARY}

        drained = await first.gtm("drain", "primary", "--step", "100%", "--reason", "x", "--api", first.api)
        assert drained.code == 0, drained
        await second.until_answer(WWW, STANDBY)
