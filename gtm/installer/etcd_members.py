# SPDX-License-Identifier: Apache-2.0
"""The addresses of the etcd members that the chart runs, and connections to their membership API."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import grpc.aio

from gtm.installer.addresses import host_port
from gtm.recovery.membership import EtcdMembershipClient

__all__ = ["EtcdMembershipClient", "connect_to_member", "peer_url"]

_PEER_PORT = 2380


def peer_url(host: str) -> str:
    return f"https://{host_port(host, _PEER_PORT)}"


@asynccontextmanager
async def connect_to_member(
    address: str, credentials: grpc.ChannelCredentials
) -> AsyncIterator[EtcdMembershipClient]:
    """Connect to a member at a local address. Every member's certificate has the name `localhost`."""
    options = (("grpc.ssl_target_name_override", "localhost"), ("grpc.enable_http_proxy", 0))
    async with grpc.aio.secure_channel(address, credentials, options) as channel:
        yield EtcdMembershipClient(channel)
