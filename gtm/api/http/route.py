# SPDX-License-Identifier: Apache-2.0
"""The declaration of one API route, and its registration with aiohttp. `gtm.api.routes` has the table."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Literal

import msgspec
from aiohttp import web

from gtm.api.roles import Role

PREFIX = "/api/v1/"
MAX_BODY_BYTES = 8 << 20
MAX_MANIFEST_BYTES = 64 << 20


@dataclass(frozen=True, slots=True)
class ApiRoute:
    """Everything that the router, the middleware and the OpenAPI generator know about one route."""

    method: Literal["GET", "POST", "DELETE"]
    path: str
    """The path below `PREFIX`."""
    handler: Callable[..., Awaitable[web.StreamResponse]]
    """A function, or an unbound method of a handler class. Its docstring is the OpenAPI description."""
    required_role: Role
    """The minimum role. A handler enforces it by calling `actor_of`, which dry runs skip."""
    response_type: object
    """The type of the JSON response, a tuple of alternative types, or None for an event stream."""
    body_type: type[msgspec.Struct] | None = None
    body_constraints: tuple[Mapping[str, object], ...] = ()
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


class _RouteHandler(partial[Awaitable[web.StreamResponse]]):
    route: ApiRoute


def add_routes(
    router: web.UrlDispatcher, routes: Iterable[ApiRoute], handler_instances: Sequence[object]
) -> None:
    """Register `routes`.

    A handler that is a method is bound to the instance of its class in `handler_instances`.
    """
    by_class = {type(instance).__name__: instance for instance in handler_instances}
    for route in routes:
        owner = route.handler.__qualname__.rpartition(".")[0]
        bound_arguments = [by_class[owner]] if owner else []
        handler = _RouteHandler(route.handler, *bound_arguments)
        handler.route = route
        router.add_routes([web.route(route.method, PREFIX + route.path, handler)])  # GET also adds HEAD


def declared_route(request: web.Request) -> ApiRoute | None:
    """Return the route that matched `request`, or None if the request is not for a route of the table."""
    handler = request.match_info.handler
    return handler.route if isinstance(handler, _RouteHandler) else None
