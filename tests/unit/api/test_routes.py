# SPDX-License-Identifier: Apache-2.0
"""The route table: no route changes its role unnoticed, and the declared role is the one that is enforced."""

import inspect

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from gtm.api.handlers.changes import actor_of
from gtm.api.http.responses import error_middleware
from gtm.api.http.route import ApiRoute, add_routes
from gtm.api.roles import AuthMethod, Caller, Role
from gtm.api.routes import ROUTES
from gtm.manager.break_glass import FixedCallerAuthenticator


def test_writes_need_the_operator_role_except_these():
    usual = {"GET": Role.VIEWER, "POST": Role.OPERATOR, "DELETE": Role.OPERATOR}
    assert {
        (r.method, r.path): r.required_role for r in ROUTES if r.required_role is not usual[r.method]
    } == {
        ("POST", "whatif"): Role.VIEWER,
        ("POST", "analyze"): Role.VIEWER,
        ("POST", "drills/forecast"): Role.VIEWER,
        ("POST", "confirm"): Role.ADMIN,
        ("POST", "restore"): Role.ADMIN,
    }


def test_every_handler_above_viewer_checks_the_role():
    checks = ("actor_of(request", "self._apply, request", "self._spec_and_actor(request")
    for route in ROUTES:
        source = inspect.getsource(route.handler)
        assert any(check in source for check in checks) == (route.required_role is not Role.VIEWER), (
            route.path
        )


async def write(request):
    return web.Response(text=actor_of(request, "").name)


async def test_the_declared_role_is_enforced_and_an_undeclared_route_needs_admin():
    operator = Caller(name="o", role=Role.OPERATOR, auth_method=AuthMethod.BEARER)
    application = web.Application(middlewares=[error_middleware, FixedCallerAuthenticator(operator).admit])
    routes = [ApiRoute("POST", role.value, write, role, str) for role in (Role.OPERATOR, Role.ADMIN)]
    add_routes(application.router, routes, [])
    application.router.add_post("/api/v1/undeclared", write)
    async with TestClient(TestServer(application)) as client:
        paths = ("operator", "admin", "undeclared")
        assert [(await client.post(f"/api/v1/{path}")).status for path in paths] == [200, 403, 403]
