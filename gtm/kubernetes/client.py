# SPDX-License-Identifier: Apache-2.0
"""The client for a Kubernetes API server.

    async with KubernetesApi(kubeconfig) as api:
        await api.create("/api/v1/namespaces/shop/configmaps", dict, {"metadata": {"name": "web"}})
        items, revision = await api.list("/api/v1/configmaps", dict, label_selector="app=web")

Every request raises KubernetesApiError or one of UNREACHABLE if it fails. The client repeats a request only
once, and only with reloaded credentials. Callers retry everything else, and pass `retry_after(error)` to
their backoff.
"""

import builtins
import socket
from collections.abc import AsyncIterable, AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Self
from urllib.parse import quote

import aiohttp
import msgspec

from gtm.kubernetes.connection import Connections
from gtm.kubernetes.objects import ErrorStatus, RawList
from gtm.model.errors import ConfigError, GtmError
from gtm.runtime.retry import parse_retry_after

if TYPE_CHECKING:
    from kubernetes.aio.client import ApiClient

JSON = "application/json"
METADATA_ONLY = "application/json;as=PartialObjectMetadata{};g=meta.k8s.io;v=v1"
MERGE = "application/merge-patch+json"
GONE, NOT_FOUND, CONFLICT, UNAUTHORIZED = 410, 404, 409, 401
PAGE_SIZE = 500
_THROTTLED = (429, 503)
_TIMEOUT_S = 30.0
_MAX_REASON = 300


class KubernetesApiError(GtmError):
    """The API server rejected a request or sent an invalid response. `code` is the HTTP status."""

    def __init__(self, status_code: int, reason: str, retry_after_s: float | None = None) -> None:
        self.code = status_code
        self.retry_after_s = retry_after_s
        super().__init__(f"HTTP {status_code}: {reason[:_MAX_REASON]}")


UNREACHABLE = (aiohttp.ClientError, TimeoutError, OSError)
"""The errors of a request that got no response. They include unusable credentials."""


def retry_after(error: BaseException) -> float | None:
    """Return the seconds that the server asked the client to wait, if it did."""
    return getattr(error, "retry_after_s", None)


