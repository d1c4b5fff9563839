# SPDX-License-Identifier: Apache-2.0
"""What HTTP asks of an API, over a real connection: pages, tags, conditions, compression, methods, types."""

import asyncio
import time
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import msgspec
import pytest

from gtm.api.routes import ROUTES
from gtm.identity.mtls.ssl_context import client_ssl_context
from tests.integration.manager.stage import Stage, running
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration


@pytest.fixture
async def api(stage: Stage) -> AsyncIterator[aiohttp.ClientSession]:
    """An operator's session at a manager that is settled."""
    node = stage.node("m1", dns=None)
    connector = aiohttp.TCPConnector(ssl=client_ssl_context(stage.pki.operator()))
    async with (
        running(node),
        aiohttp.ClientSession(f"https://{node.api}/api/v1/", connector=connector) as session,
    ):
        await stage.settled(node)
        yield session


async def test_long_lists_come_by_pages(api: aiohttp.ClientSession) -> None:
    url, rows = "services?limit=2", []
    while url:
        async with api.get(url) as response:
            rows += await response.json()
            assert response.headers["X-Total-Count"] == "3"
            url = str(response.links["next"]["url"]) if response.links else ""
    async with api.get("services") as response:
        assert rows == await response.json()
    for query, status in (("limit=0", 400), ("limit=x", 400), ("limit=", 400), ("after=nobody", 404)):
        async with api.get(f"services?{query}") as response:
            assert response.status == status


async def test_answers_are_sent_once_and_packed_where_that_is_shorter(api: aiohttp.ClientSession) -> None:
    as_it_is = {"Accept-Encoding": "br"}
    async with api.get("documents") as packed, api.get("documents", headers=as_it_is) as plain:
        assert packed.headers["Content-Encoding"] == "gzip"
        assert "Content-Encoding" not in plain.headers
        assert await packed.json() == await plain.json()
        tags = packed.headers["ETag"], plain.headers["ETag"]
        assert int(packed.headers["Content-Length"]) < int(plain.headers["Content-Length"])
    assert tags[0] != tags[1]
    for tag in tags:
        async with api.get("documents", headers={"If-None-Match": tag}) as response:
            assert (response.status, await response.read(), response.headers["ETag"]) == (304, b"", tags[0])
    async with api.head("documents", headers=as_it_is) as response:
        assert (response.status, response.headers["ETag"]) == (200, tags[1])


async def test_who_asks_for_no_body_gets_none_of_events_either(
    stage: Stage, api: aiohttp.ClientSession
) -> None:
    async with api.head("status") as response:
        url = response.url
    context = client_ssl_context(stage.pki.operator())
    reader, writer = await asyncio.open_connection(url.host, url.port, ssl=context)
    writer.write(b"HEAD /api/v1/events HTTP/1.1\r\nHost: gtm\r\nConnection: close\r\n\r\n")
    async with asyncio.timeout(90):
        answer = await reader.read()
    writer.close()
    assert answer.startswith(b"HTTP/1.1 200 ")
    assert answer.endswith(b"\r\n\r\n")


async def test_what_nobody_would_look_at_is_refused(api: aiohttp.ClientSession) -> None:
    async with api.options("documents") as response:
        assert (response.status, response.headers["Allow"]) == (204, "DELETE,GET,HEAD,POST")
        assert response.headers["Server"] == "gtm"
    async with api.post("whatif", data=b"{}", headers={"Content-Type": "text/plain"}) as response:
        assert (response.status, (await response.json())["error"]["code"]) == (415, "media-type")
    async with api.get("documents?knd=Cluster") as response:
        assert response.status == 400
        (fault,) = (await response.json())["error"]["faults"]
        assert fault.startswith(
            "?knd: /api/v1/documents has no such query parameter (known: kind, namespace, "
        )


async def test_a_change_that_rests_on_what_was_read_fails_when_that_changed(
    api: aiohttp.ClientSession,
) -> None:
    one = "documents?kind=Cluster&name=ap"

    async def read() -> tuple[str, int]:
        async with api.get(one) as response:
            return response.headers["ETag"], len(await response.json())

    async def write(state: str, tag: str) -> int:
        spec = {"locality": {"region": "ap"}, "trustDomain": "ap.test", "state": state}
        kind = {"apiVersion": "gtm.internal/v1alpha1", "kind": "Cluster", "metadata": {"name": "ap"}}
        body = {"text": msgspec.json.encode({**kind, "spec": spec}).decode(), "reason": "r"}
        async with api.post(one, json=body, headers={"If-Match": tag}) as response:
            return response.status

    async def is_there() -> bool:
        return (await read())[1] == 1

    nothing, _ = await read()
    assert await write("joining", nothing) == 200
    await until_answered(is_there)
    assert await write("active", nothing) == 412
    assert await write("active", (await read())[0]) == 200
    switch = {"on": ["eu"], "reason": "r"}
    async with api.post("overrides/switch", json=switch, headers={"If-Match": '"x"'}) as response:
        assert response.status == 412


