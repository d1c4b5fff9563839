# SPDX-License-Identifier: Apache-2.0
"""The SPIFFE bundle endpoint, which serves local trust bundles over HTTPS (SPIFFE Federation section 5).

Clients are not authenticated. This module also loads the server certificate for the https_web profile.
"""

import ssl
from collections.abc import Callable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Self

import structlog
from aiohttp import web

from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.errors import ConfigError
from gtm.runtime.files.changes import WatchedFiles
from gtm.runtime.files.pem import load_key_files

_log = structlog.get_logger()
_MAX_AGE_DIVISOR = 10
"""HTTP caches may keep a response for the refresh interval divided by this number."""


def bundle_application(current_bundles: Callable[[], Mapping[str, Bundle]]) -> web.Application:
    """Build the app for `GET /<trust domain>`, with HEAD and ETag support. Unknown domains get 404."""

    async def serve_bundle(request: web.Request) -> web.Response:
        bundle = current_bundles().get(request.match_info["trust_domain"])
        if bundle is None:
            raise web.HTTPNotFound(text="no bundle is published here for this trust domain\n")
        etag = f'"{bundle.sequence}"'
        headers = {"ETag": etag, "Cache-Control": f"max-age={bundle.refresh_s // _MAX_AGE_DIVISOR}"}
        if any(f'"{cached.value}"' == etag for cached in request.if_none_match or ()):
            return web.Response(status=304, headers=headers)
        return web.Response(
            text=_render(bundle), content_type="application/json", charset="utf-8", headers=headers
        )

    application = web.Application()
    application.router.add_get("/{trust_domain}", serve_bundle)
    return application


_render = lru_cache(maxsize=1 << 10)(render_bundle)


class ReloadingWebContext(ssl.SSLContext):
    """A TLS server context for https_web that reloads its certificate when the files change."""

    _files: tuple[Path, Path]
    _watched: WatchedFiles
    _latest: ssl.SSLContext

    def __new__(cls, certificate_path: Path, key_path: Path) -> Self:
        """Load the certificate and key. Raises ConfigError if they are unusable."""
        self = super().__new__(cls, ssl.PROTOCOL_TLS_SERVER)
        self._files = (certificate_path, key_path)
        self._watched = WatchedFiles(certificate_path, key_path)
        self._watched.needs_reload()
        try:
            self._latest = self._load()
        except OSError as error:
            raise ConfigError([f"{certificate_path}: can't be used with {key_path}: {error}"]) from error
        return self

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        """Wrap a connection with the current certificate, or with the last known good one."""
        if self._watched.needs_reload():
            try:
                self._latest = self._load()
            except OSError as error:
                _log.warning("web_certificate_kept", file=str(self._files[0]), reason=str(error))
        return self._latest.wrap_bio(incoming, outgoing, server_side, server_hostname, session)

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        load_key_files(context, *self._files)
        return context
