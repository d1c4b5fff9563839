# SPDX-License-Identifier: Apache-2.0
"""Partitions the lab's sites by dropping packets in both directions with nftables.

On loopback an address does not identify the sender, so each site's processes run with their own group ID.
Packets in flight may still arrive. The rules belong to the `nft` process, so the partition ends when it or
the lab exits. Other traffic is unaffected.
"""

import shutil
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from pathlib import Path

from gtm.lab._nftables import FLOW, FLOW_TYPE, REVERSE_FLOW, kill, load_owned_tables
from gtm.lab.topology import Topology

_NET_ADMIN, _SETGID = 12, 6
"""Numbers of capabilities, from capabilities(7)."""
_FIRST_GROUP_ID = 1 << 24
"""Far above the group IDs in ordinary use."""


def partition_unsupported_reason() -> str:
    """Return the reason why this machine cannot cut links, or an empty string."""
    if shutil.which("nft") is None:
        return "nftables isn't installed (Debian: apt-get install nftables)"
    if shutil.which("setpriv") is None:
        return "setpriv isn't installed (Debian: apt-get install util-linux)"
    capabilities = next(
        int(line.split()[1], 16)
        for line in Path("/proc/self/status").read_text().splitlines()
        if line.startswith("CapEff:")
    )
    has_capabilities = all(capabilities >> number & 1 for number in (_NET_ADMIN, _SETGID))
    # A user namespace may know only a few groups.
    first, _, length = (int(word) for word in Path("/proc/self/gid_map").read_text().split()[:3])
    if has_capabilities and first == 0 and length > 1 << 31:
        return ""
    return "the lab may not change packet filters: start it as root"


class NetworkPartitioner:
    """Cuts the links of one lab. `lab_id` is the lab's hexadecimal ID."""

    def __init__(self, topology: Topology, lab_id: str) -> None:
        self._subnets = topology.subnet_by_site
        self._client_addresses = ", ".join(cluster.client_address for cluster in topology.clusters)
        self._lab_id = lab_id
        self._cut_count = 0
        first_group_id = _FIRST_GROUP_ID + (int(lab_id[:6], 16) << 4)
        self._group_id_by_site = {name: first_group_id + number for number, name in enumerate(self._subnets)}
        self.unsupported_reason = partition_unsupported_reason()

    def unix_group_id(self, site: str) -> int | None:
        """Return the group ID for a site's processes, or None if they keep the lab's group."""
        return None if self.unsupported_reason else self._group_id_by_site.get(site)

    async def cut(self, cluster: str, peer_clusters: Collection[str]) -> Callable[[], Awaitable[None]]:
        """Cut a cluster's links to `peer_clusters` and return a function that restores them.

        Raise LabError.
        """
        self._cut_count += 1
        table = f"gtm_lab_{self._lab_id}_{self._cut_count}"
        return partial(kill, await load_owned_tables(self._rules(table, cluster, peer_clusters), table))

    def crossing_matches(self) -> list[str]:
        """Return nftables expressions for the packets that a site's processes address to another site.

        External clients have addresses in the sites' subnets, but belong to no site.
        """
        return [
            f"meta skgid {group} ip daddr {subnet} ip daddr != {{ {self._client_addresses} }}"
            for site, group in self._group_id_by_site.items()
            for other_site, subnet in self._subnets.items()
            if other_site != site
        ]

    def _rules(self, nft_table: str, site: str, peer_clusters: Collection[str]) -> str:
        """Return the rules on one line. A set tracks flows, as a reply's address names no site."""
        nets = ", ".join(self._subnets[peer] for peer in peer_clusters)
        groups = ", ".join(str(self._group_id_by_site[peer]) for peer in peer_clusters)
        site_group = self._group_id_by_site[site]
        drop_flow = f"update @asked {{ {FLOW} }} drop"
        return (
            f"table inet {nft_table} {{ flags owner; "
            f"set asked {{ {FLOW_TYPE}; size 65535; flags dynamic,timeout; timeout 1m; }}; "
            "chain sent { type filter hook output priority 0; "
            f"meta l4proto != {{ tcp, udp }} accept; "
            f"meta skgid {site_group} ip daddr {{ {nets} }} {drop_flow}; "
            f"meta skgid {{ {groups} }} ip daddr {self._subnets[site]} {drop_flow}; "
            f"meta skgid {{ {site_group}, {groups} }} "
            f"{REVERSE_FLOW} @asked drop; }}; }}"
        )
