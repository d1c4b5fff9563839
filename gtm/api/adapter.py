# SPDX-License-Identifier: Apache-2.0
"""Turns a typed function into an API route. The adapter decodes the request, checks the role and encodes.

    routes = Routes()

    @routes.post("rollouts/{namespace}/{name}/pause", scope=service_in_path)
    async def pause(manager: Manager, key: ServiceKey, body: RolloutCommand, actor: Actor) -> RolloutRow:

Each parameter of a handler gets its value from the first of these that applies:

- `body` is the JSON body, decoded as its type.
- A keyword-only parameter is the query parameter of that name, without a trailing underscore.
- A parameter that the path names is that part of the path.
- `Actor` is the authorized caller. With `Actor | None`, every role may make a dry run, which gets None.
- `Caller`, `Pager`, `web.Request` and `ServiceKey` (the path's namespace and name) describe the request.
- Any other type is one of the application's dependencies, such as `Manager`.

The return type is the response's schema. `Page[T]` adds headers to a `T`, and a stream is sent as it is.
The role is checked before the handler runs, whether or not the handler takes an `Actor`.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from inspect import Parameter, signature
from typing import TypedDict, Union, Unpack, get_args, get_origin

from aiohttp import web

from gtm.api.auth.middleware import caller_of
from gtm.api.http.pagination import PAGE_PARAMETERS, Page, Pager
from gtm.api.http.responses import Forbidden, json_response, read_body
from gtm.api.http.route import PREFIX, ApiRoute, JsonSchema, Method, RouteHandler, Scope
from gtm.api.roles import Caller, Role, namespace_error, role_error
from gtm.control.writes.transactions import Actor
from gtm.model.errors import ConfigError
from gtm.model.ids import ServiceKey, ServiceName

type Dependencies = Mapping[object, object]
"""The objects that handlers share, by the type with which a handler asks for each."""


class _Options(TypedDict, total=False):
    """The fields of `ApiRoute` that a decorator can set."""

    required_role: Role
    response_type: object
    query_parameters: tuple[str, ...]
    supports_if_match: bool
    max_body_bytes: int
    needs_state: bool
    wait_for_earlier_changes_s: float
    action_description: str
    scope: Scope
    ignores_force: bool


type _Function = Callable[..., Awaitable[object]]


class Routes(list[ApiRoute]):
    """The routes of one module. By default, GET needs the viewer role and the others need operator."""

    def get[F: _Function](self, path: str, **options: Unpack[_Options]) -> Callable[[F], F]:
        return self._decorator("GET", path, (), options)

    def post[F: _Function](
        self, path: str, *body_constraints: JsonSchema, **options: Unpack[_Options]
    ) -> Callable[[F], F]:
        return self._decorator("POST", path, body_constraints, options)

    def delete[F: _Function](
        self, path: str, *body_constraints: JsonSchema, **options: Unpack[_Options]
    ) -> Callable[[F], F]:
        return self._decorator("DELETE", path, body_constraints, options)

    def _decorator[F: _Function](
        self, method: Method, path: str, body_constraints: tuple[JsonSchema, ...], options: _Options
    ) -> Callable[[F], F]:
        def add(handler: F) -> F:
            parameters = signature(handler).parameters
            route = ApiRoute(
                method,
                path,
                handler,
                Role.VIEWER if method == "GET" else Role.OPERATOR,
                _response_type(signature(handler).return_annotation),
                parameters["body"].annotation if "body" in parameters else None,
                body_constraints,
                query_parameters=_query_parameters(parameters.values()),
            )
            self.append(replace(route, **options))
            return handler

        return add


def _response_type(annotation: object) -> object:
    """Return the JSON type, a tuple of alternatives, or None if the handler only streams."""
    members = get_args(annotation) if get_origin(annotation) is Union else (annotation,)
    types = tuple(
        get_args(member)[0] if get_origin(member) is Page else member
        for member in members
        if member not in (web.StreamResponse, web.Response)
    )
    return types if len(types) > 1 else next(iter(types), None)


def _query_parameters(parameters: Collection[Parameter]) -> tuple[str, ...]:
    names = tuple(each.name.removesuffix("_") for each in parameters if each.kind is Parameter.KEYWORD_ONLY)
    return names + (PAGE_PARAMETERS if any(each.annotation is Pager for each in parameters) else ())


def add_routes(router: web.UrlDispatcher, routes: Iterable[ApiRoute], dependencies: Dependencies) -> None:
    """Register `routes`. Raises TypeError if a handler has a parameter that nothing provides."""
    for route in routes:
        handler = RouteHandler(_Adapter(route, dependencies).respond)
        handler.route = route
        router.add_routes([web.route(route.method, PREFIX + route.path, handler)])  # GET also adds HEAD


@dataclass(frozen=True, slots=True)
class _Call:
    request: web.Request
    body: object
    actor: Actor | None = None


type _Provider = Callable[[_Call], object]

_REQUEST_PROVIDERS: Mapping[object, _Provider] = {
    web.Request: lambda call: call.request,
    Caller: lambda call: caller_of(call.request),
    Pager: lambda call: Pager(call.request),
    ServiceKey: lambda call: ServiceKey(
        call.request.match_info["namespace"], call.request.match_info["name"]
    ),
}


class _Adapter:
    """Serves one route."""

    def __init__(self, route: ApiRoute, dependencies: Dependencies) -> None:
        self._route = route
        self._dependencies = dependencies
        self._handler = self._bind(route.handler)
        self._scope = self._bind(route.scope) if route.scope else None
        parameters = signature(route.handler).parameters.values()
        self._has_open_dry_run = any(each.annotation == Actor | None for each in parameters)

    async def respond(self, request: web.Request) -> web.StreamResponse:
        route = self._route
        call = _Call(request, await read_body(request, route.body_type) if route.body_type else None)
        is_open_dry_run = self._has_open_dry_run and getattr(call.body, "dry_run", False)
        if route.required_role is not Role.VIEWER and not is_open_dry_run:
            call = replace(call, actor=self._authorize(call))
        match result := await self._handler(call):
            case web.StreamResponse():
                return result
            case Page():
                return json_response(result.body, headers=result.headers)
            case _:
                return json_response(result)

    def _authorize(self, call: _Call) -> Actor:
        """Return the caller as an `Actor`, which every write needs. Raises Forbidden."""
        route, caller = self._route, caller_of(call.request)
        reason = getattr(call.body, "reason", "")
        is_forced = getattr(call.body, "force", False) and not route.ignores_force
        require_role(caller, Role.OPERATOR, "changing anything")
        require_role(caller, route.required_role, route.action_description)
        if is_forced:
            require_role(caller, Role.ADMIN, "overriding a safety check with --force")
            require_reason(reason, "--force")
        require_namespaces(caller, self._scope(call) if self._scope else None)
        return Actor(name=caller.name, reason=reason, forced=is_forced, auth_method=caller.auth_method.value)

    def _bind[Result](self, function: Callable[..., Result]) -> Callable[[_Call], Result]:
        providers = {name: self._provider(each) for name, each in signature(function).parameters.items()}
        return lambda call: function(**{name: provide(call) for name, provide in providers.items()})

    def _provider(self, parameter: Parameter) -> _Provider:
        route, name, annotation = self._route, parameter.name, parameter.annotation
        if name == "body":
            return lambda call: call.body
        if parameter.kind is Parameter.KEYWORD_ONLY and parameter.default is not Parameter.empty:
            return lambda call: call.request.query.get(name.removesuffix("_"), parameter.default)
        if f"{{{name.removesuffix('_')}}}" in route.path:
            return lambda call: call.request.match_info[name.removesuffix("_")]
        if annotation in (Actor, Actor | None) and route.required_role is not Role.VIEWER:
            return lambda call: call.actor
        if annotation in _REQUEST_PROVIDERS:
            return _REQUEST_PROVIDERS[annotation]
        if annotation in self._dependencies:
            return lambda _call: self._dependencies[annotation]
        raise TypeError(f"{route.method} {route.path}: nothing provides the parameter {parameter}")


def service_in_path(key: ServiceKey) -> list[ServiceName]:
    """The scope of a route for one service, rollout or recovery plan. Each stays within its namespace."""
    return [str(key)]


def require_role(caller: Caller, role: Role, action_description: str) -> None:
    """Raise Forbidden, naming the required role, unless the caller has `role`."""
    if error := role_error(caller, role, action_description):
        raise Forbidden(error)


def require_namespaces(caller: Caller, services: Collection[ServiceName] | None) -> None:
    """Raise Forbidden unless the caller's namespaces allow a change to `services`. None means any."""
    if error := namespace_error(caller, services):
        raise Forbidden(error)


def require_reason(reason: str, required_by: str = "this") -> None:
    if not reason.strip():
        raise ConfigError([f"reason: {required_by} needs --reason, which is recorded"])
