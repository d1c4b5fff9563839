# SPDX-License-Identifier: Apache-2.0
"""Builds the TLS context with which a leader check passes a server's sidecar (ADR 0037)."""

import ssl

from gtm.identity.sources.svid_files import Identity, IdentityFiles
from gtm.model.errors import ConfigError
from gtm.monitor.checks.target import LocalCheckError
from gtm.xds.resources.names import AUTHORIZED_ALPN


class SidecarTlsContexts:
    """The context presents the agent's certificate.

    Like the plaintext check that it replaces, it does not verify the server. A new agent must get its results
    before its first assignment, which has the workloads' trust bundles.
    """

    def __init__(self, files: IdentityFiles) -> None:
        self._files = files
        self._cached: tuple[Identity, ssl.SSLContext] | None = None

    def current(self) -> ssl.SSLContext:
        """Raises LocalCheckError if the agent's certificate is unusable."""
        try:
            identity = self._files.current()
            if self._cached is None or self._cached[0] is not identity:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
                context.set_alpn_protocols([AUTHORIZED_ALPN, "istio"])
                context.load_cert_chain(identity.svid_path, identity.key_path)
                self._cached = identity, context
        except (ConfigError, OSError) as error:
            raise LocalCheckError(f"the agent's certificate is unusable: {error}") from error
        return self._cached[1]
