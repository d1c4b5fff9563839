# SPDX-License-Identifier: Apache-2.0
"""No route changes its role unnoticed, and the declared role is the one that is enforced."""

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from gtm.api.adapter import Routes, add_routes
from gtm.api.handlers.changes import DryRunRequest
from gtm.api.http.responses import error_middleware
from gtm.api.roles import AuthMethod, Caller, Role
from gtm.api.routes import ROUTES
from gtm.control.writes.transactions import Actor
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


def test_force_needs_admin_except_where_it_has_no_effect():
    assert {(r.method, r.path.rpartition("/")[2]) for r in ROUTES if r.ignores_force} == {
        ("POST", "log"),
        ("DELETE", "log"),
        ("POST", "pause"),
        ("POST", "abort"),
    }


routes = Routes()


@routes.post("without-actor")
async def without_actor(body: DryRunRequest) -> str:
    return "done"


@routes.post("admin", required_role=Role.ADMIN)
async def admin(body: DryRunRequest) -> str:
    return "done"


@routes.post("open-dry-run")
async def open_dry_run(body: DryRunRequest, actor: Actor | None) -> bool | None:
    return actor and actor.forced


@routes.post("ignores-force", ignores_force=True)
async def ignores_force(body: DryRunRequest, actor: Actor) -> bool:
    return actor.forced


@pytest.mark.parametrize(
    ("role", "path", "body", "expected"),
    [
        (Role.VIEWER, "without-actor", {}, 403),
        (Role.VIEWER, "without-actor", {"dry_run": True}, 403),
        (Role.OPERATOR, "without-actor", {}, "done"),
        (Role.OPERATOR, "admin", {}, 403),
        (Role.ADMIN, "admin", {}, "done"),
        (Role.VIEWER, "open-dry-run", {}, 403),
        (Role.VIEWER, "open-dry-run", {"dry_run": True, "force": True}, None),
        (Role.OPERATOR, "open-dry-run", {"force": True, "reason": "r"}, 403),
        (Role.ADMIN, "open-dry-run", {"force": True}, 400),
        (Role.ADMIN, "open-dry-run", {"force": True, "reason": "r"}, True),
        (Role.OPERATOR, "ignores-force", {"force": True}, False),
    ],
)
async def test_the_adapter_checks_the_role_before_the_handler_runs(role, path, body, expected):
    caller = Caller(name="c", role=role, auth_method=AuthMethod.BEARER)
    application = web.Application(middlewares=[error_middleware, FixedCallerAuthenticator(caller).admit])
    add_routes(application.router, routes, {})
    async with TestClient(TestServer(application)) as client:
        response = await client.post(f"/api/v1/{path}", json=body)
        assert (await response.json() if response.ok else response.status) == expected


def test_a_viewers_route_cannot_get_an_actor():
    reads = Routes()

    @reads.get("read")
    async def read(actor: Actor) -> str:
        return actor.name

    with pytest.raises(TypeError, match="nothing provides the parameter actor"):
        add_routes(web.UrlDispatcher(), reads, {})
