# SPDX-License-Identifier: Apache-2.0
"""The OpenAPI document tells whoever makes a client of it what every route, parameter and member means."""

import inspect
import re
from importlib.resources import files
from typing import Any

import msgspec
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application
from gtm.api.auth.middleware import Authenticator
from tests.support.static_manager import StaticManager

TEXT = files("gtm.api").joinpath("openapi.json").read_text()
DOCUMENT: dict[str, Any] = msgspec.json.decode(TEXT)
OPERATIONS = {
    (method.upper(), path): operation
    for path, methods in DOCUMENT["paths"].items()
    for method, operation in methods.items()
}


def test_every_route_is_there_with_the_body_that_its_handler_reads() -> None:
    application = api_application(
        StaticManager(), CollectorRegistry(), authenticator=Authenticator("control.test")
    )
    routes = {
        (route.method, route.resource.canonical): route.handler.route.handler
        for route in application.router.routes()
        if route.resource and route.resource.canonical.startswith("/api/v1/") and route.method != "HEAD"
    }
    assert routes.keys() == OPERATIONS.keys()
    for key, handler in routes.items():
        body = inspect.signature(handler).parameters.get("body")
        assert _body(OPERATIONS[key]).get("title", "") == (body.annotation.__name__ if body else ""), key


def _body(operation: dict[str, Any]) -> dict[str, Any]:
    """The form of its body; empty where it takes none."""
    content = operation.get("requestBody", {"content": {}})["content"]
    form: dict[str, Any] = content["application/json"]["schema"] if content else {}
    return form


def test_everything_in_it_is_described() -> None:
    lacking = []
    for key, operation in OPERATIONS.items():
        parts = [operation, *operation["parameters"]]
        lacking += [(key, part.get("name")) for part in parts if not part["description"].strip()]
        assert operation["summary"], key
    forms = [*DOCUMENT["components"]["schemas"].values(), *filter(None, map(_body, OPERATIONS.values()))]
    for form in forms:
        lacking += [] if form.get("description") else [(form["title"], "")]
        # A member whose form has a name is described there, unless there is more to say.
        members = form.get("properties", {}).items()
        lacking += [
            (form["title"], key) for key, each in members if not {"description", "$ref"} & _keys(each)
        ]
    assert not lacking


def _keys(form: object) -> set[str]:
    """All keys in it, but not in what it refers to."""
    return set(re.findall(r'"([^"]+)":', msgspec.json.encode(form).decode()))


def test_every_reference_leads_somewhere_and_every_operation_has_its_own_name() -> None:
    for part, name in re.findall(r'"#/components/(\w+)/(\w+)"', TEXT):
        assert name in DOCUMENT["components"][part]
    assert len({operation["operationId"] for operation in OPERATIONS.values()}) == len(OPERATIONS)


def test_generators_of_clients_take_it() -> None:
    assert DOCUMENT["servers"], "openapi-typescript refuses a document without"
    assert '"items": false' not in TEXT, "openapi-python-client refuses a schema that is `false`"
    referring = [key for key, operation in OPERATIONS.items() if "$ref" in _body(operation)]
    assert not referring, "openapi-typescript then asks for members that have a default, too"


def test_clients_learn_from_it_how_to_page_and_to_ask_again_cheaply() -> None:
    services, status = OPERATIONS["GET", "/api/v1/services"], OPERATIONS["GET", "/api/v1/status"]
    assert set(services["responses"]["200"]["headers"]) == {"ETag", "Link", "X-Total-Count"}
    assert set(status["responses"]["200"]["headers"]) == {"ETag"}
    assert "304" in status["responses"]
    assert "If-None-Match" in [each["name"] for each in status["parameters"]]
    events, change = OPERATIONS["GET", "/api/v1/events"], OPERATIONS["POST", "/api/v1/overrides"]
    assert [each["name"] for each in events["parameters"]] == ["Last-Event-ID"]
    assert change["parameters"] == []
    for stream_or_change in (events, change):
        assert set(stream_or_change["responses"]) == {"200", "4XX", "5XX"}
