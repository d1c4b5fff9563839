# SPDX-License-Identifier: Apache-2.0
"""Generates the OpenAPI 3.1 document that managers serve, from the routes in `gtm.api.routes`.

Descriptions come from the docstrings of the handlers and of the body and response fields.
"""

import inspect
import re
from collections.abc import Iterator, Mapping

import msgspec

from gtm import __version__
from gtm.api.handlers.traffic import MIN_RANGE_S
from gtm.api.http.pagination import MAX_PAGE_ROWS
from gtm.api.http.route import PREFIX, ApiRoute
from gtm.api.roles import TRUST_KINDS, Role
from gtm.api.routes import ROUTES
from gtm.api.schemas.responses import Failure
from gtm.control.views.time_series import RETENTION_S
from tests.reference.api_page import routes

_Schema = Mapping[str, object]
_RouteKey = tuple[str, str]
_BODIES = sorted({route.body_type for route in ROUTES if route.body_type}, key=lambda body: body.__name__)
_ABOUT = f"""Every manager and DNS node serves this API. docs/reference/api.md explains it.

Every authenticated caller has a role, and an operation's `security` names the role that it requires. A
`viewer` can read everything and run forecasts. An `operator` can also make changes that pass the safety
checks. An `admin` can also override safety checks and change trust resources
({", ".join(sorted(TRUST_KINDS))})."""
_TAGS = {
    "fleet": "Fleet status, routing decisions and forecasts.",
    "documents": "Resources, the audit log, rollback and backups.",
    "overrides": "Drains, weights and switchovers.",
    "drills": "Failover drills.",
    "rollouts": "Rollouts across clusters.",
    "publications": "Publishing to external DNS.",
    "trust": "Federated trust bundles.",
    "session": "The caller's session, and this document.",
}
_TAGGED = {
    **dict.fromkeys(
        ("documents", "analyze", "confirm", "audit", "backup", "restore", "rollback"), "documents"
    ),
    **dict.fromkeys(("federations", "bundles"), "trust"),
    **dict.fromkeys(("session", "openapi.json"), "session"),
    **{name: name for name in ("overrides", "drills", "rollouts", "publications")},
}
"""Tags by the first path segment. The default is `fleet`."""
_HEADERS = {
    "ETag": "Identifies this response. Send it in `If-None-Match` to get 304 while nothing has changed.",
    "Link": 'With `limit`, the URL of the next page (`rel="next"`). The last page has none.',
    "X-Total-Count": "The number of rows on all pages.",
}
_PARAMETERS = {
    "for_s": "How many seconds to look ahead.",
    "forecast/drain cluster": "The cluster to drain.",
    "If-Match": "The `ETag` of a GET with the same query. The response is 412 if those resources changed.",
    "If-None-Match": "An `ETag`. The response is 304 if nothing has changed.",
    "Last-Event-ID": "The id of the last event received. The stream resumes after it.",
    "after": "The key of the last row of the previous page. The `Link` header includes it.",
    "limit": "The maximum number of rows on a page.",
    "find": "Only services whose name or host contains this text.",
    "checks find": "Only rows whose service, host, cluster, target, address, state or failure has this text.",
    "since": "Only events with a step at or after this Unix time, in seconds.",
    "range_s": "The length of the history, from 60 to 86400 seconds. The default is 3600.",
    "address": "A client's IP address.",
    "from": "Only this source: `clients:<locality>`, `cluster:<name>` or a bare name.",
    "services from": "Only sources of this kind: `clients` or `cluster`.",
    "kind": "Only resources of this kind.",
    "decisions kind": "Only entries of this kind: `shares`, `health` or `intent`.",
    "subject": "Only entries about this service or cluster.",
    "implied": "With `true`, include the GlobalServices that are derived from exported Services.",
    "service": "Only this service (`namespace/name`).",
    "namespace": "The namespace.",
    "name": "The name.",
    "cluster": "The cluster.",
    "override": "The override's id.",
    "id": "The drill's id.",
    "trust_domain": "The trust domain.",
}
"""Parameter descriptions. A key `path name` takes precedence over `name`."""
_EVENTS = """Server-sent events. Unnamed events have the Status fields `position`, `plan_time`,
`etcd_connected`, `settled` and `digests`. `decision`, `health` and `intent` events contain an Entry. After a
`reset` event, read `GET decisions` again."""


