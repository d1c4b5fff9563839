# SPDX-License-Identifier: Apache-2.0
"""Publishes the control plane's own trust bundle, so that gateways accept probes from its witnesses.

Writes only `trust/<own trust domain>`, and never publishes an empty bundle.
"""

import asyncio

import structlog

from gtm.federation.bundle import parse_bundle
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.errors import RecordError, StaleWrite, StoreUnavailable, WireError
from gtm.runtime.waiting import until_tick_s
from gtm.store import keys
from gtm.store.follower import Follower
from gtm.store.protocol import Compare, Put, Store

_log = structlog.get_logger()


async def publish_own_bundle(
    identity: IdentityFiles, store: Store, follower: Follower, *, check_interval_s: float = 1.0
) -> None:
    """Keep the stored bundle synced with the one in the identity directory, until cancelled."""
    last_published: str | None = None
    bundle: Bundle | None = None
    text = ""
    while True:
        if follower.connected:
            previous, bundle = bundle, identity.current().bundle
            if bundle is not previous:
                text = render_bundle(bundle)
            stored = follower.world.trust.get(bundle.trust_domain)
            if stored != text and must_publish(bundle, stored, last_published) and not bundle.trusts_nobody:
                if await _put(store, follower, bundle.trust_domain, text):
                    last_published = text
            else:
                last_published = text
        await asyncio.sleep(until_tick_s(check_interval_s))


def must_publish(control_plane_bundle: Bundle, stored_text: str | None, last_synced_text: str | None) -> bool:
    """Return whether to replace `stored_text` with `control_plane_bundle`.

    `last_synced_text` is this process's last published or seen copy.

    During a CA rotation, managers briefly have different files. Each publishes a change to its own file once,
    and at start publishes only if the stored bundle lacks one of its CAs. So managers never keep overwriting
    each other.
    """
    if stored_text is None:
        return True
    try:
        stored_bundle = parse_bundle(stored_text, control_plane_bundle.trust_domain)
    except WireError:
        return True
    if last_synced_text is not None:
        return last_synced_text != render_bundle(control_plane_bundle)
    return not set(control_plane_bundle.x509_authorities) <= set(stored_bundle.x509_authorities)


async def _put(store: Store, follower: Follower, trust_domain: str, bundle_text: str) -> bool:
    key = keys.trust(trust_domain)
    try:
        await store.commit(
            [Compare(key, follower.world.revisions.get(key, 0))], [Put(key, bundle_text.encode())]
        )
    except StaleWrite, StoreUnavailable:
        return False  # another manager won, or etcd is down; the next check finds out
    except RecordError as error:
        _log.error("own_bundle_refused", trust_domain=trust_domain, reason=str(error))
        return False
    _log.info("own_bundle_published", trust_domain=trust_domain)
    return True
