# SPDX-License-Identifier: Apache-2.0
"""Authentication and authorization of people, tokens and browsers at a manager's API."""

import asyncio
import os
import re
import shutil
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from importlib.resources import files
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import pytest
import pytest_asyncio

from gtm.api.auth.tokens import new_token
from gtm.api.client import ApiClient
from gtm.identity.ca.operations import issue_identity
from gtm.identity.mtls.ssl_context import bundle_client_context
from gtm.model.errors import ConfigError, GuardRefused
from tests.integration.manager.stage import Node, Stage, open_stage, running
from tests.support.command import Command
from tests.support.pki import CONTROL
from tests.support.ports import free_port
from tests.support.waiting import until, until_answered

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

DRAIN = {"cluster": "eu", "action": "drain", "reason": "kernel", "step": 1, "for_s": 60}


@dataclass
class SecuredManager:
    """A manager with an access file, and tokens by role."""

    stage: Stage
    node: Node
    access: Path
    anchors: Path
    tokens: dict[str, str]

    def client(self, role: str) -> ApiClient:
        """An API client with the role's token and the control plane's trust bundle, but no certificate."""
        path = self.anchors / f"{role}.token"
        path.write_text(self.tokens[role] + "\n")
        return ApiClient([self.node.api], self.anchors, path)

    def grant(self, entries: dict[str, Any]) -> None:
        """Replace the access file, as an editor does."""
        fresh = self.access.with_suffix(".new")
        fresh.write_bytes(msgspec.json.encode(entries))
        os.replace(fresh, self.access)

    async def ask(
        self, method: str, path: str, headers: dict[str, str], body: object = None
    ) -> tuple[int, Any, aiohttp.ClientResponse]:
        """One request without any certificate."""
        context = bundle_client_context(self.anchors / "bundle.pem", "manager")
        async with (
            aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()) as session,
            session.request(
                method, f"https://{self.node.api}{path}", headers=headers, ssl=context, json=body
            ) as response,
        ):
            text = await response.read()
            value = msgspec.json.decode(text) if response.content_type == "application/json" else text
            return response.status, value, response


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_manager(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SecuredManager]:
    """One manager, shared by all tests in this module."""
    folder = tmp_path_factory.mktemp("callers")
    async with open_stage(folder) as stage:
        anchors, access = folder / "anchors", folder / "access.yaml"
        anchors.mkdir()
        shutil.copy(stage.pki.manager().bundle_path, anchors / "bundle.pem")
        api = {"listen": f"127.0.0.1:{free_port()}", "access_file": str(access), "requests_per_s": 500}
        access.write_text("{}")
        secured_manager = SecuredManager(stage, stage.node("m1", dns=None, api=api), access, anchors, {})
        async with running(secured_manager.node):
            yield secured_manager


@pytest_asyncio.fixture(loop_scope="module")
async def secured_manager(shared_manager: SecuredManager) -> SecuredManager:
    """The shared manager with fresh tokens, once it has applied the changes of earlier tests."""
    made = {role: new_token() for role in ("viewer", "operator", "admin", "late")}
    yesterday = str((datetime.now(UTC) - timedelta(days=1)).date())
    shared_manager.tokens = {role: token for role, (token, _) in made.items()}
    tokens = {
        f"{role}-bot": {"role": "admin" if role == "late" else role, "sha256": digest}
        | ({"expires": yesterday} if role == "late" else {})
        for role, (_, digest) in made.items()
    }
    shared_manager.grant({"people": {"ann": "operator"}, "tokens": tokens})
    await shared_manager.stage.settled(shared_manager.node)
    return shared_manager


async def test_a_request_beyond_the_callers_role_is_rejected_and_names_the_required_role(
    secured_manager: SecuredManager,
) -> None:
    cluster = '{"apiVersion":"gtm.internal/v1alpha1","kind":"Cluster","metadata":{"name":"ap"},'
    cluster += '"spec":{"locality":{"region":"ap"},"trustDomain":"ap.test","state":"joining"}}'
    async with secured_manager.client("viewer") as viewer:
        assert (await viewer.get("session"))["role"] == "viewer"
        assert (await viewer.post("documents", {"text": cluster, "dry_run": True}))["changes"]
        with pytest.raises(ConfigError, match=r"viewer-bot .* needs the role operator"):
            await viewer.post("overrides", DRAIN)
    async with secured_manager.client("operator") as operator:
        drained = (await operator.post("overrides", DRAIN))["id"]

        async def listed() -> bool:
            return bool(await operator.get("overrides"))

        await until_answered(listed)
        with pytest.raises(GuardRefused):
            await operator.post("overrides", {**DRAIN, "cluster": "us"})
        with pytest.raises(ConfigError, match=r"--force needs the role admin"):
            await operator.post("overrides", {**DRAIN, "cluster": "us", "force": True})
        with pytest.raises(ConfigError, match=r"kind Cluster needs the role admin"):
            await operator.post("documents", {"text": cluster, "reason": "r"})
        with pytest.raises(ConfigError, match=r"kind Cluster needs the role admin"):
            await operator.delete("documents", {"documents": [["cluster", "", "eu"]], "reason": "r"})
        with pytest.raises(ConfigError, match=r"pending deletions needs the role admin"):
            await operator.post("confirm", {"reason": "r"})
    async with secured_manager.client("admin") as admin:
        assert (await admin.post("documents", {"text": cluster, "reason": "joins"}))["written"]
    records = [
        msgspec.json.decode(entry.value)
        for entry in (await secured_manager.stage.store.list("audit/")).entries
        if not entry.key.endswith("_head")
    ][-2:]
    assert [(record["who"], record["proof"], record["why"]) for record in records] == [
        ("operator-bot", "token", "kernel"),
        ("admin-bot", "token", "joins"),
    ]
    assert records[0]["override"] == drained


