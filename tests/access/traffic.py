# SPDX-License-Identifier: Apache-2.0
"""Callers and backends on raw sockets, because HTTP libraries change the spelling of a path."""

import asyncio
import contextlib
import ssl
from collections import defaultdict
from dataclasses import replace
from itertools import count
from pathlib import Path

from gtm.model.ids import ServiceKey
from gtm.xds.resources.names import gateway_host, tcp_host
from tests.access.generate import ACCOUNTS
from tests.access.model import GROUPS_BY_USER, ISSUER, Call, Delivery, Result, trust_domain
from tests.integration.gateways.mesh import Site
from tests.integration.gateways.test_security import Issuer
from tests.support.envoy import DEADLINE_S
from tests.support.pki import LabPki, Leaf, forge
from tests.support.tcp_identity import caller_alpn, client_context

_OK = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


class Traffic:
    """Sends calls, and records what the backends receive. A TCP call sends a request too, as its payload."""

    def __init__(self, pki: LabPki, directory: Path) -> None:
        issuer = Issuer(ISSUER)
        self.jwks = issuer.keys
        self._tokens = {
            user: issuer.token(sub=user, groups=groups) for user, groups in GROUPS_BY_USER.items()
        }
        self._tokens |= {"expired": issuer.token(exp=1), "unsigned": Issuer(ISSUER).token()}
        self._numbers = count()
        self._deliveries: defaultdict[str, list[Delivery]] = defaultdict(list)
        self._contexts: dict[tuple[str, str, str], ssl.SSLContext] = {}
        for cluster, authority in pki.clusters.items():
            for account in ACCOUNTS:
                path, file = _spiffe_path(account), directory / "workload.pem"
                leaf = Leaf(uris=(f"spiffe://{trust_domain(cluster)}{path}",))
                file.write_bytes(b"".join(forge(authority.directory, leaf)))
                for protocol, alpn in (("HTTP", "http/1.1"), ("TCP", caller_alpn(path))):
                    context = self._contexts[cluster, account, protocol] = client_context(file)
                    context.set_alpn_protocols([alpn])

    async def start_backend(self, address: str, backend: Delivery) -> asyncio.Server:
        """Listen for one port of one service in one cluster."""
        names = {f"Bearer {token}": name for name, token in self._tokens.items()}

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.IncompleteReadError):
                start, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().rstrip().split("\r\n")
                headers = dict(line.split(": ", 1) for line in lines)
                token = headers.get("authorization", "")
                delivery = replace(backend, path=start.split(" ")[1], token=names.get(token, token))
                self._deliveries[headers["x-call"]].append(delivery)
                writer.write(_OK)

        return await asyncio.start_server(serve, address, 0)

    async def send(self, site: Site, call: Call) -> Result:
        """Make the call on a new connection."""
        number, status = str(next(self._numbers)), 0
        port, tls = site.ports[call.listener], {}
        is_tcp = call.port.protocol == "TCP"
        if call.account:
            key = ServiceKey.parse(call.service.key)
            name = tcp_host(key, call.port.number) if is_tcp else gateway_host(site.name)
            tls = {
                "ssl": self._contexts[site.name, call.account, call.port.protocol],
                "server_hostname": name,
            }
        elif is_tcp:
            port = call.port.number
        async with asyncio.timeout(DEADLINE_S):
            with contextlib.suppress(OSError):
                reader, writer = await asyncio.open_connection(
                    site.address, port, local_addr=(call.source, 0), **tls
                )
                try:
                    writer.write(self._request(call, number))
                    line = await reader.readline()
                    status = int(line.split()[1]) if line else 0
                finally:
                    writer.transport.abort()
        return Result(status, tuple(self._deliveries.pop(number, ())))

    def _request(self, call: Call, number: str) -> bytes:
        port = "" if call.port == call.service.ports[0] else f":{call.port.number}"
        headers = {"host": call.host + port, "content-length": "0", "x-call": number}
        if call.token:
            headers["authorization"] = f"Bearer {self._tokens[call.token]}"
        if call.forwarded_for:
            headers["x-forwarded-for"] = call.forwarded_for
        if call.spoofs:
            caller = f"spiffe://{trust_domain(call.cluster)}{_spiffe_path(ACCOUNTS[0])}"
            headers |= {
                "x-gtm-caller": caller,
                "x-forwarded-client-cert": f"URI={caller}",
                "x-gtm-source": f"eu;{_spiffe_path(ACCOUNTS[0])}",
                "x-gtm-service": f"replica.{call.service.namespace}.global",
                "x-gtm-subset": "9090",
                "x-envoy-external-address": "127.0.0.8",
                "x-envoy-original-path": "/public/a",
            }
        lines = [
            f"{call.method} {call.path} HTTP/1.1",
            *(f"{name}: {value}" for name, value in headers.items()),
        ]
        return "\r\n".join([*lines, "", ""]).encode()


def _spiffe_path(account: str) -> str:
    return "/ns/{}/sa/{}".format(*account.split("/"))
