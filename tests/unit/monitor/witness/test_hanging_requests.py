# SPDX-License-Identifier: Apache-2.0
"""A witness tells an ingress that hangs from one that drops its connections."""

import socket
from contextlib import closing

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.checker import HttpRequester, SharedCheckResources
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget
from gtm.monitor.witness.ingress_requests import outcome_of

HERE = "127.0.0.1"


async def test_a_request_hangs_only_if_it_got_a_connection():
    """The first connection fills the backlog, so the kernel drops the second."""
    with socket.create_server((HERE, 0), backlog=0) as server:
        target = CheckTarget(HealthCheck(protocol="HTTP", timeout="500ms"), HERE, server.getsockname()[1])
        with closing(HttpRequester(SharedCheckResources(CheckSettings(), "test"), target, HERE)) as requester:
            results = [await requester.request() for _ in range(2)]
    assert [(each.is_timeout, outcome_of(each).hangs) for each in results] == [(True, True), (True, False)]
