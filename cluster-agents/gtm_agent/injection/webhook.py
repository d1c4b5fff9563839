# SPDX-License-Identifier: Apache-2.0
"""Serves the admission webhook, and keeps its certificate and its registration current.

The sidecars' CA signs the certificate, so all agent replicas publish the same CA bundle. A workload cannot
pose as the webhook, because its certificate has no DNS name. Responses contain no secret.
"""

import asyncio
import ssl
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path

import msgspec
import structlog
from aiohttp import web

from gtm.identity.sources.svid_files import Identity
from gtm.kubernetes.client import UNREACHABLE, KubernetesApi, KubernetesApiError
from gtm.model.errors import ConfigError
from gtm.runtime.files.pem import load_key_pair
from gtm.xds.injection.config import TEMPLATE_ANNOTATION, ClusterSidecarSettings, SidecarAgentConnection
from gtm.xds.injection.resources import cpu_limit_for_quota
from gtm_agent.injection.admission import review_pod
from gtm_agent.injection.cpu_quota import requires_cpu_limit
from gtm_agent.sidecar_settings import InjectionSettings
from gtm_agent.sidecars.tokens import WorkloadServiceAccount
from gtm_agent.sidecars.workload_ca import issue_workload_svid

_log = structlog.get_logger()

_CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
_REFRESH_S = 15.0
_CERTIFICATE_TTL_S = 86400.0
_MAX_REQUEST_BYTES = 4 << 20


class InjectionWebhook:
    """The HTTPS server that the Kubernetes API server calls for each selected pod."""

    def __init__(
        self,
        settings: InjectionSettings,
        cluster: str,
        sidecar_ca_directory: Path,
        get_xds_server_identity: Callable[[], Identity],
        kubernetes: KubernetesApi,
    ) -> None:
        self._settings = settings
        self._cluster = cluster
        self._ca_directory = sidecar_ca_directory
        self._cluster_identity = get_xds_server_identity
        self._kubernetes = kubernetes
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    async def run(self) -> None:
        """Serve until cancelled. Raises OSError if the address is in use."""
        application = web.Application(client_max_size=_MAX_REQUEST_BYTES)
        application.router.add_post("/inject", self._inject)
        runner = web.AppRunner(application, access_log=None, shutdown_timeout=1)
        await runner.setup()
        try:
            listen = self._settings.listen
            await web.TCPSite(runner, listen.interface, listen.port, ssl_context=self._tls).start()
            while True:
                try:
                    await self._register(await self._renew_certificate())
                except (ConfigError, KubernetesApiError, *UNREACHABLE) as error:
                    _log.warning("injection_webhook_refresh_failed", reason=str(error))
                await asyncio.sleep(_REFRESH_S)
        finally:
            await runner.cleanup()

    async def _inject(self, request: web.Request) -> web.Response:
        try:
            admission = (await request.json())["request"]
            may_limit_cpu = False
            if cpu_limit_for_quota(admission["object"]):
                may_limit_cpu = await requires_cpu_limit(self._kubernetes, admission["namespace"])
            return web.json_response(review_pod(admission, self._template(), may_limit_cpu=may_limit_cpu))
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise web.HTTPBadRequest(text=f"not an AdmissionReview of a valid pod: {error!r}") from error

    def _template(self) -> ClusterSidecarSettings:
        settings, identity = self._settings, self._cluster_identity()
        return ClusterSidecarSettings(
            agent=SidecarAgentConnection(
                address=settings.agent_address,
                cluster=self._cluster,
                trust_domain=identity.spiffe_id.trust_domain,
                bundle_pem=identity.bundle_pem.decode(),
            ),
            gtm_namespace=settings.namespace,
            init_image=settings.init_image,
            envoy_image=settings.envoy_image,
            resources=settings.resources,
            service_networks=settings.service_networks,
        )

    async def _renew_certificate(self) -> bytes:
        """Use a new certificate for later connections, and return its CA bundle."""
        issued = await asyncio.to_thread(
            issue_workload_svid,
            self._ca_directory,
            WorkloadServiceAccount(self._settings.namespace, "gtm-injector"),
            _CERTIFICATE_TTL_S,
            [self._cluster_identity()],
            dns_names=[self._settings.agent_address.rpartition(":")[0]],
        )
        load_key_pair(self._tls, issued.chain_pem, issued.key_pem)
        return issued.bundle_pem

    async def _register(self, bundle_pem: bytes) -> None:
        """Publish the CA bundle for the API server, and the template for `gtm inject`."""
        path = f"{_CONFIGURATIONS}/{self._settings.webhook_configuration}"
        configuration = await self._kubernetes.get(path, dict)
        before = msgspec.json.encode(configuration)
        annotations = configuration["metadata"].setdefault("annotations", {})
        annotations[TEMPLATE_ANNOTATION] = msgspec.json.encode(self._template()).decode()
        for webhook in configuration.get("webhooks", ()):
            webhook["clientConfig"]["caBundle"] = b64encode(bundle_pem).decode()
        if msgspec.json.encode(configuration) != before:
            await self._kubernetes.update(path, dict, configuration)
