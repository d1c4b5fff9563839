# SPDX-License-Identifier: Apache-2.0
"""Decides which servers an operator who is limited to namespaces may add. Pure.

Gateways connect to a server for any client of its service, so a registration publishes an address. Such an
operator may add only its own machine, or one that the namespace lists already. If the fleet or another
namespace shares that machine, their ports stay theirs.

Invariant: every address in a namespace was added by an unrestricted operator, or from that address.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from gtm.control.servers.edits import ServerRef
from gtm.model.document import Servers
from gtm.model.syntax.special_addresses import connected_address
from gtm.model.world import World


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestSource:
    """The other end of a request's connection."""

    address: str
    intermediary: str = ""
    """Set if the address may not be the caller's, such as "a proxy"."""


def why_foreign(world: World, ref: ServerRef, edited: Servers, source: RequestSource) -> str:
    """Return why a new server is not the namespace's to add, or "" if it is."""
    if not _is_listed_in_namespace(world, ref):
        if source.intermediary:
            return f"the request came through {source.intermediary}, which hides the caller's address"
        if (own := connected_address(source.address)) != connected_address(ref.address):
            return f"the request came from {own}, not from {ref.address}"
    return _why_shared(world, ref, edited)


def _is_listed_in_namespace(world: World, ref: ServerRef) -> bool:
    """In another cluster, the same private address can be another machine."""
    return any(
        (server.cluster, server.address) == (ref.cluster, ref.address)
        for key, servers in world.servers().items()
        if key.namespace == ref.service.namespace
        for server in servers.spec.endpoints
    )


def _why_shared(world: World, ref: ServerRef, edited: Servers) -> str:
    address = connected_address(ref.address)
    for machine in _fleet_hosts(world):
        with suppress(ValueError):
            if connected_address(machine) == address:
                return f"{ref.address} is one of the fleet's own machines"
    wanted = {
        port
        for server in edited.spec.endpoints
        if (server.cluster, server.socket) == (ref.cluster, ref.socket)
        for port in edited.spec.ports_of(server)
    }
    # Another cluster's server counts too, because the networks of two clusters may be connected.
    for key, other in world.servers().items():
        for server in other.spec.endpoints if key.namespace != ref.service.namespace else ():
            if server.address == ref.address and wanted.intersection(other.spec.ports_of(server)):
                return f"{ref.socket} is a server of {key}"
    return ""


def _fleet_hosts(world: World) -> Iterator[str]:
    for profile in world.profiles.values():
        for gateway in profile.gateways:
            yield from gateway.addresses
    for witness in world.witnesses().values():
        if witness.ready:
            yield witness.ready.rpartition(":")[0].strip("[]")
