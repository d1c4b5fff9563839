# SPDX-License-Identifier: Apache-2.0
"""A user's own service for drills: three plain HTTPS servers, `gtm up` and Unbound, in a private network."""

import asyncio
import json
import ssl
from base64 import b64decode
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

from aiohttp import web

from tests.integration.dns_guides.shell import RESOLVER
from tests.support.host_certificates import secret_data

HOST, OTHER_HOST = "www.shop.test", "blog.shop.test"
URL = f"https://{HOST}/cart"
SITES = {"eu": "192.0.2.11", "us": "192.0.2.12", "ap": "192.0.2.13"}
NS1, NS2 = "198.51.100.53", "192.0.2.7"
NAME_SERVERS = {"ns1": NS1, "ns2": NS2}
ZONE = {
    "origin": "shop.test",
    "soa": {"mname": "ns1.shop.test", "rname": "hostmaster.shop.test", "minimum": "1s"},
    "ns": [f"{name}.shop.test" for name in NAME_SERVERS],
    "records": [{"name": name, "type": "A", "values": [address]} for name, address in NAME_SERVERS.items()],
}
CHECK_PORT = 8080
_UNBOUND = f"""\
server:
  interface: {RESOLVER}
  access-control: 0.0.0.0/0 allow
  do-ip6: no
  username: ""
  chroot: ""
  directory: ""
  pidfile: ""
  use-syslog: no
  module-config: iterator
  local-zone: test. nodefault
  cache-min-ttl: %d
stub-zone:
  name: shop.test
%s"""
REGIONS = """\
kind: ClientMap
metadata: {name: default}
spec:
  default: west
  localities:
    - {name: west, locality: {region: west}}
    - {name: east, locality: {region: east}, cidrs: [203.0.113.0/24]}
---
apiVersion: gtm.internal/v1alpha1
kind: RegionTable
metadata: {name: default}
spec:
  pairs:
    - {source: west, destination: eu, roundTrip: 10ms}
    - {source: west, destination: us, roundTrip: 80ms}
    - {source: east, destination: eu, roundTrip: 10ms}
    - {source: east, destination: ap, roundTrip: 80ms}
"""
"""Both localities use eu. Without eu, west uses us and east uses ap. The system resolver is in west."""


def manifest(*, ttl_s=2, has_regions=False, has_secondary=False, more=()):
    """The service `shop/web` prefers eu, then us. `shop/blog` runs only in us."""
    transfer = {"allow": [{"address": NS2}], "notify": [{"server": NS2}]}
    zone = ZONE | ({"transfer": transfer} if has_secondary else {})
    resources = [
        f"kind: DnsZone\nmetadata: {{name: shop}}\nspec: {json.dumps(zone)}\n",
        _service("web", HOST, SITES, ttl_s, None if has_regions else ["eu", "us", "ap"]),
        _service("blog", OTHER_HOST, ["us"], ttl_s, None),
        *more,
    ]
    if has_regions:
        resources.append(REGIONS)
        resources += [
            f"kind: Cluster\nmetadata: {{name: {site}}}\nspec: {{locality: {{region: {site}}}}}\n"
            for site in SITES
        ]
    return "---\n".join(f"apiVersion: gtm.internal/v1alpha1\n{resource}" for resource in resources)


def _service(name, host, sites, ttl_s, order):
    spec = {
        "hosts": [host],
        "dns": {"ttl": {"min": f"{ttl_s}s", "max": f"{ttl_s}s"}},
        "targets": [{"cluster": site, "address": SITES[site]} for site in sites],
        "healthCheck": {
            "protocol": "HTTP",
            "port": CHECK_PORT,
            "path": "/healthz",
            "timeout": "8s",
            "interval": "10s",
        },
        "routing": {"ramp": {"step": "100%", "every": "1s"}},
    }
    if order:
        spec["routing"] |= {"strategy": "failover", "order": order}
    return f"kind: GlobalService\nmetadata: {{namespace: shop, name: {name}}}\nspec: {json.dumps(spec)}\n"


