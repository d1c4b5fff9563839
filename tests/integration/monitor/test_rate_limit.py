# SPDX-License-Identifier: Apache-2.0
"""Checks stay below the rate limit of a real nginx."""

import pytest

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.target import AddressHealth, CheckTarget
from tests.benchmarks.failover_servers import running
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.unit.monitor.checks.test_scheduler import HERE, Recorder

pytestmark = pytest.mark.integration

# `return` runs before the rate limit, so the page is an image.
_NGINX = """\
daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  limit_req_zone $binary_remote_addr zone=clients:1m rate=10r/s;
  server { listen 127.0.0.1:%d; location / { limit_req zone=clients; empty_gif; } }
}
"""


@pytest.fixture
async def port(tmp_path):
    number = free_port()
    (tmp_path / "nginx.conf").write_text(_NGINX % number)
    with running(["nginx", "-e", "stderr", "-p", tmp_path, "-c", "nginx.conf"], tmp_path):
        await until((tmp_path / "nginx.pid").exists)
        yield number


async def test_no_name_leaves_a_site_that_allows_ten_requests_a_second_without_a_burst(port):
    seen = Recorder(failure_group_of=lambda name: name)
    checks = {n: HealthCheck(host=f"app{n}.test", interval="2s", timeout="1m") for n in range(10)}
    async with seen.scheduler as scheduler:
        scheduler.update(
            {name: CheckTarget(check, HERE, port) for name, check in checks.items()},
            {name: {HERE: AddressHealth(True)} for name in checks},
        )
        await until(lambda: len(seen.outcomes) >= 50)
    assert not seen.changes
