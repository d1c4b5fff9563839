# SPDX-License-Identifier: Apache-2.0
"""Service account tokens and the sidecar's pod template, against a real API server."""

import pytest

from gtm.kubernetes.client import KubernetesApi
from gtm_agent.sidecars.tokens import AUDIENCE, TokenVerifier, WorkloadServiceAccount
from tests.integration.kubernetes.world import AGENT, NEEDS_PLANE, ROOT

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.kubernetes,
    NEEDS_PLANE,
]


async def test_only_a_token_for_the_sidecar_audience_names_a_workload(cluster):
    kubectl = cluster.plane.kubectl
    await kubectl("apply", "--dry-run=server", "-f", str(ROOT / "deploy" / "examples" / "sidecar-pod.yaml"))
    await kubectl("-n", "shop", "create", "serviceaccount", "orders")

    async def token(*options):
        return (await kubectl("-n", "shop", "create", "token", "orders", *options)).strip()

    async with KubernetesApi(cluster.plane.kubeconfig(AGENT)) as api:
        verifier, valid = TokenVerifier((), api), await token("--audience", AUDIENCE)
        assert await verifier.verify(valid) == WorkloadServiceAccount("shop", "orders")
        for invalid in (await token(), await token("--audience", "vault"), valid[:-8] + "A" * 8):
            with pytest.raises(PermissionError, match="not a valid service account token"):
                await verifier.verify(invalid)