def scenario(*, url=URL, service="", hold="12s", expect="{moved: 1m, failedShare: 0.1%}", timeout="30s"):
    """Drain eu. Without a `url`, the only probe asks gtm."""
    provider = (
        {"type": "http", "url": url, "timeout": timeout} if url else {"type": "gtm", "service": "shop/web"}
    )
    probe = {"name": "the cart opens", "tolerance": 200 if url else True, "provider": provider}
    fault = {"type": "gtm", "fault": "drain", "cluster": "eu", "service": service}
    return (
        f"title: Drain eu\nsteady-state-hypothesis: {json.dumps({'probes': [probe]})}\n"
        f"method: [{json.dumps({'name': 'drain eu', 'provider': fault})}]\n"
        f"phases: [{{hold: {hold}}}]\nexpect: {expect}\n"
    )


class Sites:
    """Each site always passes its health check. `faults` breaks only its page.

    A fault is `503`, `hang`, `wrong certificate`, `closed port`, or `overload`, which fails after five
    requests.
    """

    def __init__(self, shell):
        self.faults = {}
        self.requests = Counter()
        self._shell = shell
        self._right, self._wrong = (
            self._context("right", HOST, OTHER_HOST),
            self._context("wrong", "old.test"),
        )
        self._listeners = {}
        self._runners = {}
        trusted = "".join(shell.path(f"{name}.crt").read_text() for name in ("right", "wrong"))
        shell.environment["SSL_CERT_FILE"] = str(shell.write("trusted.pem", trusted))

    def _context(self, name, *hosts):
        data = secret_data(name, *hosts)
        paths = [
            self._shell.write(f"{name}.{end}", b64decode(data[f"tls.{end}"]).decode())
            for end in ("crt", "key")
        ]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*paths)
        return context

    async def set_fault(self, site, fault):
        self.faults[site] = fault
        self.requests[site] = 0
        if site in self._listeners:
            await self._listeners.pop(site).stop()
        if fault != "closed port":
            context = self._wrong if fault == "wrong certificate" else self._right
            self._listeners[site] = web.TCPSite(self._runners[site], SITES[site], 443, ssl_context=context)
            await self._listeners[site].start()

    async def _respond(self, site, request):
        if request.path == "/healthz":
            return web.Response()
        self.requests[site] += 1
        fault = self.faults[site]
        if fault == "hang":
            await asyncio.Event().wait()
        if fault == "503" or (fault == "overload" and self.requests[site] > 5):
            return web.Response(status=503, text="secret details")
        return web.Response(status=200 if request.host in (HOST, OTHER_HOST) else 421)

    @asynccontextmanager
    async def running(self):
        async with AsyncExitStack() as stack:
            for site, address in SITES.items():
                server = web.Server(
                    lambda request, site=site: self._respond(site, request),
                    access_log=None,
                    handler_cancellation=True,
                )
                runner = self._runners[site] = web.ServerRunner(server, shutdown_timeout=0.01)
                await runner.setup()
                stack.push_async_callback(runner.cleanup)
                await web.TCPSite(runner, address, CHECK_PORT).start()
                await self.set_fault(site, None)
            yield self


def name_server(shell, text, address=NS1, directory="ns1", flags=""):
    return shell.gtm_up(f"gtm up --listen {address}:53 {flags}", directory, text)


@asynccontextmanager
async def resolver(shell, min_ttl_s=0, nodes=tuple(NAME_SERVERS)):
    """Run the system's resolver, which asks `nodes`, and wait until it returns eu."""
    stubs = "".join(f"  stub-addr: {NAME_SERVERS[node]}\n" for node in nodes)
    shell.write("resolver/unbound.conf", _UNBOUND % (min_ttl_s, stubs))
    for node in nodes:
        await shell.until_output("gtm status", directory=node)
        await shell.until_output(f"dig +short @{NAME_SERVERS[node]} {HOST}", rf"\A{SITES['eu']}\n\Z")
    async with shell.server("unbound -d -c unbound.conf", "resolver", "start of service"):
        await shell.until_output(f"dig +short {HOST}", SITES["eu"])
        yield


async def run_drill(shell, text, flags=""):
    """Return the command's result, and its report if the drill began."""
    shell.write("ns1/drill.yaml", text)
    report = shell.path("ns1/report.json")
    report.unlink(missing_ok=True)
    ran = await shell.run(f"gtm drill run drill.yaml --reason test --yes --report report.json {flags}", "ns1")
    return ran, json.loads(report.read_text()) if report.exists() else None
