# SPDX-License-Identifier: Apache-2.0
"""Checks that a new VM and the fleet can connect to each other, before the fleet is changed."""

import asyncio
import os
from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, closing
from ipaddress import ip_address

from gtm.renewal.signer.protocol import DEFAULT_PORT as SIGNER_PORT
from gtm.renewal.signer.roster import ETCD_CLIENT_PORT, ETCD_PEER_PORT, XDS_PORT, Member, Role, Roster
from gtm.settings.address import DialAddress
from gtm.site import SiteError
from gtm.site.layout import DNS_API_PORT, MANAGER_API_PORT, WITNESS_API_PORT

_TIMEOUT_S = 8.0
_INGRESS_PORT = 15443
_ETCD_PORTS = (ETCD_CLIENT_PORT, ETCD_PEER_PORT)
_CONTROL_PLANE_PORTS = {
    Role.CONTROL: (
        *_ETCD_PORTS,
        MANAGER_API_PORT,
        DNS_API_PORT,
        SIGNER_PORT,
        XDS_PORT,
    ),
    Role.GATEWAY: (),
    Role.TIE_BREAKER: (*_ETCD_PORTS, WITNESS_API_PORT),
}


def fleet_ports(role: Role) -> tuple[int, ...]:
    """Return the ports that the other VMs connect to."""
    return (*_CONTROL_PLANE_PORTS[role], *([_INGRESS_PORT] if role.has_cluster else []))


def needed_endpoints(joiner: Member, roster: Roster) -> dict[str, Member]:
    """Return the endpoints that the joiner must reach, with their VMs."""
    return {
        voter.endpoint(port): voter
        for voter in roster.active_voters
        if voter.name != joiner.name
        for port in _CONTROL_PLANE_PORTS[voter.role]
        if joiner.role.is_voter or port != ETCD_PEER_PORT
    }


def evaluate_outbound(
    joiner: Member,
    roster: Roster,
    dial_errors: Mapping[str, str],
    down: Collection[str],
    voting_urls: Collection[str],
) -> list[str]:
    """Return warnings, or raise SiteError. The inviter cannot reach the endpoints in `down` either.

    `voting_urls` has the peer URLs of etcd's voters. A takeover removes the lost VMs from etcd, but not from
    the roster.
    """
    errors, warnings = [], []
    for endpoint, voter in needed_endpoints(joiner, roster).items():
        if endpoint not in dial_errors:
            continue
        port = DialAddress(endpoint).port
        if endpoint not in down:
            errors.append(
                f"{joiner.name} cannot connect to port {port} of {voter.name} ({voter.address}): "
                f"{dial_errors[endpoint][:200]}. Open that port for {joiner.address}"
            )
        elif port == ETCD_PEER_PORT and voter.peer_url in voting_urls:
            errors.append(
                f"the voter {voter.name} does not respond on {endpoint}, and etcd adds no member meanwhile. "
                f"Start that VM, or run `gtm site remove {voter.name} --lost`"
            )
        else:
            warnings.append(f"{voter.name} seems to be down, so {joiner.name}'s access to it is untested")
    if errors:
        raise SiteError("\n".join(errors))
    return list(dict.fromkeys(warnings))


async def dial_all(endpoints: Iterable[str], greeting: bytes = b"") -> dict[str, str]:
    """Return the reason for each endpoint that accepts no connection, or does not send `greeting`."""
    listed = list(endpoints)
    reasons = await asyncio.gather(*(_dial(DialAddress(endpoint), greeting) for endpoint in listed))
    return {endpoint: reason for endpoint, reason in zip(listed, reasons, strict=True) if reason}


async def dial_back(joiner: Member, sealing_key: bytes) -> None:
    """Raise SiteError unless the machine at the invited address names this key on each of its ports."""
    reasons = await dial_all(map(joiner.endpoint, fleet_ports(joiner.role)), sealing_key)
    errors = [
        f"the inviter cannot reach {joiner.name} on port {DialAddress(endpoint).port} of {joiner.address}: "
        f"{reason}. Open that port for the fleet's VMs"
        for endpoint, reason in reasons.items()
    ]
    if errors:
        raise SiteError("\n".join(errors))


@asynccontextmanager
async def answering(joiner: Member, sealing_key: bytes) -> AsyncIterator[None]:
    """Answer `dial_back` on the ports that the joiner's processes will use. Raises SiteError."""

    def greet(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            writer.write(sealing_key)

    # Behind one-to-one NAT, no interface has the invited address.
    every_address = str(type(ip_address(joiner.address))(0))
    async with AsyncExitStack() as servers:
        for port in fleet_ports(joiner.role):
            try:
                await servers.enter_async_context(await asyncio.start_server(greet, every_address, port))
            except OSError as error:
                raise SiteError(
                    f"cannot listen on port {port}: {_describe(error)}; `ss -tlnp` shows who uses it"
                ) from error
        yield


async def _dial(endpoint: DialAddress, greeting: bytes) -> str:
    other = "another machine or program answers there"
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(*endpoint.pair)
            with closing(writer):
                return "" if await reader.readexactly(len(greeting)) == greeting else other
    except asyncio.IncompleteReadError:
        return other
    except OSError as error:
        return _describe(error)


def _describe(error: OSError) -> str:
    return os.strerror(error.errno).lower() if error.errno else "timed out"
