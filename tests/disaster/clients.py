# SPDX-License-Identifier: Apache-2.0
"""Finds out where DNS clients, the published zone and callers are sent. No partition affects them."""

import asyncio

import aiohttp
import dns.asyncquery
import dns.edns
import dns.exception
import dns.message

from gtm.lab.topology import DNS_ORIGIN

SERVICES = ("web", "checkout")
FAILED = "no response"
_TIMEOUT_S = 3.0


async def resolve(node, name, client_address=None):
    """Return a DNS node's addresses for a name, or nothing if it does not respond."""
    host, port = node.dns_address.split(":")
    # A partition would drop a response to a site's own subnet, so the client is named in the query.
    options = [dns.edns.ECSOption(client_address, 24)] if client_address else []
    query = dns.message.make_query(name, "A", use_edns=0, options=options)
    try:
        response = await dns.asyncquery.udp(query, host, _TIMEOUT_S, int(port))
    except dns.exception.Timeout, OSError:
        return []
    return [record.to_text() for records in response.answer for record in records]


class Clients:
    def __init__(self, lab):
        self._lab = lab
        self._site_by_address = {
            gateway.address: cluster.name for cluster in lab.topology.clusters for gateway in cluster.gateways
        }

    async def destinations(self, sites, services=SERVICES, *, with_zone=True, with_callers=True):
        """Return the sites that each client gets from the DNS nodes and gateways at `sites`."""
        topology, lookups = self._lab.topology, {}
        for service in services:
            if with_zone:
                lookups[f"{service} in the published zone"] = self._published(service)
            for cluster in topology.clusters:
                if with_callers and cluster.name in sites:
                    lookups[f"{service} for callers in {cluster.name}"] = self._call(cluster, service)
                for node in (node for node in topology.dns_nodes if node.site in sites):
                    client = f"{service} at {node.name} for clients in {cluster.name}"
                    lookups[client] = self._answered(node, cluster, service)
        return dict(zip(lookups, await asyncio.gather(*lookups.values()), strict=True))

    def _sites_of(self, addresses):
        return {self._site_by_address.get(address, FAILED) for address in addresses} or {FAILED}

    async def _published(self, service):
        return self._sites_of(await self._lab.zone_server.texts(service))

    async def _answered(self, node, cluster, service):
        return self._sites_of(await resolve(node, f"{service}.{DNS_ORIGIN}", cluster.client_address))

    async def _call(self, cluster, service):
        gateway = cluster.gateways[0]
        try:
            async with aiohttp.request(
                "GET",
                f"http://{gateway.address}:{gateway.egress_port}/",
                headers={"Host": f"{service}.shop.global"},
                timeout=aiohttp.ClientTimeout(total=_TIMEOUT_S),
            ) as response:
                return {(await response.json())["cluster"] if response.ok else FAILED}
        except aiohttp.ClientError, TimeoutError:
            return {FAILED}
