# SPDX-License-Identifier: Apache-2.0
"""docs/reference/api.md says what the application offers beside the routes that stand in api-routes.md."""

import re
from pathlib import Path
from typing import get_args

from aiohttp import web
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application, health_application
from gtm.api.auth.middleware import Authenticator
from gtm.api.http import responses
from gtm.api.http.route import PREFIX
from gtm.api.schemas.responses import Fault
from tests.support.static_manager import StaticManager

PAGE = (Path(__file__).resolve().parents[3] / "docs" / "reference" / "api.md").read_text()


def _routes(application: web.Application) -> set[tuple[str, str]]:
    return {
        (route.method, route.resource.canonical)
        for route in application.router.routes()
        if route.resource and route.method != "HEAD"
    }


def test_the_routes_are_those_of_the_application() -> None:
    written = set(re.findall(r"^\| (GET|POST|DELETE|PUT) \| `(/[^`]*)` \|", PAGE, re.MULTILINE))
    application = api_application(
        StaticManager(), CollectorRegistry(), authenticator=Authenticator("control.test")
    )
    assert written == {route for route in _routes(application) if not route[1].startswith(PREFIX)}
    health = _routes(health_application(StaticManager(), CollectorRegistry()))
    assert {path for _, path in health} == {"/healthz", "/readyz", "/metrics"}


def test_every_code_is_described() -> None:
    source = Path(responses.__file__).read_text()
    codes = set(re.findall(r'error_response\(\s*(\d+), "([a-z-]+)"', source))
    codes |= {(status, code) for status, code in re.findall(r'(\d+): "([a-z-]+)"', source)}
    written = set(re.findall(r"^\| (\d+) \| `([a-z-]+)` \|", PAGE, re.MULTILINE))
    assert written == codes
    assert set(get_args(Fault.__annotations__["code"])) == {code for _, code in codes}
