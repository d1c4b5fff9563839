# SPDX-License-Identifier: Apache-2.0
"""JSON request and response bodies, and the mapping from exceptions to HTTP errors.

An error body is `{"error": {"code": …, "faults": [message, …]}}`. docs/reference/api.md lists the codes.
Tracebacks go to the log and never into a response.
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping

import msgspec
import structlog
from aiohttp import web

from gtm.control.errors import NotFound, sanitize_input
from gtm.identity.spiffe_id import SpiffeId
from gtm.model.errors import (
    ConfigError,
    GuardRefused,
    NotSaved,
    RecordError,
    StaleWrite,
    StoreUnavailable,
    WireError,
)
lazy from gtm.identity.mtls.ssl_context import peer_spiffe_id_from_ssl

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

_log = structlog.get_logger()


class Unauthenticated(Exception):
    """The request has no credentials, or they are invalid."""


class Forbidden(Exception):
    """The caller is not allowed to do this."""


class RateLimited(Exception):
    """The caller exceeded its rate limit."""


class NotJson(Exception):
    """The request body has an unsupported content type."""


class UpstreamError(Exception):
    """A request to an external server failed. The message says why."""


class Unavailable(Exception):
    """The request cannot be served now, and has changed nothing."""

    def __init__(self, messages: Iterable[str], error_code: str = "unavailable") -> None:
        self.messages = list(messages)
        self.error_code = error_code
        super().__init__("; ".join(self.messages))


def json_response(value: object, status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    body = msgspec.json.encode(value)
    return web.Response(body=body, status=status, headers=headers, content_type="application/json")


def error_response(
    status: int, error_code: str, messages: list[str], by_resource: Mapping[str, str] | None = None
) -> web.Response:
    details = {} if by_resource is None else {"by_resource": by_resource}
    return json_response({"error": {"code": error_code, "faults": messages, **details}}, status)


_JSON = re.compile(r"application/(json|[\w.-]+\+json|octet-stream)")
"""Accepts `octet-stream` because that is the default when a client sends no content type."""


async def read_body[RequestBodyT: msgspec.Struct](
    request: web.Request, model: type[RequestBodyT]
) -> RequestBodyT:
    """Decode the body as `model`. Raises ConfigError if it is invalid, and NotJson for another type."""
    if not _JSON.fullmatch(request.content_type.lower()):
        raise NotJson(
            f"send JSON, with Content-Type: application/json, not {sanitize_input(request.content_type)}"
        )
    try:
        return msgspec.json.decode(await request.read(), type=model)
    except msgspec.DecodeError as error:
        raise ConfigError([f"{request.method} {request.path}: body: {error}"]) from error
    except RecursionError as error:
        raise ConfigError([f"{request.method} {request.path}: body: is nested too deeply"]) from error


def query_choice(parameter_name: str, text: str, choices: Iterable[str]) -> str:
    """Return the value in `choices` that a query parameter's `text` matches, ignoring case, or "".

    Raises ConfigError for any other value, because an empty result would hide the typo.
    """
    by_name = {choice.lower(): choice for choice in choices}
    if text and text.lower() not in by_name:
        raise ConfigError(
            [f"{parameter_name}: {sanitize_input(text)} is unknown (known: {', '.join(by_name.values())})"]
        )
    return by_name[text.lower()] if text else ""


def peer_of(request: web.Request) -> SpiffeId:
    """Return the SPIFFE ID of the client certificate. Raises Unauthenticated if there is no valid one."""
    ssl_object = request.transport.get_extra_info("ssl_object") if request.transport else None
    try:
        if ssl_object is None:
            raise PermissionError("the connection isn't encrypted")
        return peer_spiffe_id_from_ssl(ssl_object)
    except PermissionError as error:
        hint = "present a client certificate of the control plane, or a token in Authorization: Bearer"
        if isinstance(error.__cause__, WireError):
            raise Unauthenticated(
                f"the client certificate was rejected ({error.__cause__}); get a new one with `gtm ca issue`"
            ) from error
        raise Unauthenticated(f"{error}; {hint}") from error


@web.middleware
async def error_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Map known exceptions to their documented status codes. Log any other as a bug and return 500."""
    try:
        return await handler(request)
    except web.HTTPException as error:
        return _aiohttp_error(request, error)
    except NotFound as error:
        return error_response(404, "not-found", list(error.faults))
    except ConfigError as error:
        return error_response(400, "invalid", list(error.faults), error.by_resource)
    except (Unauthenticated, Forbidden, RateLimited) as error:
        return _access_error(request, error)
    except GuardRefused as error:
        return error_response(409, "refused", str(error).splitlines(), error.by_resource)
    except StaleWrite:
        return error_response(412, "stale", ["conflict with a concurrent change; check it and try again"])
    except RecordError as error:
        return error_response(413, "too-large", [str(error)])
    except NotJson as error:
        return error_response(415, "media-type", [str(error)])
    except UpstreamError as error:
        return error_response(502, "other-side", [str(error)])
    except (Unavailable, StoreUnavailable) as error:
        return _unavailable_error(request, error)
    except Exception:
        _log.exception("request_failed", method=request.method, path=request.path)
        return error_response(500, "internal", ["internal error; see the manager's log"])


def _unavailable_error(request: web.Request, error: Unavailable | StoreUnavailable) -> web.Response:
    """Return a 503 response, which says so if a change may have been made."""
    if isinstance(error, Unavailable):
        return error_response(503, error.error_code, error.messages)
    text = f"{error}. The change may or may not have been made; check `gtm status` once etcd is reachable"
    is_certain = isinstance(error, NotSaved) or request.method == "GET"
    return error_response(503, "unavailable", [str(error) if is_certain else text])


def _access_error(request: web.Request, error: Unauthenticated | Forbidden | RateLimited) -> web.Response:
    """Return a 401, 403 or 429 response, with the headers that tell a client how to retry."""
    if isinstance(error, Unauthenticated):
        response = error_response(401, "unauthenticated", [str(error)])
        # RFC 6750 section 3.1. Only this tells the dashboard that a proxy has added a token.
        cause = ', error="invalid_token"' if "Authorization" in request.headers else ""
        response.headers["WWW-Authenticate"] = f'Bearer realm="gtm"{cause}'
        # The certificate may have expired on this connection. A new one presents the renewed certificate.
        response.force_close()
    elif isinstance(error, RateLimited):
        response = error_response(429, "too-many", [str(error)])
        response.headers["Retry-After"] = "1"
    else:
        response = error_response(403, "forbidden", [str(error)])
    return response


def _aiohttp_error(request: web.Request, error: web.HTTPException) -> web.Response:
    """Convert aiohttp's own errors (unknown path, wrong method, body too large) to the API's format."""
    if error.status == 405 and request.method == "OPTIONS":
        return web.Response(status=204, headers={"Allow": error.headers["Allow"]})
    match error.status:
        case 404:
            message = f"{request.path}: there is no such route; docs/reference/api.md lists them"
        case 405:
            message = (
                f"{request.path}: {request.method} is not supported (allowed: "
                f"{error.headers.get('Allow', '')})"
            )
        case 413:
            message = f"{request.path}: the body is too large; send less at a time"
        case _:
            message = f"{request.path}: {error.reason}"
    codes = {404: "not-found", 405: "method", 413: "too-large"}
    response = error_response(error.status, codes.get(error.status, "invalid"), [message])
    if "Allow" in error.headers:
        response.headers["Allow"] = error.headers["Allow"]
    return response
