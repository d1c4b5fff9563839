# SPDX-License-Identifier: Apache-2.0
"""Failing plugins and broken files. tests/integration/kubernetes/test_rotation.py covers rotation itself."""

import asyncio
import json
import time
from contextlib import suppress
from pathlib import Path

import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gtm.kubernetes.client import KubernetesApi, KubernetesApiError
from gtm.kubernetes.connection import Connections
from gtm.kubernetes.kubeconfig import Credential, CredentialsError, ExecConfig, KubernetesApiServer
from gtm.kubernetes.plugins import CachedCredentialPlugin, run_exec_plugin
from gtm.model.errors import ConfigError
from tests.support.virtual_time import run_in_virtual_time
from tests.support.waiting import until

VERSION = "client.authentication.k8s.io/v1"
URL = "http://127.0.0.1:1"


def kubeconfig(folder, user, url=URL, current="a"):
    content = {
        "clusters": [
            {"name": "a", "cluster": {"server": url}},
            {"name": "b", "cluster": {"server": f"{URL}0"}},
        ],
        "users": [{"name": "u", "user": user}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": "u"}} for name in "ab"],
        "current-context": current,
    }
    (folder / "kubeconfig").write_text(yaml.safe_dump(content))
    return folder / "kubeconfig"


def script(text):
    return ExecConfig(VERSION, "sh", ("-c", text), interactive_mode="Never")


def is_running(pid):
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().split()[2] != "Z"
    return False


async def test_a_hanging_plugin_leaves_the_loop_free_and_is_killed_with_its_children(tmp_path):
    file = tmp_path / "pid"
    running = asyncio.create_task(run_exec_plugin(script(f"tail -f /dev/null & echo $! > {file}; wait")))
    await until(lambda: file.exists() and file.read_text().endswith("\n"))
    running.cancel()
    await asyncio.wait([running])
    await until(lambda: not is_running(int(file.read_text())))
    with pytest.raises(CredentialsError, match=r"killed after 0\.1 s"):
        await run_exec_plugin(script("exec tail -f /dev/null"), 0.1)


async def test_a_plugin_that_is_cancelled_while_it_starts_is_killed_with_its_children(tmp_path):
    file = tmp_path / "pid"
    running = asyncio.create_task(run_exec_plugin(script(f"tail -f /dev/null & echo $! > {file}; wait")))
    while not (file.exists() and file.read_text().endswith("\n")):
        await asyncio.sleep(0)
        # A busy loop lets the plugin start its child before asyncio has connected the pipes.
        time.sleep(0.3)  # noqa: ASYNC251
    running.cancel()
    await asyncio.wait([running])
    await until(lambda: not is_running(int(file.read_text())))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("head -c 3000000 /dev/zero >&2; exit 3", "exit code 3"),
        ("echo log in first >&2; exit 1", "log in first"),
        ("echo hello", "malformed"),
        (f"echo '{json.dumps({'apiVersion': VERSION, 'status': {}})}'", "needs a token"),
    ],
)
async def test_a_failing_plugin_is_reported(text, message):
    with pytest.raises(CredentialsError, match=message):
        await run_exec_plugin(script(text))


def test_a_valid_credential_stays_in_use_while_its_renewal_hangs():
    runs = []

    async def fetch():
        runs.append(1)
        if len(runs) == 2:
            await asyncio.sleep(30)
            raise CredentialsError("killed")
        return Credential(f"token {len(runs)}", expires_at=time.time() + 1000)

    async def scenario():
        plugin, loop = CachedCredentialPlugin(fetch), asyncio.get_running_loop()
        await asyncio.gather(*(plugin.get() for _ in range(20)))
        assert len(runs) == 1
        await asyncio.sleep(900)
        began = loop.time()
        assert (await plugin.get()).authorization_header == "token 1"
        assert loop.time() == began
        await asyncio.sleep(200)
        assert (await plugin.get()).authorization_header == "token 3"

    run_in_virtual_time(scenario())


def test_a_plugin_whose_tokens_are_rejected_backs_off():
    runs = []

    async def fetch():
        runs.append(1)
        return Credential("rejected")

    async def scenario():
        plugin = CachedCredentialPlugin(fetch)
        for _ in range(1000):
            await plugin.renew()
            await asyncio.sleep(0.1)

    run_in_virtual_time(scenario())
    assert 10 <= len(runs) <= 25


@pytest.mark.parametrize("broken", ["", "a: [", "[]", "clusters: []", None])
async def test_a_broken_kubeconfig_fails_a_start_but_not_a_reload(tmp_path, broken):
    path = kubeconfig(tmp_path, {"token": "secret"})
    connections = Connections(path, None)
    good = connections.reload()
    path.unlink() if broken is None else path.write_text(broken)
    assert connections.reload() == good
    with pytest.raises(ConfigError, match="kubeconfig"):
        await KubernetesApi(path).__aenter__()


async def test_a_reload_keeps_its_cluster_and_never_turns_anonymous(tmp_path):
    connections = Connections(kubeconfig(tmp_path, {"token": "one"}), None)
    connections.reload()
    kubeconfig(tmp_path, {"token": "two"}, current="b")
    connections.reload()
    kubeconfig(tmp_path, {})
    connections.reload()
    assert await connections.access() == (KubernetesApiServer(URL), Credential("Bearer two"))


def test_files_are_reloaded_without_an_error(tmp_path):
    async def scenario():
        connections = Connections(kubeconfig(tmp_path, {"token": "one"}), None)
        await connections.access()
        kubeconfig(tmp_path, {"token": "two"})
        await asyncio.sleep(11)
        assert (await connections.access())[1].authorization_header == "Bearer two"

    run_in_virtual_time(scenario())


async def test_an_auth_provider_supplies_the_token(tmp_path):
    user = {"auth-provider": {"name": "oidc", "config": {"id-token": "e30.e30.x"}}}
    assert (await Connections(kubeconfig(tmp_path, user), None).access())[1] == Credential("Bearer e30.e30.x")


async def test_a_replaced_pool_is_closed_by_its_last_user():
    connections = Connections(None, None)
    async with connections.pool((KubernetesApiServer(URL), Credential())) as old:
        old.rest_client.pool_manager = session = old.rest_client._create_pool_manager()
        async with connections.pool((KubernetesApiServer(f"{URL}0"), Credential())) as new:
            assert new is not old
        assert not session.closed
    assert session.closed
    await connections.close()


@pytest.mark.parametrize(("status", "expected"), [(429, 7), (503, 7), (404, None)])
async def test_retry_after_reaches_the_caller(tmp_path, status, expected):
    async def respond(_):
        return web.Response(status=status, headers={"Retry-After": "7"})

    async with (
        RawTestServer(respond) as server,
        KubernetesApi(kubeconfig(tmp_path, {}, str(server.make_url("/")))) as api,
    ):
        with pytest.raises(KubernetesApiError) as caught:
            await api.get("/api", dict)
    assert caught.value.retry_after_s == expected
