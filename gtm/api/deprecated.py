# SPDX-License-Identifier: Apache-2.0
"""Released names that the route table replaces, derived from it. Only the alias table refers to them."""

from aiohttp import web

from gtm.api.handlers.drills import DrillChanges, DrillReads
from gtm.api.handlers.switchover import Switches
from gtm.api.http.route import PREFIX, add_routes
from gtm.api.roles import Role
from gtm.api.routes import ROUTES
from gtm.control.drills.local_runner import InProcessDrills
from gtm.control.manager_protocol import Manager

ANSWERS = {
    (route.method, route.path): route.response_type for route in ROUTES if route.response_type is not None
}
QUERIES = {route.path: route.query_parameters for route in ROUTES if route.query_parameters}
CONDITIONAL = "documents"


def role_for_route(method: str, path: str) -> tuple[Role, str]:
    """Return the minimum role for a path below /api/v1/, and the operation's name for error messages."""
    route = next((route for route in ROUTES if (route.method, route.path) == (method, path)), None)
    if method == "GET" or (route and route.required_role is Role.VIEWER):
        return Role.VIEWER, "asking"
    return (route.required_role, route.action_description) if route else (Role.OPERATOR, "changing anything")


def route_of(request: web.Request) -> str:
    """Return the matched path pattern without /api/v1/, or "" for a request outside the API."""
    resource = request.match_info.route.resource
    path = resource.canonical if resource is not None else ""
    return path.removeprefix(PREFIX) if path.startswith(PREFIX) else ""


def add_drills(application: web.Application, manager: Manager) -> None:
    """Register the routes below /api/v1/drills."""
    local = InProcessDrills(manager)
    application.cleanup_ctx.append(local.run)
    routes = [route for route in ROUTES if route.path.startswith("drills")]
    add_routes(application.router, routes, [DrillReads(manager), DrillChanges(manager, local)])


def add_switches(router: web.UrlDispatcher, manager: Manager) -> None:
    """Register the routes that switch clusters and that lock overrides."""
    routes = [route for route in ROUTES if route.handler in vars(Switches).values()]
    add_routes(router, routes, [Switches(manager)])
