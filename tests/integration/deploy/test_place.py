# SPDX-License-Identifier: Apache-2.0
"""One place of the chart `gtm-manager` as processes, in the order in which Helm and Kubernetes start them."""

import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from gtm.identity.ca.operations import init_trust_domain, issue_identity
from gtm.identity.sources.svid_files import IdentityFiles
from tests.integration.deploy.test_charts import mounted
from tests.support.command import Command, finish, interrupt
from tests.support.etcd import EtcdMember, scratch_dir
from tests.support.helm import Tree, find, render
from tests.support.kubernetes import tool
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.skipif(not tool("helm"), reason="no helm: make kubernetes-tools"),
]
SITES = ("eu", "us", "ap")
BEFORE_3_6 = ("--peer-skip-", "--experimental-peer-skip-")
"""What the etcd of the chart's image calls an argument, and what older ones do, such as Debian's."""
CLUSTER = """
apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {name: eu}
spec: {locality: {region: eu}, trustDomain: eu.test, state: joining}
"""


class Places:
    """Three of them, each at an address of its own, since all listen at the same ports."""

    def __init__(self, folder: Path) -> None:
        net = f"127.{free_port() >> 8}.{free_port() & 255}"
        self.addresses = {site: f"{net}.{number}" for number, site in enumerate(SITES, 1)}
        self._folder = folder
        self._authority = folder / "authority"
        init_trust_domain(self._authority, "control.test")

    async def objects(self, site: str) -> list[Tree]:
        """What Helm makes there."""
        address = self.addresses[site]
        member = {"enabled": True, "address": address, "members": self.addresses}
        bootstrap = {"enabled": True, "identitySecret": "root", "clusters": ["eu"], "dnsNodes": ["d1"]}
        etcd = {"member": member, "bootstrap": bootstrap}
        return await render("gtm-manager", {"site": site, "listenAddress": address, "etcd": etcd})

    def identity(self, kind: str, name: str, *addresses: str) -> Path:
        """An identity, as a Secret holds it."""
        folder, secret = self._folder / f"{kind}-{name}", self._folder / f"{kind}-{name}-secret"
        if not folder.exists():
            issue_identity(self._authority, kind, name, folder, ip_addresses=addresses)
            mounted(secret, IdentityFiles(folder))
        return secret

    @asynccontextmanager
    async def member(self, site: str) -> AsyncIterator[None]:
        """The etcd member, from its beginning on; it serves once others are there."""
        (container,) = pod(await self.objects(site), "StatefulSet", "gtm-etcd")["containers"]
        identity, data = self.identity("etcd", site, self.addresses[site]), scratch_dir("etcd")
        words = [
            word.replace("/identity", str(identity)).replace("/var/lib/etcd", str(data)).replace(*BEFORE_3_6)
            for word in container["args"]
        ]
        process = EtcdMember(site, 0, 0, words)
        await process.launch()
        try:
            yield
        finally:
            await process.kill()
            shutil.rmtree(data)


def pod(objects: list[Tree], kind: str, name: str) -> Tree:
    spec: Tree = find(objects, kind, name)["spec"]["template"]["spec"]
    return spec


async def test_users_are_made_while_all_of_it_starts(tmp_path: Path) -> None:
    """With `helm install --wait` the Job runs once managers are ready, so these must be so without users."""
    places = Places(tmp_path)
    objects, address = await places.objects("eu"), places.addresses["eu"]
    settings = find(objects, "ConfigMap", "gtm-manager")["data"]["manager.yaml"]
    config, state = tmp_path / "manager.yaml", tmp_path / "state"
    secret = str(places.identity("manager", "eu"))
    config.write_text(settings.replace("/identity", secret).replace("/var/lib/gtm", str(state)))
    (container,) = pod(objects, "Job", "gtm-bootstrap")["containers"]
    words = [word.replace("/identity", str(places.identity("root", "root"))) for word in container["args"]]
    places.identity("operator", "ann")
    gtm = Command(tmp_path, GTM_API=f"{address}:8080", GTM_IDENTITY=str(tmp_path / "operator-ann"))

    async def ready() -> bool:
        try:
            async with aiohttp.ClientSession() as http, http.get(f"http://{address}:8081/readyz") as answer:
                return answer.status == 200
        except aiohttp.ClientConnectionError:
            return False  # it doesn't listen yet

    async with AsyncExitStack() as stack:
        making = await gtm.start(*words)
        manager = await gtm.start("serve", "--config", str(config), GTM_NAME="eu-gtm-manager-0")
        stack.push_async_callback(interrupt, manager)
        for site in ("eu", "us"):  # a quorum: the third place may come another day
            await stack.enter_async_context(places.member(site))
        made = await finish(making, timeout_s=90)
        assert made.code == 0, made.err
        assert "agent-eu" in made.out
        await until_answered(ready, 60)
        applied = await gtm("apply", "-f", "-", "--reason", "first cluster", stdin=CLUSTER)
        assert applied.code == 0, applied.err
        again = await gtm(*words)
        assert (again.code, again.out.strip()) == (0, "nothing to change"), again.err
