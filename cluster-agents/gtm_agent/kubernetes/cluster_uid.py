# SPDX-License-Identifier: Apache-2.0
"""Reads the UID of the namespace kube-system, which changes only when a Kubernetes cluster is rebuilt."""

from http import HTTPStatus

import structlog

from gtm.kubernetes.client import UNREACHABLE, KubernetesApi, KubernetesApiError
from gtm.kubernetes.objects import KubernetesObject
from gtm.runtime.retry import Backoff

_log = structlog.get_logger()

_NAMESPACE = "kube-system"


async def read_cluster_uid(api: KubernetesApi) -> str:
    """Wait for the API server. Return '' if the agent may not list namespaces.

    Call this once the agent has listed its services, because a starting API server forbids every request.
    """

    async def read() -> str:
        try:
            namespaces, _ = await api.list(
                "/api/v1/namespaces",
                KubernetesObject,
                label_selector=f"kubernetes.io/metadata.name={_NAMESPACE}",
            )
        except KubernetesApiError as error:
            if error.code not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
                raise
            _log.warning("cluster_uid_unreadable", reason=str(error))
            return ""
        return next((each.metadata.uid for each in namespaces if each.metadata.name == _NAMESPACE), "")

    return await Backoff(0.2, 5.0).call(read, retry_on=(KubernetesApiError, *UNREACHABLE))
