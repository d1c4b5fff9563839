# SPDX-License-Identifier: Apache-2.0
"""An LRU cache of serialised responses, so that streams which need the same response share its bytes.

A nonce is specific to one stream, so it is appended to the shared bytes. Protobuf allows any field order.
"""

from collections import OrderedDict
from collections.abc import Callable

from gtm.xds.protocol.messages import render_content, render_nonce
from gtm.xds.protocol.subscription import Variant, XdsResponse
from gtm.xds.resource import ASSIGNMENT, Resource

MAX_CACHED_RESPONSES = 256
MAX_CACHED_BYTES = 32 * 1024 * 1024

_ResponseCacheKey = tuple[Variant, str, str, tuple[Resource, ...], tuple[str, ...], bool, bool]


class XdsResponseCache:
    """The response cache for all streams of one server."""

    def __init__(self, on_serialised: Callable[[], None] = lambda: None, control_plane_id: str = "") -> None:
        self._control_plane_id = control_plane_id
        self._entries: OrderedDict[_ResponseCacheKey, bytes] = OrderedDict()
        self._size_bytes = 0
        self._on_serialised = on_serialised

    def render(self, response: XdsResponse, variant: Variant, *, with_ttl: bool) -> bytes:
        """Serialise a response. TTLs are included only if `with_ttl` is true."""
        if response.type_url == ASSIGNMENT:  # each agent has its own marker, which would evict shared entries
            content = self._serialise(response, variant, with_ttl)
        else:
            content = self._shared_content(response, variant, with_ttl)
        return content + render_nonce(response.nonce, variant) if response.nonce else content

    def _serialise(self, response: XdsResponse, variant: Variant, with_ttl: bool) -> bytes:
        self._on_serialised()
        return render_content(response, variant, self._control_plane_id, with_ttl=with_ttl)

    def _shared_content(self, response: XdsResponse, variant: Variant, with_ttl: bool) -> bytes:
        key = (
            variant,
            response.type_url,
            response.version,
            response.resources,
            response.removed,
            response.heartbeat,
            with_ttl,
        )
        content = self._entries.get(key)
        if content is None:
            content = self._serialise(response, variant, with_ttl)
            self._store(key, content)
        else:
            self._entries.move_to_end(key)
        return content

    def _store(self, key: _ResponseCacheKey, serialised_response: bytes) -> None:
        if len(serialised_response) > MAX_CACHED_BYTES:
            return
        self._entries[key] = serialised_response
        self._size_bytes += len(serialised_response)
        while len(self._entries) > MAX_CACHED_RESPONSES or self._size_bytes > MAX_CACHED_BYTES:
            _, dropped = self._entries.popitem(last=False)
            self._size_bytes -= len(dropped)