def api() -> dict[str, str]:
    """Return openapi.json and api-routes.md, by repository path."""
    answers, schemas = _forms()
    paths: dict[str, dict[str, object]] = {}
    for route in ROUTES:
        paths.setdefault(PREFIX + route.path, {})[route.method.lower()] = _operation(route, answers, schemas)
    for body in _BODIES:
        del schemas[body.__name__]
    value = {
        "openapi": "3.1.0",
        "info": {
            "title": "gtm",
            "version": __version__,
            "description": _ABOUT,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/", "description": "The manager or DNS node that serves this document."}],
        "tags": [{"name": name, "description": text} for name, text in _TAGS.items()],
        "paths": dict(sorted(paths.items())),
        "components": {"schemas": dict(sorted(schemas.items())), **_components()},
    }
    # `maxItems` says the same, and openapi-python-client cannot read a schema that is just `false`.
    text = msgspec.json.encode(value).replace(b',"items":false', b"")
    return {
        "gtm/api/openapi.json": msgspec.json.format(text, indent=1).decode() + "\n",
        "docs/reference/api-routes.md": routes(msgspec.json.decode(text)),
    }


def _components() -> dict[str, object]:
    error = {"application/json": {"schema": {"$ref": "#/components/schemas/Failure"}}}
    bearer = "A token from `gtm token new`, or a JWT from the identity provider in `api.oidc`."
    certificate = "An X509-SVID of the control plane's trust domain."
    return {
        "headers": {
            name: {"description": text, "schema": {"type": "string"}} for name, text in _HEADERS.items()
        },
        "responses": {
            "Refused": {"description": "The request was rejected. Nothing was changed.", "content": error},
            "Failed": {"description": "The request failed. It may have made changes.", "content": error},
        },
        "securitySchemes": {
            "token": {"type": "http", "scheme": "bearer", "description": bearer},
            "certificate": {"type": "mutualTLS", "description": certificate},
        },
    }


def _forms() -> tuple[Mapping[_RouteKey, _Schema], dict[str, _Schema]]:
    """Return each route's response schema, and the components that bodies and responses refer to."""
    others = [*_BODIES, Failure]
    kinds = {
        (route.method, route.path): route.response_type
        if isinstance(route.response_type, tuple)
        else (route.response_type,)
        for route in ROUTES
        if route.response_type is not None
    }
    found, schemas = msgspec.json.schema_components(
        [*others, *(each for several in kinds.values() for each in several)],
        schema_hook=lambda _anything: {"description": "Any JSON value."},
        ref_template="#/components/schemas/{name}",
    )
    forms = iter(found[len(others) :])
    answers = {key: [next(forms) for _ in several] for key, several in kinds.items()}
    return {key: one[0] if len(one) == 1 else {"anyOf": one} for key, one in answers.items()}, schemas


def _operation(
    route: ApiRoute, answers: Mapping[_RouteKey, _Schema], schemas: Mapping[str, _Schema]
) -> dict[str, object]:
    method, path, role, body = route.method, route.path, route.required_role, route.body_type
    about = " ".join((inspect.getdoc(route.handler) or "").split())
    found: dict[str, object] = {
        "operationId": re.sub(r"\W+", "_", f"{method.lower()} {path}").strip("_"),
        "tags": [_TAGGED.get(path.partition("/")[0], "fleet")],
        "summary": re.split(r"[;:,.]( |$)", about)[0],
        "description": f"{about}\n\n{_needs(role, body)}",
        "security": [{"token": [role.value]}, {"certificate": [role.value]}],
        "parameters": list(_parameters(route)),
        "responses": _responses(route, answers),
    }
    if body:
        # Inline the schema. With a reference, openapi-typescript requires fields that have defaults.
        schema = {**schemas[body.__name__]}
        if route.body_constraints:
            schema["allOf"] = list(route.body_constraints)
        found["requestBody"] = {"required": True, "content": {"application/json": {"schema": schema}}}
    return found


def _needs(role: Role, body: type[msgspec.Struct] | None) -> str:
    """Describe the role that an operation requires."""
    members = body.__struct_fields__ if body else ()
    needed = f"Requires the {role.value} role" + "; any role can use `dry_run`" * ("dry_run" in members)
    return needed + "; `force` requires admin" * ("force" in members and role is Role.OPERATOR) + "."


def _responses(route: ApiRoute, answers: Mapping[_RouteKey, _Schema]) -> dict[str, object]:
    content: _Schema = {"text/event-stream": {"schema": {"type": "string", "description": _EVENTS}}}
    if route.response_type is not None:
        content = {"application/json": {"schema": answers[route.method, route.path]}}
    done: dict[str, object] = {"description": "Success.", "content": content}
    found: dict[str, object] = {"200": done}
    if _is_tagged(route):
        names = _HEADERS if "limit" in route.query_parameters else ("ETag",)
        done["headers"] = {name: {"$ref": f"#/components/headers/{name}"} for name in names}
        found["304"] = {"description": "Not modified."}
    errors = {"4XX": "Refused", "5XX": "Failed"}
    return found | {status: {"$ref": f"#/components/responses/{name}"} for status, name in errors.items()}


def _is_tagged(route: ApiRoute) -> bool:
    """Return whether responses have an ETag. GET responses do, except for the event stream."""
    return route.method == "GET" and route.response_type is not None


def _parameters(route: ApiRoute) -> Iterator[dict[str, object]]:
    path = route.path
    for name in re.findall(r"\{(\w+)\}", path):
        yield _parameter(path, name, "path") | {"required": True}
    if route.supports_if_match:
        yield _parameter(path, "If-Match", "header")
    if _is_tagged(route):
        yield _parameter(path, "If-None-Match", "header")
    if route.response_type is None:
        yield _parameter(path, "Last-Event-ID", "header")
    for name in route.query_parameters if route.method == "GET" or route.supports_if_match else ():
        yield _parameter(path, name, "query")


def _parameter(path: str, name: str, place: str) -> dict[str, object]:
    about = _PARAMETERS.get(f"{path} {name}") or _PARAMETERS[name]
    number = {"type": "integer", "minimum": 1, "maximum": MAX_PAGE_ROWS}
    seconds = {"type": "integer", "minimum": MIN_RANGE_S, "maximum": RETENTION_S}
    schema = {"limit": number, "range_s": seconds}.get(name, {"type": "string"})
    return {"name": name, "in": place, "description": about, "schema": schema}
