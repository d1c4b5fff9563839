# SPDX-License-Identifier: Apache-2.0
"""`gtm up` with a site in each of three cloud regions, and clients located by a small GeoIP file."""

from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

from tests.support.browser import Browser
from tests.support.checked_servers import Site
from tests.support.mmdb import write_mmdb
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone

HOST = "www.example.test"
ADDRESSES = {"eu-central-1": "127.0.24.1", "us-east-1": "127.0.24.2", "ap-southeast-1": "127.0.24.3"}
COUNTRIES = {"192.0.2.0/24": "DE", "198.51.100.0/24": "US", "203.0.113.0/24": "JP", "2001:db8:1::/48": "BR"}
SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: demo, name: www}
spec:
  hosts: [www.example.test]
  routing: %s
  targets: [%s]
  healthCheck: {protocol: HTTP, port: %d, path: /healthz, interval: 1s, timeout: 1s, fall: 2, rise: 2}
---
apiVersion: gtm.internal/v1alpha1
kind: ClientMap
metadata: {name: default}
spec: {maxmind: %s}
"""


@dataclass
class Regions:
    up: Standalone
    sites: dict[str, Site]

    @property
    def geoip_file(self):
        return self.up.directory / "country.mmdb"

    def fail(self, cluster):
        self.sites[cluster].response = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"

    def write_geoip_file(self, countries=COUNTRIES):
        draft = self.geoip_file.with_suffix(".new")
        write_mmdb(draft, {network: {"country": {"iso_code": code}} for network, code in countries.items()})
        draft.replace(self.geoip_file)

    async def show(self, browser: Browser, view):
        await browser.open("about:blank")
        await browser.until("location.href === 'about:blank'")
        await browser.open(f"http://{self.up.api}/#token={(self.up.state / 'token').read_text().strip()}")
        await browser.until("document.querySelector('nav') && !location.hash")
        await browser.run(f"location.hash = '#/{view}'")


@asynccontextmanager
async def running_regions(root, addresses=ADDRESSES, routing="{}"):
    port = free_port()
    regions = Regions(Standalone(root), {cluster: Site() for cluster in addresses})
    regions.write_geoip_file()
    targets = ", ".join(
        f"{{cluster: {cluster}, address: {address}}}" for cluster, address in addresses.items()
    )
    resources = zone("example").replace("shop.test", "example.test")
    regions.up.file.write_text(resources + SERVICE % (routing, targets, port, regions.geoip_file))
    async with AsyncExitStack() as stack:
        for cluster, site in regions.sites.items():
            await stack.enter_async_context(site.running(addresses[cluster], port))
        await stack.enter_async_context(regions.up.running("--allow-network", "127.0.0.0/8"))
        yield regions
