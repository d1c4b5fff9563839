# SPDX-License-Identifier: Apache-2.0
"""Finds the workload that a sidecar's token belongs to. Tokens are never logged or stored."""

import asyncio
import hashlib
import re
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from gtm.kubernetes.client import UNREACHABLE, KubernetesApi, KubernetesApiError
from gtm_agent.sidecar_settings import WorkloadTokenSettings

AUDIENCE = "gtm-sidecar"
"""Tokens for other audiences are rejected, so a service that receives a pod's token cannot replay it here."""
_REVIEWS_PATH = "/apis/authentication.k8s.io/v1/tokenreviews"
_CONCURRENT_REVIEWS = 4
"""Anyone who reaches the port can cause a review, so this limits the load on the API server."""
_JWT = re.compile(r"[\w-]+\.[\w-]+\.[\w-]+", re.ASCII)
_SERVICE_ACCOUNT = re.compile(r"system:serviceaccount:([a-z0-9-]+):([a-z0-9][a-z0-9.-]*)")


class WorkloadServiceAccount(NamedTuple):
    namespace: str
    service_account: str


class _TokenReviewUser(msgspec.Struct):
    username: str = ""


class _ReviewStatus(msgspec.Struct):
    authenticated: bool = False
    audiences: tuple[str, ...] = ()
    user: _TokenReviewUser = msgspec.field(default_factory=_TokenReviewUser)


class _TokenReview(msgspec.Struct):
    status: _ReviewStatus


class TokenVerifier:
    """Verifies static tokens by their hashes, and service account tokens with a Kubernetes TokenReview."""

    def __init__(
        self, static_token_hashes: Iterable[WorkloadTokenSettings], kubernetes: KubernetesApi | None
    ) -> None:
        self._static = {
            entry.token_sha256: WorkloadServiceAccount(entry.namespace, entry.service_account)
            for entry in static_token_hashes
        }
        self._kubernetes = kubernetes
        self._reviews = asyncio.Semaphore(_CONCURRENT_REVIEWS)

    async def verify(self, sidecar_token: str) -> WorkloadServiceAccount:
        """Return the token's workload.

        Raises PermissionError for an invalid token, and ConnectionAbortedError if the review fails.
        """
        if not sidecar_token:
            raise PermissionError("the sidecar sent no token; check its token file")
        if workload := self._static.get(hashlib.sha256(sidecar_token.encode()).hexdigest()):
            return workload
        if self._kubernetes is None or not _JWT.fullmatch(sidecar_token):
            raise PermissionError("unknown token; add its hash to sidecars.workloads in agent.yaml")
        status = await self._review(self._kubernetes, sidecar_token)
        account = _SERVICE_ACCOUNT.fullmatch(status.user.username)
        if not (status.authenticated and AUDIENCE in status.audiences and account):
            raise PermissionError(f"not a valid service account token for the audience {AUDIENCE}")
        return WorkloadServiceAccount(*account.groups())

    async def _review(self, kubernetes: KubernetesApi, token: str) -> _ReviewStatus:
        request = {
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": {"token": token, "audiences": [AUDIENCE]},
        }
        try:
            async with self._reviews:
                return (await kubernetes.create(_REVIEWS_PATH, _TokenReview, request)).status
        except (KubernetesApiError, *UNREACHABLE) as error:
            raise ConnectionAbortedError(f"the agent's TokenReview failed: {error}") from error
