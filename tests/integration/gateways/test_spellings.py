# SPDX-License-Identifier: Apache-2.0
"""Sends generated spellings through Envoy to nginx, Express, Tomcat and gunicorn, which say what they read.

`SPELLINGS=1000 SPELLINGS_SEED=7` runs a larger or another sample.
"""

import asyncio
import json
import os
import random
import re
from collections import Counter
from contextlib import suppress
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from gtm.model.document import GlobalService
from tests.integration.gateways.mesh import running_mesh
from tests.integration.gateways.test_security import document, hold
from tests.integration.gateways.web_servers import ARE_INSTALLED, PAGES, SERVERS, running_web_servers
from tests.support.envoy import eventually
from tests.support.gateway_world import policy_document, route

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not ARE_INSTALLED, reason="needs nginx, Express, Tomcat and gunicorn"),
]

COUNT, SEED = int(os.environ.get("SPELLINGS", "30")), int(os.environ.get("SPELLINGS_SEED", "0"))
ORDINARY = ("/a//b", "/@scope%2fpkg", "/a;v=1/b", "/A/b/", "/a?next=/admin/x.css")
KNOWN = (
    *("/ADMIN/users", "/;x/admin/users", "/admin;.css", "//login", "/login/", "/LOGIN", "/login;x"),
    *("/public/..;/admin", "/public/..%2fadmin", "/admin/help/..%2fusers", "/admin/users;.css"),
    *("/%40me/keys", "//a@b/admin?\xa0", "//a@b/login?\xa0", "/login\xa0", "/login?\xff"),
)


class Reading(NamedTuple):
    status: int
    page: str = ""
    host: str = ""
    role: str = ""


def spelling(rng, page):
    """Change a few places, because servers reject most paths with many changes."""
    segments, slashes = page.split("/")[1:], ["/"] * page.count("/")
    for _ in range(rng.randint(1, 2)):
        index = rng.randrange(len(segments))
        segment, position = segments[index], rng.randrange(len(segments[index]))
        escaped = rng.choice(["%%%02x", "%%%02X"]) % ord(segment[position])
        if rng.random() < 0.6:
            segments[index] = rng.choice(
                [
                    *(segment.upper(), segment.title(), f"{segment}/"),
                    segment[:position] + escaped + segment[position + 1 :],
                    segment + rng.choice([";", ";a=b", ";.css", ";%2fkeys", "%3b"]),
                ]
            )
        else:
            detour = rng.choice(["/public", "/admin/help"]) + rng.choice(["/..;/", "/..%2f", "/%2e%2e;a/"])
            slashes[index] = rng.choice(["//", "/;x/", "/%2f", "%2F", "\\", "/.;/", "%5c", detour])
    path = "".join(map(str.__add__, slashes, segments, strict=True))
    return ("" if path.startswith("/") else "/") + path + rng.choice(["", "", "?a=.css"])


def spellings(pages):
    rng = random.Random(SEED)
    return [*KNOWN, *(spelling(rng, rng.choice(pages)) for _ in range(COUNT))]


async def send(address, port, path, host, headers=()):
    """Send the request byte for byte."""
    lines = [f"GET {path} HTTP/1.1", f"host: {host}", "connection: close", *headers, "", ""]
    reader, writer = await asyncio.open_connection(address, port)
    writer.write("\r\n".join(lines).encode("latin-1"))
    head = await reader.readuntil(b"\r\n\r\n")
    status, length = int(head.split()[1]), re.search(rb"(?i)content-length: (\d+)", head)
    body = await reader.readexactly(int(length[1])) if status == 200 else b""
    writer.close()
    return Reading(status, *body.decode("latin-1").split("|"))


def service(name, **spec):
    hosts = [f"{name}.example.com", f"admin.{name}.example.com"]
    return GlobalService.model_validate(
        {
            "metadata": {"namespace": "shop", "name": name},
            "spec": {"hosts": hosts, "ports": [{"name": "http", "port": 80}], **spec},
        }
    )


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    with running_web_servers(tmp_path_factory.mktemp("servers")) as found:
        yield found


@pytest.fixture
async def mesh(tmp_path, pki, ports):
    """One gateway, with a service for each server."""

    async def all_respond():
        with suppress(OSError):
            return all([(await send("127.0.0.1", port, "/", "a")).status == 200 for port in ports.values()])

    await eventually(all_respond, "all servers respond")
    routes = {f"shop/{name}": (route("eu", {"eu": 100}),) for name in SERVERS}
    async with running_mesh(tmp_path, pki, ["eu"], tuple(map(service, SERVERS)), routes, backends=0) as found:
        site = found.sites["eu"]
        site.backends = {
            f"shop/{name}": [SimpleNamespace(name=name, address="127.0.0.1", port=port)]
            for name, port in ports.items()
        }
        try:
            await hold(found)
            yield found
        finally:
            site.backends = {}
        assert found.refusals == []


