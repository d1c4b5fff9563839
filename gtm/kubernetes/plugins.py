# SPDX-License-Identifier: Apache-2.0
"""Runs a kubeconfig's credential plugin (`exec` or `auth-provider`) and caches the result until it expires.

The `kubernetes` package runs exec plugins without a timeout, continues anonymously when one fails and writes
every key to a temporary file. This module therefore runs them itself, and leaves `auth-provider` to the
package.
"""

import asyncio
import copy
import math
import os
import signal
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime
from functools import partial

import aiohttp
import msgspec
import structlog
lazy from kubernetes.aio.client import Configuration
lazy from kubernetes.aio.config import ConfigException
lazy from kubernetes.aio.config.kube_config import KubeConfigLoader

from gtm.kubernetes.kubeconfig import Credential, CredentialsError, ExecConfig, bearer_header
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import wait_for_event

_log = structlog.get_logger()

TIMEOUT_S = 30.0
INTERACTIVE_TIMEOUT_S = 300.0
"""The limit in a terminal, where a plugin may wait for a login."""
_RENEW_AT = 0.8
"""The share of a credential's lifetime after which the plugin runs again in the background."""
_MIN_LIFETIME_S = 1.0
_MAX_OUTPUT_BYTES = 1 << 20


class CachedCredentialPlugin:
    """Caches a plugin's credential. Concurrent callers share one run, and fruitless runs back off."""

    def __init__(self, fetch: Callable[[], Awaitable[Credential]]) -> None:
        self._fetch = fetch
        self._credential: Credential | None = None
        self._error = ""
        self._fetch_task: asyncio.Task[None] | None = None
        self._backoff = Backoff(0.5, 10.0)
        self._renew_at = self._expires_at = self._not_before = -math.inf

    async def get(self) -> Credential:
        """Return the credential. Waits for the plugin only if none is valid. Raises CredentialsError."""
        now = asyncio.get_running_loop().time()
        if now >= self._expires_at:
            await self.renew()
            if self._error:
                raise CredentialsError(self._error)
        elif now >= self._renew_at:
            self._start()
        assert self._credential is not None
        return self._credential

    async def renew(self) -> None:
        """Run the plugin unless it is backing off, and wait for it."""
        self._start()
        if self._fetch_task:
            await asyncio.wait([self._fetch_task])  # a cancelled caller leaves the run to the others

    def record_accepted(self) -> None:
        """Record that the API server accepted the credential, so the next 401 renews it at once."""
        if not self._error:
            self._backoff.reset()
            self._not_before = -math.inf

    async def close(self) -> None:
        """Stop a running plugin."""
        self._error = "the credential plugin was stopped"
        self._not_before = math.inf
        if self._fetch_task:
            self._fetch_task.cancel()
            await asyncio.wait([self._fetch_task])

    def _start(self) -> None:
        if self._fetch_task is None and asyncio.get_running_loop().time() >= self._not_before:
            self._fetch_task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            credential = await self._fetch()
        except CredentialsError as error:
            if str(error) != self._error:
                _log.warning("kubernetes_credential_plugin_failed", reason=str(error))
            self._error = str(error)
        else:
            lifetime_s = math.inf if credential.expires_at is None else credential.expires_at - time.time()
            self._credential = credential
            self._error = ""
            self._expires_at = loop.time() + max(_MIN_LIFETIME_S, lifetime_s)
            self._renew_at = loop.time() + max(_MIN_LIFETIME_S, lifetime_s * _RENEW_AT)
        finally:
            self._fetch_task = None
        self._not_before = loop.time() + self._backoff.next_s()


def open_plugin(config: ExecConfig | dict[str, object]) -> CachedCredentialPlugin:
    """Return the cache for an `exec` or `auth-provider` entry. Nothing runs yet."""
    if isinstance(config, ExecConfig):
        return CachedCredentialPlugin(partial(run_exec_plugin, config))
    # The library stores refreshed tokens in the entry, so every run gets the same copy.
    return CachedCredentialPlugin(partial(_run_auth_provider, copy.deepcopy(config)))


class _ExecStatus(msgspec.Struct, rename="camel"):
    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: datetime | None = None


class _ExecCredential(msgspec.Struct, rename="camel"):
    api_version: str
    status: _ExecStatus


