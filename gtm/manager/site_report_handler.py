# SPDX-License-Identifier: Apache-2.0
"""Receives the reports that agents send directly while they cannot write to etcd."""

from collections.abc import Callable

import msgspec
from aiohttp import web

from gtm.api.http.responses import Forbidden, peer_of
from gtm.identity.spiffe_id import AGENT
from gtm.model.errors import ConfigError, RecordError
from gtm.model.ids import ClusterName
from gtm.monitor.witness.site_reports import MAX_REPORT_BYTES, SentReport


async def handle_site_report(
    trust_domain: str, receive: Callable[[ClusterName, SentReport], None], request: web.Request
) -> web.Response:
    """Pass a report to `receive`. Only the client certificate says which cluster it is from."""
    peer = peer_of(request)
    kind, cluster = peer.role() or ("", "")
    if peer.trust_domain != trust_domain or kind != AGENT:
        raise Forbidden(f"{peer} is not an agent of {trust_domain}")
    body = await request.clone(client_max_size=MAX_REPORT_BYTES).read()
    try:
        receive(cluster, msgspec.json.decode(body, type=SentReport))
    except PermissionError as error:
        raise Forbidden(str(error)) from error
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, RecordError) as error:
        raise ConfigError([f"invalid report: {error}"]) from error
    return web.Response(status=204)