async def call(mesh, path, host="{}.example.com", headers=()):
    """Return each server's reading."""
    site = mesh.sites["eu"]
    calls = (send(site.address, site.ports["public"], path, host.format(name), headers) for name in SERVERS)
    return dict(zip(SERVERS, await asyncio.gather(*calls), strict=True))


async def statuses(mesh, *arguments, **options):
    return {reading.status for reading in (await call(mesh, *arguments, **options)).values()}


def policy(action, *, when=None, labels=None, **operation):
    rule = {"when": [when]} if when else {"to": [{"operation": operation}]}
    spec = {"action": action, "rules": [rule], "selector": {"matchLabels": labels or {}}}
    return [document("AuthorizationPolicy", json.dumps(spec))]


def resource(api_version, kind, name, spec):
    metadata = {"namespace": "shop", "name": name}
    return policy_document(
        json.dumps({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})
    )


def virtual_services(*steps, hosts=("{}",)):
    """Each step is an action and its match."""
    found = []
    for name in SERVERS:
        forward = {"route": [{"destination": {"host": name}}]}
        actions = {
            "forward": forward,
            "403": {"directResponse": {"status": 403}},
            "abort": {**forward, "fault": {"abort": {"httpStatus": 403, "percentage": {"value": 100}}}},
        }
        http = [{"match": [match] if match else [], **actions[action]} for action, match in steps]
        spec = {"hosts": [host.format(name) for host in hosts], "http": http}
        found.append(resource("networking.istio.io/v1", "VirtualService", name, spec))
    return found


def http_routes(closed_prefix):
    def spec(name):
        closed = {"matches": [{"path": {"type": "PathPrefix", "value": closed_prefix}}]}
        rules = [closed, {"backendRefs": [{"name": name, "port": 80}]}]
        return {"parentRefs": [{"name": "public"}], "hostnames": [f"{name}.example.com"], "rules": rules}

    return [resource("gateway.networking.k8s.io/v1", "HTTPRoute", name, spec(name)) for name in SERVERS]


REST = ("forward", None)
ADMIN = ("403", {"uri": {"prefix": "/admin"}})
PATH_RULES = [
    ("/admin.*", policy("DENY", paths=["/admin*"])),
    ("/admin.*", policy("DENY", paths=["/admin*"], labels={"istio": "ingressgateway"})),
    ("/login|/admin/users", policy("ALLOW", notPaths=["/login", "/admin/users"])),
    (".*/keys", policy("DENY", paths=["/v/{*}/keys", "/@me/keys"])),
    ("/admin.*", policy("DENY", when={"key": "request.headers[:path]", "values": ["/admin*"]})),
    ("/admin(/users)?", policy("DENY", paths=["/admin*"], notPaths=["/admin/help*"])),
    ("/admin.*", virtual_services(ADMIN, REST)),
    ("/login", virtual_services(("abort", {"uri": {"exact": "/login"}}), REST)),
    (
        "/login|/v/1/keys|.*css",
        virtual_services(("403", {"uri": {"regex": r"^/login$|/v/\d+/keys|.*\.css"}}), REST),
    ),
    ("/admin(/users)?", virtual_services(("forward", {"uri": {"prefix": "/admin/help"}}), ADMIN, REST)),
    ("/admin.*", virtual_services(("forward", {"uri": {"regex": r".*\.css"}}), ADMIN, REST)),
    ("/admin.*", http_routes("/admin")),
]
"""The pages that each set of resources closes."""
ALLOW_LISTS = [
    ("(?!.*css).*", policy("ALLOW", paths=["*.css"])),
    ("(?!.*css).*", policy("DENY", notPaths=["*.css"])),
    ("(?!/public|/v/).*", policy("ALLOW", paths=["/public/*", "/v/{*}/keys"])),
    ("(?!/public).*", virtual_services(("forward", {"uri": {"prefix": "/public/"}}), ("403", None))),
]


async def test_the_servers_read_spellings_in_their_own_ways(mesh):
    """Without this control, the other tests could pass because no spelling reaches a handler."""
    pages = Counter()
    for path in spellings(PAGES)[len(KNOWN) :]:
        pages.update(name for name, reading in (await call(mesh, path)).items() if reading.page)
    assert pages.keys() == set(SERVERS)
    assert (await call(mesh, "/ADMIN/users"))["express"].page == "/admin/users"
    assert (await call(mesh, "/admin;.css"))["tomcat"].page == "/admin"
    assert (await call(mesh, "//login"))["nginx"].page == "/login"


async def test_no_spelling_of_a_path_reaches_a_protected_handler(mesh):
    leaks = []
    for number, (regex, resources) in enumerate([*PATH_RULES, *ALLOW_LISTS]):
        await hold(mesh, *resources)
        closed = [page for page in PAGES if re.fullmatch(regex, page)]
        for page in PAGES:
            expected = {403, 500} if page in closed else {200}
            assert await statuses(mesh, page) <= expected, (number, page)
        for path in ORDINARY if number < len(PATH_RULES) else ():
            # Tomcat itself rejects an escaped slash.
            readings = await call(mesh, path)
            assert {name for name in SERVERS if readings[name].status != 200} <= {"tomcat"}, (number, path)
        for path in spellings(closed):
            readings = await call(mesh, path)
            leaks += [(number, name, path) for name in SERVERS if readings[name].page in closed]
    assert leaks == []


