# SPDX-License-Identifier: Apache-2.0
"""The hardened agent unit starts a hook as another user, on a real systemd and with its own etcd role."""

import asyncio
import shutil
import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import grpc
import pytest
import yaml

from gtm.identity.ca.operations import identity_request, issue_request
from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.store.etcd.channel import TlsFiles
from gtm.store.etcd.rbac import bootstrap_etcd
from tests.integration.agent.hooks.site import AWKWARD_TEXT, Site, order
from tests.support.etcd import EtcdCluster, EtcdTls, patient_store
from tests.support.pki import CONTROL, make_pki
from tests.support.vms import SKIP_REASON, machines
from tests.support.waiting import until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.faults,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]
TLS_FILES = {"ca": "bundle.pem", "certificate": "svid.pem", "key": "key.pem"}
SCRIPT = """#!/bin/sh
cd /srv/db
printf %s "$GTM_DEMOTE_OUTPUT" > received
echo started >> "$GTM_PLAN"
trap 'touch stopped; exit 0' TERM
until [ -e "$GTM_PLAN.go" ]; do sleep 0.1; done
id -un
"""
INSTALL = r"""
useradd --system gtm; useradd --system database; install -d -o database /srv/db
chown -R gtm /etc/gtm; chmod 755 /usr/local/bin/hook
printf '#!/opt/gtm/bin/python\nfrom gtm_agent.hooks.wrapper import main\nmain()\n' > /opt/gtm/bin/gtm-hook
chmod 755 /opt/gtm/bin/gtm-hook
cp /opt/checkout/deploy/systemd/{gtm-agent.service,gtm-hook@.*} /etc/systemd/system
hook() {
    mkdir /etc/systemd/system/gtm-hook@shop.$1.service.d
    printf '[Service]\nUser=%s\nExecStart=/opt/gtm/bin/gtm-hook --role promote --timeout %s -- %s\n' \
        $2 $3 $4 > /etc/systemd/system/gtm-hook@shop.$1.service.d/hook.conf
    systemctl enable --now gtm-hook@shop.$1.socket
}
hook db-promote database 300 /usr/local/bin/hook
hook short database 3 /usr/local/bin/hook
hook no-user missing 300 /usr/local/bin/hook
hook no-command database 300 /usr/local/bin/missing
systemctl enable --now gtm-agent
"""


async def install(stack, directory):
    vm = (await stack.enter_async_context(machines(directory, {"eu": "192.0.2.10"})))["eu"]
    pki, server = make_pki(directory / "pki", ["eu"]), directory / "etcd"
    issue_request(
        pki.control, identity_request(CONTROL, "etcd", "e1", server, ip_addresses=("127.0.0.1", "198.18.0.1"))
    )
    etcd = await stack.enter_async_context(ReachableEtcd(tls=EtcdTls.of(server, pki.etcd_root().directory)))
    async with grpc.aio.secure_channel(
        etcd.endpoints[0], grpc_channel_credentials(pki.etcd_root())
    ) as channel:
        await bootstrap_etcd(channel, clusters=["eu"], timeout_s=90)
    store = patient_store(
        etcd.endpoints,
        tls=TlsFiles(**{field: pki.manager().directory / name for field, name in TLS_FILES.items()}),
    )
    stack.push_async_callback(store.close)
    site = Site(store, pki)
    shutil.copytree(site.pki.agent_folder("eu"), vm.path("/etc/gtm/identity"))
    settings = {
        "cluster": "eu",
        "etcd": {
            "endpoints": [etcd.endpoints[0].replace("127.0.0.1", "198.18.0.1")],
            "tls": {field: f"identity/control/{name}" for field, name in TLS_FILES.items()},
        },
        "state_dir": "/var/lib/gtm/agent",
        "identity": {"dir": "identity"},
        "sources": [{"static": {"path": "services.yaml"}}],
    }
    vm.path("/etc/gtm/agent.yaml").write_text(yaml.safe_dump(settings))
    vm.path("/etc/gtm/services.yaml").write_text("services: [{namespace: shop, name: db, port: 5432}]")
    vm.path("/usr/local/bin/hook").write_text(SCRIPT)
    await vm.run(INSTALL)
    return vm, site


class ReachableEtcd(EtcdCluster):
    def _arguments(self, member):
        urls = f"https://{member.endpoint},https://{member.endpoint.replace('127.0.0.1', '198.18.0.1')}"
        return [*super()._arguments(member), f"--listen-client-urls={urls}"]


def test_hooks_run_once_across_agent_restarts_and_a_power_cut(tmp_path):
    """This needs its own process, because gRPC's threads stay in the network where they started."""
    subprocess.run([sys.executable, "-m", __name__, tmp_path], cwd=Path(__file__).parents[4], check=True)


async def restart_the_agent_and_cut_the_power(tmp_path):
    async with AsyncExitStack() as stack:
        vm, site = await install(stack, tmp_path)

        async def start(hook, plan):
            hook_order = order(hook, "promote", plan, plan=plan, demote_output=AWKWARD_TEXT)
            await site.orders.order(hook_order)
            await until(vm.path(f"/srv/db/{plan}").exists)

        await site.until_reported("db-promote", "promote")
        await site.until_reported("no-user", "promote", "journalctl -u gtm-hook@shop.no-user")
        await site.until_reported("no-command", "promote", "its command is missing")
        assert (await site.run(order("db-promote", "check"))).state == "not-started"

        await start("db-promote", "restart")
        await start("db-promote", "power-cut")
        await start("short", "deadline")
        await vm.run("systemctl kill --signal=KILL gtm-agent; systemctl stop gtm-agent")
        await until(vm.path("/srv/db/stopped").exists)
        await vm.run("systemctl start gtm-agent")
        assert (await site.result("deadline")).reason == "the hook exceeded its deadline of 3 s"
        vm.path("/srv/db/restart.go").touch()
        result = await site.result("restart")
        assert (result.state, result.log_tail) == ("succeeded", "database")
        assert vm.path("/srv/db/received").read_text() == AWKWARD_TEXT

        await vm.power_off()
        await vm.boot()
        assert (
            await site.result("power-cut")
        ).reason == "the hook started, but its unit or machine was stopped"
        assert await vm.run("cat /srv/db/{restart,power-cut,deadline}") == "started\n" * 3


if __name__ == "__main__":
    asyncio.run(restart_the_agent_and_cut_the_power(Path(sys.argv[1])))
