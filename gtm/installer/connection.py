# SPDX-License-Identifier: Apache-2.0
"""An API client that reaches a fleet's managers through the Kubernetes API servers.

Each new tunnel reads the operator's identity from its Secret, so the client follows renewals and root
rotations. As with `ApiClient`, a request that may have changed something is never repeated.
"""

import asyncio
import base64
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Self

import aiohttp

from gtm.api.client import (
    REQUEST_TIMEOUT_S,
    ApiClient,
    ApiUnreachable,
    NotProcessed,
    ResponseLost,
    StateEvent,
)
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.svid import SECRET_NAMES, SVID_FILE_NAMES
from gtm.installer.cluster import ClusterClient, InstallError, clean_up_on_sigterm
from gtm.installer.fleet_file import FleetFile
from gtm.installer.tunnel import port_forward
from gtm.model.errors import ConfigError, StoreUnavailable
from gtm.runtime.files.atomic import write_file

_OPERATOR_IDENTITY = "gtm-operator-identity"
_API_PORT = 8080
_HEAD_START_S = 3.0
"""How long a cluster may take to connect before the next one is tried in parallel."""
_CONNECT_TIMEOUT_S = 60.0
_ALTERNATIVE_S = 10.0
"""How long to look for another manager after a response that etcd is unreachable. The others may be lost."""
_HANDSHAKE_TIMEOUT_S = 10.0


def connect_fleet(fleet: FleetFile) -> ApiClient:
    """Return a client that connects at its first request. GTM_IDENTITY replaces a missing Secret."""
    identity = os.environ.get("GTM_IDENTITY")
    return FleetClient(fleet, fallback_identity_dir=Path(identity) if identity else None)


@dataclass(frozen=True, slots=True)
class _ManagerTunnel:
    cluster_name: str
    client: ApiClient
    exit_stack: AsyncExitStack