async def test_every_route_needs_the_role_that_the_openapi_document_names(
    secured_manager: SecuredManager,
) -> None:
    document = msgspec.json.decode(files("gtm.api").joinpath("openapi.json").read_bytes())
    forms, needed = document["components"]["schemas"], set()
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            (role,) = operation["security"][0]["token"]
            if method == "get":
                assert role == "viewer", path
                continue
            needed.add(role)
            content = operation.get("requestBody", {"content": {}})["content"]
            body = _least(content["application/json"]["schema"], forms) if content else None
            asker = {"viewer": "viewer", "operator": "viewer", "admin": "operator"}[role]
            headers = {"Authorization": f"Bearer {secured_manager.tokens[asker]}"}
            status, value, _ = await secured_manager.ask(method, re.sub(r"{\w+}", "x", path), headers, body)
            assert (status == 403) == (role != "viewer"), (method, path, value)
    assert needed == {"viewer", "operator", "admin"}


def _least(form: dict[str, Any], forms: dict[str, Any]) -> object:
    """The smallest value of this form."""
    form = forms[form["$ref"].rpartition("/")[2]] if "$ref" in form else form
    if "enum" in form:
        return form["enum"][0]
    if form["type"] == "object":
        return {name: _least(form["properties"][name], forms) for name in form.get("required", ())}
    return {"string": "x", "integer": 1, "number": 1, "array": []}[form["type"]]


async def test_of_two_proofs_in_one_request_none_counts(secured_manager: SecuredManager) -> None:
    reader, writer = await asyncio.open_connection(
        *secured_manager.node.api.split(":"),
        ssl=bundle_client_context(secured_manager.anchors / "bundle.pem", "manager"),
    )
    tokens = "".join(
        f"Authorization: Bearer {secured_manager.tokens[role]}\r\n" for role in ("viewer", "admin")
    )
    writer.write(f"GET /api/v1/session HTTP/1.1\r\nHost: gtm\r\n{tokens}Connection: close\r\n\r\n".encode())
    async with asyncio.timeout(90):
        answer = await reader.read()
    writer.close()
    assert answer.startswith(b"HTTP/1.1 400 ")
    assert b"Authorization: appears 2 times" in answer


async def test_expired_and_removed_tokens_are_rejected_and_an_invalid_access_file_is_ignored(
    secured_manager: SecuredManager,
) -> None:
    async with secured_manager.client("late") as late:
        with pytest.raises(ConfigError, match="authentication failed: the token is unknown or has expired"):
            await late.get("status")
    async with secured_manager.client("viewer") as viewer, secured_manager.client("admin") as admin:
        await viewer.get("status")
        content = msgspec.json.decode(secured_manager.access.read_bytes())
        secured_manager.grant({**content, "tokens": {"admin-bot": content["tokens"]["admin-bot"]}})
        with pytest.raises(ConfigError, match="authentication failed"):
            await viewer.get("status")
        secured_manager.access.write_text("tokens: [")
        status = await admin.get("status")
        assert any("the last good access file stays in effect" in alarm for alarm in status["alarms"])
    for headers in ({}, {"Authorization": "Basic b3A6b3A="}, {"Authorization": "Bearer a.b.c"}):
        status_code, value, response = await secured_manager.ask("GET", "/api/v1/status", headers)
        assert (status_code, value["error"]["code"]) == (401, "unauthenticated")
        assert response.headers["WWW-Authenticate"].startswith("Bearer")
        assert (await secured_manager.ask("GET", "/metrics", headers))[0] == 401
        assert (await secured_manager.ask("GET", "/healthz", headers))[0] == 200


