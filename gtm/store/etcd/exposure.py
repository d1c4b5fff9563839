# SPDX-License-Identifier: Apache-2.0
"""Finds out whether etcd gives its clients more access than their roles allow. It changes nothing.

An etcd whose clients have no credentials is open by design, so neither check reports it.
"""

import asyncio
import ssl

import aiohttp
from etcd3 import etcdrpc

from gtm.model.errors import StoreUnavailable
from gtm.runtime.files.pem import load_key_files
from gtm.store.etcd.channel import EtcdChannelPool, EtcdClientConfig


async def is_auth_disabled(pool: EtcdChannelPool) -> bool | None:
    """Return whether etcd ignores its clients' user names, or None if it does not respond."""
    if not _has_credentials(pool.options):
        return False
    try:
        # etcd 3.4 has no AuthStatus call. A login without a name always fails, and the error says why.
        await pool.request_from_member(
            pool.preferred_index("requests"), "Authenticate", etcdrpc.AuthenticateRequest()
        )
    except StoreUnavailable as error:
        if "authentication is not enabled" in str(error):
            return True
        if "authentication failed" not in str(error):
            return None
    return False


async def members_with_open_peer_port(pool: EtcdChannelPool) -> list[str]:
    """Return the names of the members whose peer port serves this client, which is not a member."""
    if not _has_credentials(pool.options):
        return []
    try:
        response = await pool.request("MemberList", etcdrpc.MemberListRequest(), is_idempotent=True)
    except StoreUnavailable:
        return []
    name_by_url = {url: member.name or url for member in response.members for url in member.peerURLs}
    served = await asyncio.gather(*(_is_served(url, pool.options) for url in name_by_url))
    return sorted({name for name, is_served in zip(name_by_url.values(), served, strict=True) if is_served})


def _has_credentials(options: EtcdClientConfig) -> bool:
    return bool(options.username or (options.tls and options.tls.certificate))


async def _is_served(peer_url: str, options: EtcdClientConfig) -> bool:
    # Peers may have a CA of their own. The request has no secret, so the server need not be verified.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    try:
        if options.tls and options.tls.certificate:
            load_key_files(context, options.tls.certificate, options.tls.key)
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(options.request_timeout_s)) as session,
            session.get(f"{peer_url}/version", ssl=context, allow_redirects=False) as response,
        ):
            return response.status == 200
    except aiohttp.ClientError, OSError:
        return False
