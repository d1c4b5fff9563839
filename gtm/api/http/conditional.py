# SPDX-License-Identifier: Apache-2.0
"""Middleware for entity tags, preconditions, compression, query validation and body limits.

It handles `ETag`, `If-None-Match`, `If-Match` and `Content-Encoding`.
"""

import asyncio
import gzip
import hashlib
import re
from collections.abc import Awaitable, Callable

import msgspec
from aiohttp import ETag, web

from gtm.api.http.responses import Handler
from gtm.api.http.route import declared_route
from gtm.control.errors import sanitize_input
from gtm.model.errors import ConfigError, RecordError, StaleWrite

MIN_GZIP_BYTES = 1024
"""Smaller responses are not compressed."""
_GZIP_SUFFIX = "-gzip"
"""The ETag suffix of a compressed response, which has other bytes for the same state."""
_READ_METHODS = frozenset({"GET", "HEAD"})


@web.middleware
async def conditional_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Reject query parameters and preconditions that would be ignored. Tag and compress GET responses."""
    route = declared_route(request)
    if route:
        _check_query_parameters(request, route.query_parameters)
    if (
        request.method not in _READ_METHODS
        and "If-Match" in request.headers
        and not (route and route.supports_if_match)
    ):
        raise StaleWrite
    limit = route.max_body_bytes if route else request.client_max_size
    response = await _within_body_limit(request, handler, limit)
    if (
        request.method not in _READ_METHODS
        or response.status != 200
        or not isinstance(response, web.Response)
    ):
        return response
    body = response.body
    if not isinstance(body, bytes):
        return response
    should_compress = len(body) >= MIN_GZIP_BYTES and _accepts_gzip(request)
    tag = etag_of(body)
    response.etag = tag + _GZIP_SUFFIX if should_compress else tag
    response.headers["Vary"] = "Accept-Encoding"
    response.headers.setdefault("Cache-Control", "private, no-cache")
    if _etag_matches(request.if_none_match, tag):
        headers = {name: value for name, value in response.headers.items() if name != "Content-Type"}
        headers.pop("Content-Length", None)
        return web.Response(status=304, headers=headers)
    if should_compress:
        response.body = await asyncio.to_thread(gzip.compress, body, 5)
        response.headers["Content-Encoding"] = "gzip"
    return response


async def _within_body_limit(request: web.Request, handler: Handler, max_bytes: int) -> web.StreamResponse:
    """Call the handler with a limit on the request body, which applies after decompression."""
    message = f"{request.path}: the body is too large; the limit is {max_bytes} bytes, uncompressed"
    if (request.content_length or 0) > max_bytes:
        raise RecordError(message)
    try:
        return await handler(
            request if max_bytes == request.client_max_size else request.clone(client_max_size=max_bytes)
        )
    except web.HTTPRequestEntityTooLarge as error:
        raise RecordError(message) from error


def etag_of(body: bytes) -> str:
    return hashlib.blake2b(body, digest_size=12).hexdigest()


async def require_if_match(request: web.Request, get_current: Callable[[], Awaitable[object]]) -> None:
    """Raise StaleWrite unless `If-Match` matches the GET response's body, which `get_current` returns."""
    if request.if_match is None:
        return
    if not _etag_matches(request.if_match, etag_of(msgspec.json.encode(await get_current()))):
        raise StaleWrite


def _etag_matches(request_etags: tuple[ETag, ...] | None, current_etag: str) -> bool:
    return any(
        candidate.value == "*" or candidate.value.removesuffix(_GZIP_SUFFIX) == current_etag
        for candidate in request_etags or ()
    )


def _check_query_parameters(request: web.Request, allowed_parameters: tuple[str, ...]) -> None:
    unknown = [name for name in dict.fromkeys(request.query) if name not in allowed_parameters]
    if unknown:
        hint = f"known: {', '.join(allowed_parameters)}" if allowed_parameters else "it has none"
        raise ConfigError(
            [
                f"?{sanitize_input(name)}: {request.path} has no such query parameter ({hint})"
                for name in unknown
            ]
        )


def _accepts_gzip(request: web.Request) -> bool:
    accepted = request.headers.get("Accept-Encoding", "")
    return re.search(r"(?i)\bgzip\b(?!\s*;\s*q=0(\.0*)?\s*(,|$))", accepted) is not None