async def test_people_come_with_certificates_and_the_command_line_says_what_is_missing(
    secured_manager: SecuredManager, tmp_path: Path
) -> None:
    authority = secured_manager.stage.pki.root / "authorities" / CONTROL
    for name in ("ann", "bob"):
        issue_identity(authority, "person", name, tmp_path / name)
    gtm = Command(tmp_path, GTM_API=secured_manager.node.api)
    async with ApiClient([secured_manager.node.api], tmp_path / "ann") as ann:
        assert (await ann.get("session"))["proof"] == "certificate"
        assert (await ann.post("overrides", DRAIN))["id"]
    refused = await gtm("drain", "eu", "--reason", "r", "--identity", str(tmp_path / "bob"))
    assert refused.code == 2
    assert "bob (viewer, by certificate) has read-only access" in refused.err
    assert "needs the role operator" in refused.err
    made = await gtm("token", "new", "ci", "--role", "viewer", "--out", str(tmp_path / "ci.token"))
    assert (tmp_path / "ci.token").stat().st_mode & 0o777 == 0o600
    assert (tmp_path / "ci.token").read_text().strip() not in made.out
    secured_manager.access.write_text(f"tokens:\n{made.out}")
    environment = {"GTM_TOKEN_FILE": str(tmp_path / "ci.token"), "GTM_IDENTITY": str(secured_manager.anchors)}
    shown = await gtm("whoami", "-o", "json", environment=environment)
    assert shown.json() == {"name": "ci", "role": "viewer", "proof": "token"}


async def test_an_event_stream_ends_when_its_token_expires(secured_manager: SecuredManager) -> None:
    token, digest = new_token()
    entry = {"role": "viewer", "sha256": digest}
    secured_manager.grant({"tokens": {"ci": entry}})
    bearer = {"Authorization": f"Bearer {token}"}
    context = bundle_client_context(secured_manager.anchors / "bundle.pem", "manager")
    async with (
        aiohttp.ClientSession() as session,
        session.get(
            f"https://{secured_manager.node.api}/api/v1/events", headers=bearer, ssl=context
        ) as stream,
    ):
        assert (await stream.content.readline()).startswith(b"data:")
        secured_manager.grant({"tokens": {"ci": {**entry, "expires": datetime.now(UTC).isoformat()}}})
        assert (await secured_manager.ask("GET", "/api/v1/session", bearer))[0] == 401
        await until(stream.content.is_eof)


async def test_a_long_session_outlives_its_first_certificate(
    secured_manager: SecuredManager, tmp_path: Path
) -> None:
    authority, folder = secured_manager.stage.pki.root / "authorities" / CONTROL, tmp_path / "ann"
    brief = issue_identity(authority, "person", "ann", folder, ttl_s=6)
    async with ApiClient([secured_manager.node.api], folder) as ann:
        await ann.get("session")
        issue_identity(authority, "person", "ann", folder)
        await until(lambda: datetime.now(UTC) > brief.not_after)
        assert (await ann.get("session"))["role"] == "operator"


async def test_a_token_in_a_cookie_is_rejected_and_the_cookie_is_expired(
    secured_manager: SecuredManager,
) -> None:
    cookies = {"Cookie": f"proxy=1; __Host-gtm={secured_manager.tokens['admin']}"}
    code, _, response = await secured_manager.ask("GET", "/api/v1/session", cookies)
    assert code == 401
    assert response.headers.getall("Set-Cookie") == ["__Host-gtm=; Max-Age=0; Path=/; Secure"]


async def test_cross_site_writes_are_forbidden(secured_manager: SecuredManager) -> None:
    bearer = {"Authorization": f"Bearer {secured_manager.tokens['admin']}"}
    own = {"Origin": f"https://{secured_manager.node.api}", "Sec-Fetch-Site": "same-origin"}
    for headers in (
        {"Origin": "https://evil.example.com"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
    ):
        code, value, _ = await secured_manager.ask("POST", "/api/v1/overrides", bearer | headers, DRAIN)
        assert (code, value["error"]["code"]) == (403, "forbidden"), headers
    assert (await secured_manager.ask("POST", "/api/v1/overrides", bearer | own, DRAIN))[0] == 200


async def test_repeated_failed_logins_are_rate_limited_without_affecting_valid_tokens(
    secured_manager: SecuredManager,
) -> None:
    context = bundle_client_context(secured_manager.anchors / "bundle.pem", "manager")
    url, wrong = f"https://{secured_manager.node.api}/api/v1/session", {"Authorization": "Bearer gtm_guess"}
    seen = set()
    async with aiohttp.ClientSession(headers=wrong) as session:
        while 429 not in seen and len(seen) < 3:
            async with session.get(url, ssl=context) as response:
                seen.add(response.status)
                value = await response.json()
    assert seen == {401, 429}
    assert (value["error"]["code"], response.headers["Retry-After"]) == ("too-many", "1")
    async with secured_manager.client("viewer") as viewer:
        await viewer.get("status")
