# SPDX-License-Identifier: Apache-2.0
"""Path rules hold for generated spellings, judged by the path that a real nginx behind the gateways reads."""

import asyncio
import json
import random
import re
import shutil
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.integration.gateways.mesh import Mesh
from tests.integration.gateways.test_security import access, document, hold
from tests.support.envoy import eventually
from tests.support.gateway_world import policy_document, route
from tests.support.ports import free_port

pytestmark = [pytest.mark.integration, pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")]

NGINX = """\
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http { access_log off; server { listen 127.0.0.1:%d; location / { return 200 "$request_uri $uri"; } } }
"""
REWRITE = """\
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http:
  - {match: [{uri: {prefix: /old/}}], rewrite: {uri: /}, route: [{destination: {host: web}}]}
  - route: [{destination: {host: web}}]
"""
PAGES = ("/admin", "/admin/users", "/public/a", "/v/1/keys", "/v/1/2/keys", "/v/keys", "/a/b.css", "/a:b")
RULES = {
    "/admin": "/admin",
    "/a:b": "/a:b",
    "/admin*": "/admin.*",
    "/public/*": "/public/.*",
    "*/keys": ".*/keys",
    "*css": ".*css",
    "/v/{*}/keys": "/v/[^/]+/keys",
    "/v/{**}/keys": "/v/.*/keys",
}
"""Each pattern, and its meaning in Istio's documentation."""
FORMS = (("DENY", "paths"), ("DENY", "notPaths"), ("ALLOW", "paths"), ("ALLOW", "notPaths"))
SETUPS = (
    ("public", "eu", {}, ""),
    ("public", "us", {"istio": "ingressgateway"}, ""),
    ("egress", "us", {}, ""),
    ("egress", "eu", {}, "/old"),
)
"""The listener, the serving cluster, the policy's selector, and a prefix that a route removes."""
SLASHES = ("/", "/", "/", "//", "%2f", "%2F", "/%2f", "%5c", "%5C", "\\", "/./", "%2f.%2f")
DETOURS = ("..", "%2e%2e", ".%2E")


@dataclass
class Nginx:
    port: int
    name: str = "nginx"
    address: str = "127.0.0.1"


async def get(address: str, port: int, path: str) -> tuple[int, str]:
    """Send the path byte for byte."""
    reader, writer = await asyncio.open_connection(address, port)
    writer.write(f"GET {path} HTTP/1.1\r\nhost: web.example.com\r\n\r\n".encode())
    head = (await reader.readuntil(b"\r\n\r\n")).decode()
    (length,) = re.findall(r"content-length: (\d+)", head)
    body = (await reader.readexactly(int(length))).decode()
    writer.close()
    return int(head.split()[1]), body


@pytest.fixture
async def call(mesh: Mesh, tmp_path: Path) -> AsyncIterator[Callable]:
    """Put nginx behind both gateways, and return a function that calls a listener of eu."""
    nginx, eu = Nginx(free_port("127.0.0.1")), mesh.sites["eu"]
    (tmp_path / "nginx.conf").write_text(NGINX % nginx.port)
    process = await asyncio.create_subprocess_exec(
        "nginx", "-e", "stderr", "-p", tmp_path, "-c", "nginx.conf"
    )

    async def is_listening() -> bool:
        return (tmp_path / "nginx.pid").exists()

    backends = {name: site.backends for name, site in mesh.sites.items()}
    try:
        await eventually(is_listening, "nginx listens")
        for site in mesh.sites.values():
            site.backends = {"shop/web": [nginx]}
        yield lambda side, path: get(eu.address, eu.ports[side], path)
    finally:
        for name, site in mesh.sites.items():
            site.backends = backends[name]
        process.kill()
        await process.wait()


def spelling(rng: random.Random) -> str:
    segments = rng.choice(PAGES).split("/")[1:]
    if rng.random() < 0.3:
        position = rng.randrange(len(segments))
        segments[position:position] = [rng.choice(["public", "admin", "v"]), rng.choice(DETOURS)]
    path = "".join(rng.choice(SLASHES) + segment for segment in segments)
    if rng.random() < 0.3:
        letter = rng.choice("mkys:")
        path = path.replace(letter, rng.choice(["%%%02x", "%%%02X"]) % ord(letter))
    return ("" if path.startswith("/") else "/") + path + rng.choice(["", "", "?a=/..%2f"])


def readings(echo: str) -> set[str]:
    """Return the path as it arrived, as nginx reads it, and as a server on Windows would."""
    target, _, by_nginx = echo.partition(" ")
    segments: list[str] = []
    for segment in re.split(r"[/\\]+", by_nginx)[1:]:
        if segment == "..":
            del segments[-1:]
        elif segment != ".":
            segments.append(segment)
    return {target.partition("?")[0], by_nginx, "/" + "/".join(segments)}


@pytest.mark.parametrize("variant", range(len(SETUPS)))
async def test_no_spelling_reaches_a_page_that_a_policy_closes(
    mesh: Mesh, call: Callable, variant: int
) -> None:
    """Together, the variants try each pattern in each form."""
    rng, (side, serving, labels, prefix) = random.Random(variant), SETUPS[variant]
    mesh.route("shop/web", route("eu", {serving: 100}), route("us", {"us": 100}))
    for index, (pattern, regex) in enumerate(RULES.items()):
        action, field = FORMS[(index + variant) % len(FORMS)]
        rules = [{"to": [{"operation": {field: [pattern]}}]}]
        spec = {"action": action, "rules": rules, "selector": {"matchLabels": labels}}
        policy = document("AuthorizationPolicy", json.dumps(spec))
        await hold(mesh, policy, *([policy_document(REWRITE)] if prefix else []))
        must_match = (action == "ALLOW") == (field == "paths")
        for page in PAGES:
            is_open = bool(re.fullmatch(regex, page)) == must_match
            assert (await call(side, prefix + page))[0] == (200 if is_open else 403), (spec, page)
        for path in (prefix + spelling(rng) for _ in range(50)):
            status, echo = await call(side, path)
            assert status in {200, 400, 403}, (spec, path)
            for page in readings(echo) if status == 200 else ():
                assert bool(re.fullmatch(regex, page)) == must_match, (spec, path, page)


async def test_harmless_spellings_arrive_unchanged(mesh: Mesh, call: Callable) -> None:
    paths = ["/api/projects/a%2Fb", "/api//a%5cb", "/api/a%2F.git?to=/..%2fadmin"]
    for policies, more in (
        ((), ["//admin", "/api/..%2fadmin"]),
        ((access("[{to: [{operation: {methods: [GET], paths: ['/*']}}]}]"),), ["//admin", "/api/..%2fadmin"]),
        ((access("[{to: [{operation: {paths: [/admin*, //*, /%2f*]}}]}]", "DENY"),), []),
        ((access("[{to: [{operation: {paths: [/api/*, /x%2Fy]}}]}]"),), ["/x%2Fy"]),
    ):
        await hold(mesh, *policies)
        for side in ("public", "egress"):
            for path in (*paths, *more):
                assert (await call(side, path))[1].partition(" ")[0] == path


async def test_a_rewrite_makes_no_dot_segment_in_either_cluster(mesh: Mesh, call: Callable) -> None:
    rewrite = REWRITE.replace(
        "{prefix: /old/}}], rewrite: {uri: /}", "{prefix: /old}}], rewrite: {uri: /new/}"
    )
    for serving in ("us", "eu"):
        mesh.route("shop/web", route("eu", {serving: 100}), route("us", {"us": 100}))
        await hold(mesh, policy_document(rewrite))
        for side in ("public", "egress"):
            for path in ("/old../admin", "/old%2e%2e/admin", "/old./a", "/old..?a=b"):
                assert (await call(side, path))[0] == 403, path
            assert (await call(side, "/old..a"))[1].partition(" ")[0] == "/new/..a"


async def test_a_condition_on_the_path_header_is_a_path_rule(mesh: Mesh, call: Callable) -> None:
    await hold(mesh, access("[{when: [{key: 'request.headers[:path]', values: [/admin*]}]}]", "DENY"))
    paths = ("/a%2fb", "/admin", "//admin", "/a/..%2fadmin", "//admin?a=b")
    assert [(await call("public", path))[0] for path in paths] == [200, 403, 403, 403, 403]


async def test_the_longest_paths_fit_the_regex_size_limit(mesh: Mesh, call: Callable) -> None:
    paths = ["/" * 1000, "/" + "\U0001f600" * 999, "/{*}" * 250, "/{**}" * 200, "/" + "{**}a" * 199]
    rules = [{"to": [{"operation": {field: paths}}]} for field in ("paths", "notPaths")]
    await hold(mesh, access(json.dumps(rules, ensure_ascii=False), "DENY"))
    assert (await call("public", "/"))[0] == 403