class KubernetesApi:
    """Connects with a kubeconfig, or with the pod's service account if `kubeconfig` is None.

    Nothing is opened before the first request. Responses are decoded as `response_type`.
    """

    def __init__(self, kubeconfig: Path | None, context_name: str | None = None) -> None:
        self._connections = Connections(kubeconfig, context_name)
        self._borrowed: ApiClient | None = None

    @classmethod
    def from_client(cls, client: ApiClient) -> Self:
        """Use a client of the `kubernetes` package. The caller renews its credentials and closes it."""
        api = cls(None)
        api._borrowed = client
        return api

    async def __aenter__(self) -> Self:
        """Read the configuration. Raises ConfigError if it is unusable."""
        try:
            self._connections.reload()
        except OSError as error:
            raise ConfigError([str(error)]) from error
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._connections.close()

    async def get[Decoded](self, path: str, response_type: type[Decoded]) -> Decoded:
        return await self.send("GET", path, response_type)

    async def list[Decoded](
        self, collection_path: str, item_type: type[Decoded], *, label_selector: str = ""
    ) -> tuple[builtins.list[Decoded], str]:
        """Return all objects that match a label selector, and the list's resourceVersion."""
        items, revision = [], ""
        async for page in list_pages(self, collection_path, label_selector):
            items += [_decode(item, item_type, 200, collection_path) for item in page.items or ()]
            revision = page.metadata.resource_version
        return items, revision

    async def create[Decoded](
        self, collection_path: str, response_type: type[Decoded], body: object
    ) -> Decoded:
        """Create an object. The code is CONFLICT if the name is taken."""
        return await self.send("POST", collection_path, response_type, body)

    async def update[Decoded](self, path: str, response_type: type[Decoded], body: object) -> Decoded:
        """Replace an object. The code is CONFLICT if the body's resourceVersion is stale."""
        return await self.send("PUT", path, response_type, body)

    async def patch[Decoded](self, path: str, response_type: type[Decoded], body: object) -> Decoded:
        """Apply a JSON merge patch (RFC 7386)."""
        return await self.send("PATCH", path, response_type, body, content_type=MERGE)

    async def delete(self, path: str, *, resource_version: str = "") -> bool:
        """Delete an object and return whether it existed. A stale `resource_version` is a CONFLICT."""
        options = {"preconditions": {"resourceVersion": resource_version}} if resource_version else None
        try:
            await self.send("DELETE", path, dict, options)
        except KubernetesApiError as error:
            if error.code != NOT_FOUND:
                raise
            return False
        return True

    async def send[Decoded](
        self,
        method: str,
        path: str,
        response_type: type[Decoded],
        body: object = None,
        *,
        accept_header: str = JSON,
        content_type: str = JSON,
    ) -> Decoded:
        """Send any request. `content_type` is the content type of the body."""
        headers = {"Accept": accept_header, "Content-Type": content_type}
        async with self._request(method, path, headers, body, _TIMEOUT_S) as response:
            return _decode(await response.read(), response_type, response.status, path)

    async def stream(self, path: str, on_chunk: Callable[[bytes], None]) -> None:
        """Read a response of any size and format, such as a pod's log."""
        async with self._request("GET", path, {"Accept": "*/*"}, None, _TIMEOUT_S) as response:
            async for chunk in response.content.iter_any():
                on_chunk(chunk)

    @asynccontextmanager
    async def watch(
        self, path: str, accept_header: str, timeout_s: float
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """Yield the lines of a watch. TCP keepalive detects a lost server within half a minute."""
        async with self._request("GET", path, {"Accept": accept_header}, None, timeout_s) as response:
            _keep_alive(response)
            yield whole_lines(response.content.iter_any())

    @asynccontextmanager
    async def _request(
        self, method: str, path: str, headers: dict[str, str], body: object, timeout_s: float
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        if self._borrowed is not None:
            async with await _call(self._borrowed, method, path, headers, body, timeout_s) as response:
                await _raise_for_status(response)
                yield response
            return
        # Repeating is safe for writes too: the server has not acted after a 401 or a failed handshake.
        for may_repeat in (True, False):
            access = await self._connections.access()
            _, credential = access
            authorization = (
                {"Authorization": credential.authorization_header} if credential.authorization_header else {}
            )
            async with AsyncExitStack() as stack:
                pool = await stack.enter_async_context(self._connections.pool(access))
                try:
                    response = await _call(pool, method, path, headers | authorization, body, timeout_s)
                except aiohttp.ClientSSLError:
                    if may_repeat and await self._connections.renew(access, was_unauthorized=False):
                        continue
                    raise
                await stack.enter_async_context(response)
                if response.status != UNAUTHORIZED:
                    self._connections.record_accepted()
                elif may_repeat and await self._connections.renew(access, was_unauthorized=True):
                    continue
                await _raise_for_status(response)
                yield response
                return


async def list_pages(
    api: KubernetesApi, collection_path: str, label_selector: str = "", accept_header: str = JSON
) -> AsyncIterator[RawList]:
    """Yield a list page by page, so that neither side holds all of it in memory."""
    first_page_path = f"{collection_path}?limit={PAGE_SIZE}" + (
        f"&labelSelector={quote(label_selector)}" if label_selector else ""
    )
    path = first_page_path
    while True:
        page = await api.send("GET", path, RawList, accept_header=accept_header)
        if not page.metadata.resource_version:
            raise KubernetesApiError(0, f"{collection_path}: the list has no resourceVersion")
        yield page
        if not page.metadata.continue_:
            return
        path = f"{first_page_path}&continue={quote(page.metadata.continue_)}"


def watch_path(collection_path: str, label_selector: str, resource_version: str, timeout_s: int) -> str:
    """Return the path of a watch that starts after `resource_version` and that the server ends after
    `timeout_s`.
    """
    path = f"{collection_path}?watch=1&allowWatchBookmarks=true&timeoutSeconds={timeout_s}"
    return f"{path}&resourceVersion={resource_version}" + (
        f"&labelSelector={quote(label_selector)}" if label_selector else ""
    )


async def _call(
    kubernetes_client: ApiClient,
    method: str,
    path: str,
    headers: dict[str, str],
    body: object,
    timeout_s: float,
) -> aiohttp.ClientResponse:
    method, url, headers, body, _ = await kubernetes_client.param_serialize(
        method, path, header_params=headers, body=body, auth_settings=["BearerToken"]
    )
    timeout = aiohttp.ClientTimeout(total=timeout_s, sock_connect=5.0)
    result = await kubernetes_client.call_api(method, url, headers, body, _request_timeout=timeout)
    response: aiohttp.ClientResponse = result.response
    return response


async def _raise_for_status(response: aiohttp.ClientResponse) -> None:
    if response.status >= 300:
        header = response.headers.get("Retry-After") if response.status in _THROTTLED else None
        raise KubernetesApiError(
            response.status, _error_message(await response.read()), parse_retry_after(header)
        )


def _decode[Decoded](
    response_body: bytes | msgspec.Raw, response_type: type[Decoded], status_code: int, path: str
) -> Decoded:
    try:
        return msgspec.json.decode(response_body, type=response_type)
    except msgspec.MsgspecError as error:
        raise KubernetesApiError(status_code, f"{path}: unexpected response: {error}") from error


def check_kubeconfig_or_in_cluster(kubeconfig: Path | None, environment: Mapping[str, str]) -> None:
    """Raise ConfigError if there is neither a readable kubeconfig nor a service account."""
    if kubeconfig is not None:
        try:
            kubeconfig.read_bytes()
        except OSError as error:
            raise ConfigError([f"{kubeconfig}: {error.strerror}; name a kubeconfig file"]) from error
    elif "KUBERNETES_SERVICE_HOST" not in environment:
        raise ConfigError(
            [
                (
                    "sources: kubernetes: this process is not running in a pod; name a kubeconfig file "
                    "(kubeconfig: PATH)"
                )
            ]
        )


def _error_message(response_body: bytes) -> str:
    try:
        status = msgspec.json.decode(response_body, type=ErrorStatus)
    except msgspec.MsgspecError:
        return response_body.decode(errors="replace")
    return status.message or status.reason


def _keep_alive(response: aiohttp.ClientResponse) -> None:
    transport = response.connection.transport if response.connection else None
    connection_socket = transport.get_extra_info("socket") if transport else None
    if connection_socket is not None:
        connection_socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in (("TCP_KEEPIDLE", 10), ("TCP_KEEPINTVL", 5), ("TCP_KEEPCNT", 3)):
            if hasattr(socket, option):
                connection_socket.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)


async def whole_lines(chunks: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    """Yield each complete line without its line break. Unlike aiohttp's reader, this has no length limit."""
    partial_line: list[bytes] = []
    async for chunk in chunks:
        first, *more = chunk.split(b"\n")
        partial_line.append(first)
        for fragment in more:
            yield b"".join(partial_line)
            partial_line = [fragment]
