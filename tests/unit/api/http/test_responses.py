# SPDX-License-Identifier: Apache-2.0
"""Invalid query parameters and request bodies are rejected as the client's error."""

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from gtm.api.http.responses import error_middleware, json_response, query_choice, read_body
from gtm.model.errors import ConfigError

KINDS = ("Cluster", "GlobalService")


@pytest.mark.parametrize(("text", "kind"), [("", ""), ("globalservice", "GlobalService")])
def test_a_kind_may_be_written_in_any_case_or_left_out(text: str, kind: str) -> None:
    assert query_choice("kind", text, KINDS) == kind


def test_a_misspelt_kind_is_no_empty_list() -> None:
    with pytest.raises(ConfigError, match=r"kind: GlobalServce is unknown \(known: Cluster, GlobalService\)"):
        query_choice("kind", "GlobalServce", KINDS)


class Change(msgspec.Struct):
    reason: str = ""


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        (b'{"reason": "\xff"}', "Invalid UTF-8 encoded string"),
        (b'{"other": ' + b"[" * 200_000, "is nested too deeply"),
    ],
    ids=["not-utf-8", "nested"],
)
async def test_a_body_that_cannot_be_decoded_gets_400(body: bytes, problem: str) -> None:
    async def echo(request: web.Request) -> web.Response:
        return json_response(await read_body(request, Change))

    application = web.Application(middlewares=[error_middleware])
    application.router.add_post("/change", echo)
    async with TestClient(TestServer(application)) as client:
        response = await client.post("/change", data=body, headers={"Content-Type": "application/json"})
        assert response.status == 400
        assert (await response.json())["error"]["faults"] == [f"POST /change: body: {problem}"]
