# SPDX-License-Identifier: Apache-2.0
"""Keeps the connection pool and the credentials of a Kubernetes client current.

A new CA or client certificate needs a new pool. Requests and watches on the old pool run to their end.
"""

import asyncio
import math
import ssl
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import structlog
lazy from kubernetes.aio.client import ApiClient, Configuration

from gtm.kubernetes.kubeconfig import (
    ClientConfig,
    Credential,
    CredentialsError,
    KubernetesApiServer,
    read_kubeconfig_or_in_cluster,
)
from gtm.kubernetes.plugins import CachedCredentialPlugin, open_plugin
from gtm.runtime.files.pem import load_key_pair

_log = structlog.get_logger()

RELOAD_S = 10.0
"""A request reads the kubeconfig and its files again if they were last read longer ago than this."""

KubernetesApiAccess = tuple[KubernetesApiServer, Credential]


class Connections:
    """Provides each request with credentials and with a pool that matches them."""

    def __init__(self, kubeconfig: Path | None, context_name: str | None) -> None:
        self._kubeconfig = kubeconfig
        self._context_name = context_name
        self._config: ClientConfig | None = None
        self._read_at = -math.inf
        self._plugin: CachedCredentialPlugin | None = None
        self._plugin_config: object = None
        self._pool: ApiClient | None = None
        self._pool_key: tuple[KubernetesApiServer, bytes] | None = None
        self._user_count_by_pool: Counter[ApiClient] = Counter()
        self._last_error = ""

    def reload(self) -> ClientConfig:
        """Read all files. A failed reload keeps the last good result; a failed first read raises."""
        self._read_at = asyncio.get_running_loop().time()
        try:
            config = read_kubeconfig_or_in_cluster(self._kubeconfig, self._context_name, self._config)
            if config != self._config:
                _check_tls(config)
        except CredentialsError as error:
            if self._config is None:
                raise
            if str(error) != self._last_error:
                _log.warning("kubernetes_credentials_not_reloaded", reason=str(error))
            self._last_error = str(error)
            return self._config
        if self._config not in (None, config):
            _log.info("kubernetes_credentials_reloaded", server=config.server.url)
        self._config = config
        self._last_error = ""
        return config

    async def access(self) -> KubernetesApiAccess:
        """Return the server and the credential for the next request. Raises CredentialsError."""
        config = self._config
        if config is None or asyncio.get_running_loop().time() - self._read_at > RELOAD_S:
            config = self.reload()
        previous_plugin = self._plugin
        static_credential = config.credential
        if config.auth_plugin != self._plugin_config:
            self._plugin = open_plugin(config.auth_plugin) if config.auth_plugin else None
            self._plugin_config = config.auth_plugin
            if previous_plugin:
                await previous_plugin.close()
        if self._plugin is None:
            return config.server, static_credential
        try:
            plugin_credential = await self._plugin.get()
        except CredentialsError:
            if static_credential == Credential():
                raise
            return config.server, static_credential
        certificate = plugin_credential.certificate_and_key or static_credential.certificate_and_key
        return config.server, Credential(plugin_credential.authorization_header, certificate)

    async def renew(self, failed_access: KubernetesApiAccess, *, was_unauthorized: bool) -> bool:
        """Reload after a 401 or a TLS error.

        Return whether another attempt would differ from `failed_access`.
        """
        self.reload()
        if was_unauthorized and await self.access() == failed_access and self._plugin:
            await self._plugin.renew()
        return await self.access() != failed_access

    def record_accepted(self) -> None:
        """Record that the API server accepted the credential."""
        if self._plugin:
            self._plugin.record_accepted()

    @asynccontextmanager
    async def pool(self, access: KubernetesApiAccess) -> AsyncIterator[ApiClient]:
        """Lend the pool for `access`. The last user of a replaced pool closes it."""
        server, credential = access
        key = (server, credential.certificate_and_key)
        replaced = None
        if self._pool is None or key != self._pool_key:
            replaced = self._pool
            self._pool = _open_pool(*key)
            self._pool_key = key
        pool = self._pool
        self._user_count_by_pool[pool] += 1
        try:
            await self._close_if_unused(replaced)
            yield pool
        finally:
            self._user_count_by_pool[pool] -= 1
            await self._close_if_unused(pool)

    async def close(self) -> None:
        """Close all connections and stop the plugin. The next request starts both again."""
        pools = list(self._user_count_by_pool)
        plugin = self._plugin
        self._pool = self._plugin = self._plugin_config = None
        if plugin:
            await plugin.close()
        for pool in pools:
            await pool.close()
            await self._close_if_unused(pool)

    async def _close_if_unused(self, pool: ApiClient | None) -> None:
        if pool is not None and pool is not self._pool and not self._user_count_by_pool[pool]:
            del self._user_count_by_pool[pool]
            await pool.close()


def _open_pool(server: KubernetesApiServer, certificate_and_key: bytes) -> ApiClient:
    configuration = Configuration(
        host=server.url, ca_cert_data=server.ca_pem.decode("ascii", "ignore") or None
    )
    configuration.verify_ssl = server.verify_tls
    configuration.tls_server_name = server.tls_server_name
    configuration.proxy = server.proxy_url
    pool = ApiClient(configuration)
    # Accept the CAs of older clusters, which lack the key identifiers that Python requires.
    pool.rest_client.ssl_context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    _load_certificate(pool.rest_client.ssl_context, certificate_and_key)
    return pool


def _check_tls(config: ClientConfig) -> None:
    """Reject files that are caught halfway through a rotation, such as a new certificate with the old key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if config.server.ca_pem:
        try:
            context.load_verify_locations(cadata=config.server.ca_pem.decode("ascii", "ignore"))
        except (ssl.SSLError, ValueError) as error:
            raise CredentialsError(f"the cluster CA is invalid: {error}") from error
    _load_certificate(context, config.credential.certificate_and_key)


def _load_certificate(context: ssl.SSLContext, certificate_and_key: bytes) -> None:
    if not certificate_and_key:
        return
    try:
        load_key_pair(context, certificate_and_key)
    except ssl.SSLError as error:
        raise CredentialsError(f"the client certificate or its key is invalid: {error}") from error
