# SPDX-License-Identifier: Apache-2.0
"""A leader check finds out whether its server's sidecar needs mutual TLS, without failing."""

import asyncio
from contextlib import closing, suppress

import pytest

from gtm.identity.mtls.ssl_context import server_ssl_context
from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.checker import AddressChecker, SharedCheckResources
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget
from gtm_agent.probes._sidecar_tls import SidecarTlsContexts
from tests.support.pki import make_pki
from tests.support.ports import free_port


@pytest.mark.parametrize(
    ("role", "reason"), [(b"master", None), (b"replica", "response lacks the expected data")]
)
async def test_the_result_survives_each_change_of_the_transport(tmp_path, role, reason):
    pki, port, requests = make_pki(tmp_path, ["eu"]), free_port(), []

    async def serve(reader, writer):
        with suppress(OSError), closing(writer):
            requests.append(await reader.read(4096))
            writer.write(role)

    check = HealthCheck.model_validate(
        {
            "protocol": "TCP",
            "send": "ROLE\r\n",
            "expect": {"body": "master"},
            "interval": "60s",
            "timeout": "60s",
        }
    )
    target = CheckTarget(
        check, "127.0.0.1", port, sidecar_tls=SidecarTlsContexts(pki.cluster_agent("eu")).current
    )
    with closing(
        AddressChecker(SharedCheckResources(CheckSettings(), "test"), target, "127.0.0.1")
    ) as checker:
        for tls in (None, server_ssl_context(pki.gateway("eu")), None):
            async with await asyncio.start_server(serve, "127.0.0.1", port, ssl=tls):
                assert await checker.run() == reason
                requests.clear()
                assert await checker.run() == reason
                assert requests == [b"ROLE\r\n"]
