# SPDX-License-Identifier: Apache-2.0
"""A witness in `eu` checks real HAProxy load balancers in `us` and `ap`, whose configuration changes."""

import shutil
import socket
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from gtm.health.ingress_rule import Grade
from gtm.model.ledger import ClusterLedger, HeartbeatLoss
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.store.protocol import Put
from tests.support.checked_ingress import HOST, WEB, Ingress
from tests.support.checked_servers import Ca
from tests.support.ingress_records import balancer, ingress_report
from tests.support.waiting import until_answered
from tests.unit.monitor.witness.worlds import cluster, puts

pytestmark = pytest.mark.integration


class LoadBalancer:
    """Its listener outlives each process, as in a reload."""

    def __init__(self, directory, listener):
        self.ca, self.listener, self._process = Ca(directory), listener, None
        self.address, self.port = listener.getsockname()
        self._config = directory / f"{self.address}.cfg"

    def configure(self, rule="http-request return status 200", options="", days=90):
        self.stop()
        bind = f"bind fd@{self.listener.fileno()} ssl crt {self.ca.issue(HOST, days)} {options}"
        frontend = f"frontend site\n mode http\n timeout client 1m\n {bind}\n {rule}\n"
        self._config.write_text(f"global\n nbthread 1\n maxconn 100\n{frontend}")
        command = [shutil.which("haproxy") or "/usr/sbin/haproxy", "-db", "-f", self._config]
        self._process = subprocess.Popen(command, pass_fds=[self.listener.fileno()])

    def stop(self):
        if self._process:
            self._process.kill()
            self._process.wait()


class Sites(Ingress):
    async def until_grade(self, site, grade):
        """Return the vote on the site's address, once the witness has confirmed this grade there."""
        found = []

        async def is_stored():
            for entry in (await self.store.list(keys.target_votes("eu", WEB))).entries:
                votes = decode(entry.key, entry.value)
                ports = (votes.hosts or {}).get(f"{HOST} {site.address}", {})
                if site.port in ports and ports[site.port].evidence.grade == grade:
                    found.append(votes.targets[f"{site.address} (ingress)"][site.address])
            return found

        await until_answered(is_stored)
        return found[0]


@asynccontextmanager
async def checked_sites(**load_balancers):
    """Start each cluster's load balancer, and wait until the witness has seen all of them give 2xx."""
    found = Sites()
    async with AsyncExitStack() as stack:
        for name, site in load_balancers.items():
            stack.callback(site.stop)
            site.configure()
            setattr(found, name, site)
            gateway = balancer(site.address, site.port)
            report = Put(keys.service_report(name, WEB), encode(ingress_report(gateway, HOST)))
            await found.store.commit(
                [], [*puts([cluster("eu"), cluster(name)], {name: [gateway]}, {}), report]
            )
        stack.push_async_callback(found.stop_witness)
        await found.restart_witness()
        for site in load_balancers.values():
            await found.until_grade(site, Grade.SUCCESS)
        yield found


@pytest.fixture
async def sites(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as us, socket.create_server(("127.0.0.2", 0)) as ap:
        async with checked_sites(us=LoadBalancer(tmp_path, us), ap=LoadBalancer(tmp_path, ap)) as found:
            yield found


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"rule": "http-request return status 500"}, "HTTP 500"),
        ({"rule": "http-request return status 404"}, "HTTP 404"),
        ({"days": -1}, "the certificate has expired"),
    ],
)
async def test_a_host_that_breaks_in_one_cluster_fails_there(sites, change, reason):
    sites.us.configure(**change)
    assert (await sites.gets_vote(healthy=False)).reason == f"{HOST}: {reason}"
    assert (await sites.until_grade(sites.ap, Grade.SUCCESS)).healthy


async def test_a_sorry_page_fails_only_once_the_agent_is_silent(sites):
    sites.us.configure("http-request redirect location https://status.shop.test/")
    assert (await sites.until_grade(sites.us, Grade.OTHER)).healthy
    silence = encode(ClusterLedger(silent=HeartbeatLoss(at=0.0)))
    await sites.store.commit([], [Put(keys.cluster_ledger("us"), silence)])
    assert (await sites.gets_vote(healthy=False)).reason == f"{HOST}: HTTP 302"


@pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])
async def test_a_demand_for_client_certificates_fails_no_cluster(sites, tmp_path, version):
    (tmp_path / "clients.pem").write_text(sites.us.ca.pem)
    for site in (sites.us, sites.ap):
        site.configure(options=f"verify required ca-file {tmp_path}/clients.pem ssl-max-ver {version}")
        assert (await sites.until_grade(site, Grade.REJECTED)).healthy
