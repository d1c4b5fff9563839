# SPDX-License-Identifier: Apache-2.0
"""Seeded calls, with many spellings of their paths, hosts and headers."""

from dataclasses import replace
from random import Random

from tests.access.model import CANARY_HEADER, CLUSTERS, Call, Identity, Pairs, Service

ACCOUNTS = ("billing/api", "billing/batch", "lab/api")
SOURCES = ("127.0.0.8", "127.0.0.9", "127.0.1.8", "10.9.0.7", "100.64.0.7", "198.51.100.7", "203.0.113.9")
_PATHS = ("", "admin", "admin/users", "public/a", "public/a/users", "cart", "cart/admin", "old", "old/admin")
_SLASHES = ("//", "///", "/%2f", "%2F", "%2f", "/%5c", "%5C", "\\", "/\\", "/./", "/x/../", "/x/%2e%2e/")
_DETOURS = (
    "/public/..",
    "/public/..%2f",
    "/public%2f..",
    "/public/%2e%2e%5c",
    "/public//..",
    "/old..",
    "/;x",
    "/public/..;x",
)
_ROLE_NAMES = (*["x-user-role"] * 5, "X-User-Role", "x_user_role", "x-user_role", "X_User-Role")
_ROLES = (*["admin", "guest"] * 3, "Admin", "guest,admin", "admin, guest", "guest, other")
_ODD_PORTS = (":", ":x", ":80x", ":9090x", ":x:80", ":80:", "::")


def random_call(random: Random, service: Service, identity: Identity, unowned_host: str = "") -> Call:
    port = random.choice((service.ports[0], *service.ports))
    source = random.choice(SOURCES)
    call = Call(random.choice(CLUSTERS), "egress", source, service, port)
    account = random.choice(ACCOUNTS) if identity != "none" and random.random() < 0.6 else ""
    if port.protocol == "TCP":
        return replace(call, account=account if identity == "enforced" and random.random() < 0.6 else "")
    if unowned_host:
        call = replace(call, listener="public", host=unowned_host, port=service.ports[0])
    elif random.random() < (0.5 if service.has_hosts else 0.2):
        host = service.public_host if service.has_hosts and random.random() < 0.95 else service.internal_host
        call = replace(call, listener="public", host=host)
    else:
        call = replace(call, account=account, host=service.internal_host)
    return replace(
        call,
        method=random.choice(("GET", "POST")),
        path=_path(random),
        token=random.choices(("", "ann", "bob", "eve", "expired", "unsigned"), (9, 6, 3, 2, 1, 1))[0],
        forwarded_for=random.choice(("", "", "192.0.2.7", "127.0.0.8")),
        spoofs=random.choices(("", "-", "_", "."), (14, 3, 2, 1))[0],
        authority=_authority(random, call),
        headers=_headers(random),
    )


def _authority(random: Random, call: Call) -> str:
    host = random.choices((call.host, call.host.upper(), call.host.title(), f"{call.host}."), (16, 2, 1, 1))[
        0
    ]
    if call.port != call.service.ports[0]:
        return f"{host}:{call.port.number}"
    return host + random.choices(("", f":{call.port.number}", random.choice(_ODD_PORTS)), (6, 1, 2))[0]


def _headers(random: Random) -> Pairs:
    count = random.choice((0, 1, 1, 1, 2, 2))
    headers = [(random.choice(_ROLE_NAMES), random.choice(_ROLES)) for _ in range(count)]
    if random.random() < 0.45:
        name, value = CANARY_HEADER
        headers.append((random.choice((name, name, name.title(), name.replace("-", "_"))), value))
    return tuple(headers)


def _path(random: Random) -> str:
    segments = random.choice(_PATHS).split("/")
    path = "".join(f"/{segment}" for segment in segments)
    spelling = random.random()
    if spelling < 0.4:
        slashes = [random.choice(("/", *random.sample(_SLASHES, 2))) for _ in segments]
        path = "".join(slash + segment for slash, segment in zip(slashes, segments, strict=True))
        path = path if path.startswith("/") else f"/{path}"
    elif spelling < 0.5:
        path = random.choice(_DETOURS) + path
    elif spelling < 0.55:
        path = path.replace("admin", "%61dmin").replace("users", "user%73")
    elif spelling < 0.7:
        path = random.choice((path.upper(), path.title(), f"{path}/", f"{path};x", f"{path};x/users"))
    return path + random.choice(("", "", "", "?next=//a%2Fb"))