class _Output(asyncio.SubprocessProtocol):
    """Collects the start of stdout and stderr. `ended` is set once the process and its pipes have closed."""

    def __init__(self) -> None:
        self.by_fd = {1: b"", 2: b""}
        self.ended = asyncio.Event()

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if len(self.by_fd[fd]) < _MAX_OUTPUT_BYTES:
            self.by_fd[fd] += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.ended.set()


async def run_exec_plugin(config: ExecConfig, timeout_s: float | None = None) -> Credential:
    """Run an exec plugin once and return its credential. Raises CredentialsError."""
    interactive = config.interactive_mode != "Never" and os.isatty(0) and os.isatty(1)
    timeout_s = timeout_s or (INTERACTIVE_TIMEOUT_S if interactive else TIMEOUT_S)
    try:
        async with asyncio.timeout(timeout_s):
            output = await _run_process(config, interactive=interactive)
        return _parse_output(output, config.api_version)
    except TimeoutError as error:
        raise CredentialsError(f"exec plugin {config.command}: killed after {timeout_s:g} s") from error
    except (OSError, ValueError, msgspec.MsgspecError) as error:
        raise CredentialsError(f"exec plugin {config.command}: {error}") from error


async def _run_process(config: ExecConfig, *, interactive: bool) -> bytes:
    # When a start is cancelled, asyncio kills the process but not its children. So the start always finishes.
    starting = asyncio.create_task(_start_process(config, interactive=interactive))
    try:
        process, output = await asyncio.shield(starting)
        await output.ended.wait()
    finally:
        await asyncio.wait([starting])
        if starting.exception() is None:
            await _end_process(*starting.result(), interactive=interactive)
    if code := process.get_returncode():
        raise ValueError(f"exit code {code}: {output.by_fd[2][-300:].decode(errors='replace').strip()}")
    return output.by_fd[1]


async def _start_process(
    config: ExecConfig, *, interactive: bool
) -> tuple[asyncio.SubprocessTransport, _Output]:
    info = {"apiVersion": config.api_version, "kind": "ExecCredential", "spec": {"interactive": interactive}}
    environment = os.environ | {variable.name: variable.value for variable in config.env or ()}
    return await asyncio.get_running_loop().subprocess_exec(
        _Output,
        config.command,
        *map(str, config.args or ()),
        env=environment | {"KUBERNETES_EXEC_INFO": msgspec.json.encode(info).decode()},
        stdin=None if interactive else asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=None if interactive else asyncio.subprocess.PIPE,
        start_new_session=not interactive,
    )


async def _end_process(process: asyncio.SubprocessTransport, output: _Output, *, interactive: bool) -> None:
    if not output.ended.is_set():
        # A plugin is often a script whose child hangs, so kill the whole process group.
        with suppress(ProcessLookupError, PermissionError):
            kill = os.kill if interactive else os.killpg
            kill(process.get_pid(), signal.SIGKILL)
        await wait_for_event(output.ended, 1.0)
    process.close()


def _parse_output(output: bytes, api_version: str) -> Credential:
    result = msgspec.json.decode(output, type=_ExecCredential)
    if result.api_version != api_version:
        raise ValueError(f"the output has apiVersion {result.api_version}, expected {api_version}")
    status = result.status
    certificate, key = status.client_certificate_data, status.client_key_data
    if bool(certificate) != bool(key) or not (status.token or certificate):
        raise ValueError("the output needs a token, or clientCertificateData and clientKeyData")
    return Credential(
        bearer_header(status.token) if status.token else "",
        f"{certificate}\n{key}".encode() if certificate else b"",
        status.expiration_timestamp.timestamp() if status.expiration_timestamp else None,
    )


async def _run_auth_provider(provider_config: dict[str, object]) -> Credential:
    kubeconfig = {
        "contexts": [{"name": "only", "context": {"cluster": "only", "user": "only"}}],
        "clusters": [{"name": "only", "cluster": {}}],
        "users": [{"name": "only", "user": {"auth-provider": provider_config}}],
    }
    loaded = Configuration()
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await KubeConfigLoader(kubeconfig, "only").load_and_set(loaded)
    except (ConfigException, aiohttp.ClientError, OSError, ValueError, KeyError, TypeError) as error:
        raise CredentialsError(f"auth-provider {provider_config.get('name')}: {error!r}") from error
    # The library refreshes a token in its last five minutes, so asking once a minute is enough.
    return Credential(loaded.api_key.get("BearerToken", ""), expires_at=time.time() + 75)
