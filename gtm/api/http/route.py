# SPDX-License-Identifier: Apache-2.0
"""The declaration of one API route. `gtm.api.adapter` derives it from a function, and serves it."""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Literal

import msgspec
from aiohttp import web

from gtm.api.roles import Role
from gtm.model.ids import ServiceName

PREFIX = "/api/v1/"
MAX_BODY_BYTES = 8 << 20
MAX_MANIFEST_BYTES = 64 << 20

type Method = Literal["GET", "POST", "DELETE"]
type JsonSchema = Mapping[str, object]
type Scope = Callable[..., Collection[ServiceName]]
"""Returns the only services that a request can affect. It gets its arguments as a handler does."""

REASON: JsonSchema = {"properties": {"reason": {"pattern": r"\S"}}, "required": ["reason"]}
REASON_IF_FORCED: JsonSchema = {
    "if": {"properties": {"force": {"const": True}}, "required": ["force"]},
    "then": REASON,
}
REASON_UNLESS_DRY_RUN: JsonSchema = {
    "if": {"properties": {"dry_run": {"const": True}}, "required": ["dry_run"]},
    "else": REASON,
}


@dataclass(frozen=True, slots=True)
class ApiRoute:
    """Everything that the router, the middleware and the OpenAPI generator know about one route."""

    method: Method
    path: str
    """The path below `PREFIX`."""
    handler: Callable[..., Awaitable[object]]
    """Its docstring is the OpenAPI description."""
    required_role: Role
    """The minimum role. Every role may make a dry run if the handler takes `Actor | None`."""
    response_type: object
    """The type of the JSON response, a tuple of alternative types, or None for an event stream."""
    body_type: type[msgspec.Struct] | None = None
    body_constraints: tuple[JsonSchema, ...] = ()
    """JSON Schemas for the checks that the handler makes on the body beyond its field types."""
    _: KW_ONLY
    query_parameters: tuple[str, ...] = ()
    """The accepted query parameters. Others are rejected."""
    supports_if_match: bool = False
    """Whether this write honours `If-Match`. Other writes reject the header."""
    max_body_bytes: int = MAX_BODY_BYTES
    needs_state: bool = True
    """Whether to reject the request until the process has state. Aborts need only etcd, so they do not."""
    wait_for_earlier_changes_s: float = 20.0
    """How long a change waits for this process to load earlier changes. Less than the client's timeout."""
    action_description: str = "changing anything"
    """Names the operation in the error for a caller who lacks `required_role`."""
    scope: Scope | None = None
    """Without a scope, a write can affect any namespace, so callers with a namespace limit are rejected."""
    ignores_force: bool = False
    """Whether the body's `force` has no effect, and so needs neither the admin role nor a reason."""


class RouteHandler(partial[Awaitable[web.StreamResponse]]):
    """The aiohttp handler of a route. Middleware reads the route from it."""

    route: ApiRoute


def declared_route(request: web.Request) -> ApiRoute | None:
    """Return the route that matched `request`, or None if the request is not for an API route."""
    handler = request.match_info.handler
    return handler.route if isinstance(handler, RouteHandler) else None
