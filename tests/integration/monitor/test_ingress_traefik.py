# SPDX-License-Identifier: Apache-2.0
"""A witness checks a real Traefik that restarts without its API server. `.ci/setup traefik` installs it."""

import os
import socket
import subprocess
from pathlib import Path

import pytest
import yaml

from gtm.health.ingress_rule import Grade
from tests.integration.monitor.test_ingress_haproxy import LoadBalancer, checked_sites
from tests.support.checked_ingress import HERE, HOST
from tests.support.ports import free_port
from tests.support.waiting import until_answered

TRAEFIK = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "gtm/kind/traefik/bin/traefik"

pytestmark = [pytest.mark.integration, pytest.mark.skipif(not TRAEFIK.exists(), reason="needs Traefik")]


class Traefik:
    """Routes the host to its own ping page, unless it must get its routes from an API server that is down."""

    def __init__(self, directory):
        self.address, self.port, self._process = HERE, free_port(), None
        self._routes = directory / "routes.yaml"
        router = {"rule": f"Host(`{HOST}`)", "service": "ping@internal", "tls": {}}
        self._routes.write_text(yaml.safe_dump({"http": {"routers": {"web": router}}}))

    def configure(self, *, has_routes=True):
        self.stop()
        provider = (
            f"--providers.file.filename={self._routes}"
            if has_routes
            else f"--providers.kubernetesingress.endpoint=http://{HERE}:{free_port()}"
        )
        listener = f"--entrypoints.websecure.address={self.address}:{self.port}"
        command = [TRAEFIK, "--global.checknewversion=false", "--ping.manualrouting", listener, provider]
        self._process = subprocess.Popen(command, cwd=self._routes.parent, env={})

    def stop(self):
        if self._process:
            self._process.kill()
            self._process.wait()


async def test_a_traefik_that_gives_404_for_every_host_fails_until_it_has_its_routes_again(tmp_path):
    with socket.create_server(("127.0.0.2", 0)) as listener:
        async with checked_sites(us=Traefik(tmp_path), ap=LoadBalancer(tmp_path, listener)) as sites:
            sites.us.configure(has_routes=False)

            async def fails_with_404():
                """The port is closed during the restart, which may fail the host first."""
                return (await sites.until_grade(sites.us, Grade.NOT_FOUND)).reason == f"{HOST}: HTTP 404"

            await until_answered(fails_with_404)
            assert (await sites.until_grade(sites.ap, Grade.SUCCESS)).healthy
            sites.us.configure()
            await sites.gets_vote(healthy=True)