class FleetClient(ApiClient):
    """Keeps one tunnel to a manager, and replaces it when it fails."""

    def __init__(
        self,
        fleet: FleetFile,
        identity_dir: Path | None = None,
        token_file: Path | None = None,
        *,
        fallback_identity_dir: Path | None = None,
        connect_timeout_s: float = _CONNECT_TIMEOUT_S,
        alternative_s: float = _ALTERNATIVE_S,
    ) -> None:
        super().__init__([spec.name for spec in fleet.control_plane_clusters], None)
        self._fleet = fleet
        self._identity = identity_dir
        self._fallback_identity_dir = fallback_identity_dir
        self._token_file = token_file
        self._connect_timeout_s = connect_timeout_s
        self._alternative_s = alternative_s
        self._connection: _ManagerTunnel | None = None
        self._connect_lock = asyncio.Lock()

    async def __aenter__(self) -> Self:
        clean_up_on_sigterm()  # The operator's key must not stay on disk.
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._connection:
            await self._close(self._connection)

    async def events(self) -> AsyncIterator[StateEvent]:
        async def subscribe(client: ApiClient) -> tuple[StateEvent, AsyncIterator[StateEvent]]:
            stream = client.events()
            return await anext(stream), stream

        first_event, stream = await self._with_failover(subscribe, is_read=True)
        yield first_event
        async for event in stream:
            yield event

    async def forward(
        self, method: str, target: str, body: bytes, headers: Mapping[str, str]
    ) -> aiohttp.ClientResponse:
        return await self._with_failover(
            lambda client: client.forward(method, target, body, headers), is_read=method == "GET"
        )

    async def prefer_current_manager(self) -> bool:
        """There is one tunnel, and only a failed request replaces it."""
        return False

    async def get_current(self, path: str) -> object:
        return await self._with_failover(lambda client: client.get_current(path), is_read=True)

    async def _request(
        self,
        method: str,
        path: str,
        body: object,
        query: dict[str, str],
        timeout_s: float = REQUEST_TIMEOUT_S,
        on_lines: Callable[[int], None] = lambda _lines: None,
    ) -> object:
        def send(client: ApiClient) -> Awaitable[object]:
            if method == "GET":
                return client.get(path, timeout_s, **query)
            if method == "DELETE":
                return client.delete(path, body)
            return client.post(path, body, within_s=timeout_s, heard=on_lines)

        is_dry_run = isinstance(body, dict) and body.get("dry_run") is True
        return await self._with_failover(send, is_read=method == "GET" or is_dry_run)

    async def _with_failover[Result](
        self, send: Callable[[ApiClient], Awaitable[Result]], *, is_read: bool
    ) -> Result:
        failures: dict[str, str] = {}
        unavailable: StoreUnavailable | None = None
        reused = self._connection
        while connection := await self._connect_within(
            self._alternative_s if unavailable else None, failures
        ):
            name = connection.cluster_name
            try:
                return await send(connection.client)
            except StoreUnavailable as error:
                if not (is_read or isinstance(error, NotProcessed)) or name in failures:
                    raise
                unavailable = error
                failures[name] = str(error)
                await self._close(connection)
            except RuntimeError:  # aiohttp sent nothing, if a concurrent request has closed the session.
                if connection is self._connection or not is_read:
                    raise
            except ApiUnreachable as error:
                await self._close(connection)
                if (isinstance(error, ResponseLost) and not is_read) or name in failures:
                    raise
                if connection is not reused:  # An old tunnel also fails if its pod was merely replaced.
                    failures[name] = f"cluster {name}: {error}"
        summary = f"no manager of the fleet {self._fleet.domain} is reachable"
        fix = "To use another site or context, run `gtm fleet use --context NAME`."
        raise unavailable or ApiUnreachable("\n".join([summary, *failures.values(), fix]))

    async def _close(self, connection: _ManagerTunnel) -> None:
        if self._connection is connection:
            self._connection = None
            await connection.exit_stack.aclose()

    async def _connect_within(
        self, timeout_s: float | None, error_by_cluster: dict[str, str]
    ) -> _ManagerTunnel | None:
        try:
            async with asyncio.timeout(timeout_s):
                return await self._connect(error_by_cluster)
        except TimeoutError:
            return None

    async def _connect(self, error_by_cluster: dict[str, str]) -> _ManagerTunnel | None:
        """Return the current connection, or open one to a cluster that is not in `error_by_cluster`."""
        waiting = [spec for spec in self._fleet.control_plane_clusters if spec.name not in error_by_cluster]
        attempts = set[asyncio.Task[None]]()
        async with self._connect_lock:
            try:
                while self._connection is None and (waiting or attempts):
                    if waiting:
                        cluster = ClusterClient(waiting.pop(0), self._fleet.namespace)
                        attempts.add(asyncio.create_task(self._try_cluster(cluster, error_by_cluster)))
                    finished, attempts = await asyncio.wait(
                        attempts, timeout=_HEAD_START_S, return_when=asyncio.FIRST_COMPLETED
                    )
                    await asyncio.gather(*finished)
            finally:
                for attempt in attempts:
                    attempt.cancel()
                await asyncio.gather(*attempts, return_exceptions=True)
            return self._connection

    async def _try_cluster(self, cluster: ClusterClient, error_by_cluster: dict[str, str]) -> None:
        """Set the connection unless another cluster was faster, or add the reason to `error_by_cluster`."""
        async with AsyncExitStack() as exit_stack:
            try:
                async with asyncio.timeout(self._connect_timeout_s):
                    identity = self._identity or await self._fetch_identity(cluster, exit_stack)
                    tunnel = port_forward(cluster, "service/gtm-manager", _API_PORT)
                    address = await exit_stack.enter_async_context(tunnel)
            except InstallError as error:
                error_by_cluster[cluster.name] = str(error)
                return
            except TimeoutError:
                error_by_cluster[cluster.name] = f"cluster {cluster.name}: its API server does not respond"
                return
            client = ApiClient([address], identity, self._token_file)
            client.connect_s = _HANDSHAKE_TIMEOUT_S
            await exit_stack.enter_async_context(client)
            if self._connection is None:
                self._connection = _ManagerTunnel(cluster.name, client, exit_stack.pop_all())

    async def _fetch_identity(self, cluster: ClusterClient, exit_stack: AsyncExitStack) -> Path:
        """Copy the operator's identity to a private directory that lasts as long as `exit_stack`."""
        source = f"cluster {cluster.name}: Secret {_OPERATOR_IDENTITY}"
        secret = await cluster.get("secret", _OPERATOR_IDENTITY)
        if secret is None:
            if self._fallback_identity_dir:
                return self._fallback_identity_dir
            raise InstallError(f"{source} does not exist; run `gtm fleet apply`, or set GTM_IDENTITY")
        directory = Path(exit_stack.enter_context(TemporaryDirectory(prefix="gtm-operator-")))
        for key, file_name in zip(SECRET_NAMES, SVID_FILE_NAMES, strict=True):
            content = base64.b64decode(secret.get("data", {}).get(key, ""))
            write_file(directory / file_name, content, 0o600, fsync=False)
        try:
            trust_domain = IdentityFiles(directory).load().bundle.trust_domain
        except ConfigError as error:
            cause = "; ".join(error.faults).replace(f"{directory}/", "")
            raise InstallError(f"{source} is unusable ({cause}); run `gtm fleet apply`") from error
        if trust_domain != self._fleet.control_trust_domain:
            raise InstallError(f"{source} belongs to another fleet ({trust_domain}); check the context")
        return directory