WITNESS = (
    "{apiVersion: gtm.internal/v1alpha1, kind: Witness, metadata: {name: m9}, spec: {site: a, region: a}}"
)
ROLLOUT = (
    "{apiVersion: gtm.internal/v1alpha1, kind: Rollout, metadata: {namespace: shop, name: web}, "
    "spec: {service: web, clusters: {from: [eu], to: [us]}}}"
)
RECOVERY_PLAN = (
    "{apiVersion: gtm.internal/v1alpha1, kind: RecoveryPlan, metadata: {namespace: shop, name: web}, "
    "spec: {clusters: [eu, us], steps: [{run: {hook: scale-up}}]}}"
)
DRAIN = {"cluster": "eu", "action": "drain", "dry_run": True}
RESPONSES = {
    (route.method, route.path): route.response_type for route in ROUTES if route.response_type is not None
}
ASKED: list[tuple[str, str, object]] = [
    ("POST", "documents", {"text": ROLLOUT}),
    ("POST", "rollouts/{namespace}/{name}/start", {}),
    ("POST", "rollouts/{namespace}/{name}/abort", {}),
    ("POST", "documents", {"text": RECOVERY_PLAN}),
    ("POST", "recovery/{namespace}/{name}/refresh", {}),
    ("POST", "recovery-runs/{namespace}/{name}", {"request_id": "1", "to": "us", "fenced": ["eu"]}),
    ("POST", "recovery-runs/{namespace}/{name}/log", {}),
    (
        "POST",
        "services/{namespace}/{name}/forecast/seed",
        {"start": time.time() - 3600, "rates": [5, None, 7]},
    ),
    *((method, path, None) for method, path in RESPONSES if method == "GET"),
    ("POST", "whatif", {"drain": ["eu"]}),
    ("POST", "whatif", {"each": True}),
    ("POST", "analyze", {"text": WITNESS}),
    ("POST", "documents", {"text": WITNESS, "dry_run": True}),
    ("DELETE", "documents", {"documents": [["Cluster", "", "eu"]], "dry_run": True}),
    ("POST", "overrides", DRAIN),
    ("POST", "overrides", {"cluster": "eu", "action": "drain", "reason": "r"}),
    ("GET", "overrides", None),
    ("GET", "services/{namespace}/{name}", None),
    ("POST", "failback", {"services": ["shop/web"]}),
    ("POST", "overrides/switch", {"on": ["eu"], "reason": "r"}),
    ("POST", "drills/stop", {"reason": "r"}),
]


async def test_answers_have_the_form_that_the_openapi_document_gives(api: aiohttp.ClientSession) -> None:
    asked = 0
    for method, path, body in ASKED:
        url = path.replace("{namespace}/{name}", "shop/web")
        url += "?address=192.0.2.1" if path.endswith(("client-location", "/answer")) else ""
        url += "?cluster=eu&for_s=3600" if path == "forecast/drain" else ""
        async with api.request(method, url, json=body) as response:
            if "{" in url:
                continue  # names what only others have
            value = await response.json()
            assert response.status == 200, (path, value)
        forms = RESPONSES[method, path]
        faults = [_fault(value, form) for form in (forms if isinstance(forms, tuple) else (forms,))]
        assert "" in faults, (method, path, faults)
        asked += 1
    assert asked > 30


def _fault(value: object, form: Any) -> str:
    """Why `value` isn't of this form; empty when it is."""
    try:
        read = msgspec.json.decode(msgspec.json.encode(value), type=form)
        return _unnamed(value, msgspec.json.decode(msgspec.json.encode(read)))
    except msgspec.ValidationError as error:
        return str(error)


def _unnamed(value: object, read: object) -> str:
    """A member that the form doesn't name."""
    if isinstance(value, dict) and isinstance(read, dict):
        if lost := value.keys() - read.keys():
            return f"{sorted(lost)} aren't members"
        return next((fault for key, each in value.items() if (fault := _unnamed(each, read[key]))), "")
    if isinstance(value, list) and isinstance(read, list | tuple):
        pairs = zip(value, read, strict=True)
        return next((fault for each, other in pairs if (fault := _unnamed(each, other))), "")
    return ""