async def limit(mesh, match):
    rule = {"name": "few", "requests": 3, "per": "1h", "match": match}
    mesh.publish(services=tuple(service(name, rateLimits={"rules": [rule]}) for name in SERVERS))
    await mesh.settle()


@pytest.mark.parametrize("path", [{"exact": "/login"}, {"prefix": "/log"}, {"regex": "^/log(in|on)$"}])
async def test_a_limit_counts_every_spelling_of_its_path(mesh, path):
    await limit(mesh, {"path": path})
    served = Counter()
    for spelled in ["/login"] * 3 + spellings(["/login"]):
        served.update(
            name for name, reading in (await call(mesh, spelled)).items() if reading.page == "/login"
        )
    assert served == dict.fromkeys(SERVERS, 3)
    for spelled in ORDINARY:
        assert 429 not in await statuses(mesh, spelled)


async def test_no_spelling_of_a_host_avoids_its_rules(mesh):
    hosts = [f"admin.{name}.example.com" for name in SERVERS]
    endings = ("", ":", ":x", ":80", ":080", ":+80", ".", ".:", ".:x", ":x.example.com")
    for resources in (
        policy("DENY", hosts=hosts),
        policy("ALLOW", notHosts=hosts, labels={"istio": "ingressgateway"}),
        policy("DENY", when={"key": "request.headers[host]", "values": hosts}),
        virtual_services(("403", None), hosts=["admin.{}.example.com"]),
        virtual_services(("403", {"authority": {"regex": r"admin\.[a-z]+\.example\.com$"}}), REST),
        virtual_services(("403", {"port": 80, "authority": {"prefix": "admin."}}), REST),
    ):
        await hold(mesh, *resources)
        assert await statuses(mesh, "/") == {200}
        for host in ("admin.{}.example.com", "ADMIN.{}.Example.com"):
            for ending in endings:
                assert await statuses(mesh, "/", host + ending) == {403}, (resources[0].spec, host + ending)


ROLES = (
    *(["x-role: admin"] * 2, ["x-role: user", "x-role: admin"], ["x-role: admin", "X-Role: user"]),
    *(["x_role: admin"], ["x-role: user", "x_role: admin"], ["x-role: user\xff", "x-role: admin"]),
)


async def test_no_repeated_or_respelled_header_avoids_its_rules(mesh):
    def role(**values):
        return {"key": "request.headers[x-role]", **values}

    user = {"x-role": {"prefix": "user"}}
    for resources in (
        policy("DENY", when=role(values=["admin"])),
        policy("ALLOW", when=role(notValues=["adm*"])),
        policy("ALLOW", when=role(values=["user*"])),
        policy("DENY", when=role(notValues=["*ser"])),
        virtual_services(("403", {"headers": {"x-role": {"regex": "^admin$"}}}), REST),
        virtual_services(("403", {"withoutHeaders": user}), REST),
        virtual_services(("forward", {"headers": user}), ("403", None)),
        virtual_services(("forward", {"headers": {"x-role": {"exact": "user"}}}), ("403", None)),
    ):
        await hold(mesh, *resources)
        assert await statuses(mesh, "/", headers=["x-role: user", "x_other: admin"]) == {200}
        for headers in ROLES:
            assert await statuses(mesh, "/", headers=headers) == {403}, (resources[0].spec, headers)
    await hold(mesh)
    await limit(mesh, {"headers": {"x-role": {"exact": "admin"}}})
    found = [429 in await statuses(mesh, "/", headers=headers) for headers in ROLES]
    assert found == [False] * 3 + [True] * 3


async def test_a_comma_in_an_ordinary_value_is_admitted(mesh):
    await hold(mesh, *policy("ALLOW", when={"key": "request.headers[user-agent]", "values": ["Mozilla/*"]}))
    assert await statuses(mesh, "/", headers=["user-agent: Mozilla/5.0 (KHTML, like Gecko)"]) == {200}


async def test_envoy_accepts_the_largest_error_routes(mesh):
    uris = [
        {"regex": "/x[a-z/]{1000}[0-9/]{1000}"},
        {"prefix": "/x" + "/" * 1000},
        {"exact": "/x" + "é" * 1000},
    ]
    await hold(mesh, *virtual_services(*(("403", {"uri": uri}) for uri in uris), REST))
    assert await statuses(mesh, "/x" + "a" * 1000 + "1" * 1000) == {403}
    assert await statuses(mesh, "//x" + "a" * 1000 + "1" * 1000) == {403}
    assert await statuses(mesh, "/x") == {200}
