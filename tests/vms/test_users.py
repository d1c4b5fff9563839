# SPDX-License-Identifier: Apache-2.0
"""A machine moves from one shared user to the shipped units, which separate the gateway and the DNS node."""

import shutil

import pytest

from tests.support.vms import SKIP_REASON, machines
from tests.vms.guide import ADDRESSES, Guide

pytestmark = [
    pytest.mark.faults,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
    pytest.mark.skipif(not shutil.which("dig"), reason="needs dig"),
]
# A site without etcd, with the units of 0.5.0: the same ones, but with one user and a private xDS socket.
INSTALL = r"""
ln -s /opt/gtm/bin/envoy /usr/local/bin/ --force
cd /etc/systemd/system
rm gtm-users.service
sed -i -E 's/^(User|Group)=gtm-.*/\1=gtm/; s/^UMask=.*/UMask=0077/' gtm-{dns,gateway,agent}.service
mkdir gtm-hook@shop.promote.service.d
printf '[Service]\nUser=nobody\nExecStart=true\n' > gtm-hook@shop.promote.service.d/hook.conf
cd /etc/gtm
gtm ca init $CA/control control.example.com
gtm ca init $CA/eu eu.example.com
gtm ca issue $CA/control manager eu-manager --out identity/manager --renew
gtm ca issue $CA/control dns eu-dns --out identity/dns --renew --ttl 1h
gtm ca issue $CA/control agent eu --out identity/control --renew
gtm ca issue $CA/eu cluster-agent eu --out identity/cluster --renew
gtm ca issue $CA/eu gateway eu --out identity/gateway --renew
gtm xds bootstrap --cluster eu --secrets /etc/gtm/envoy-secrets --memory-limit 1Gi > envoy.json
gtm dns keys generate shop.example.com --keys dnssec
sed -i 's/workers: 2/workers: 1, dnssec: {keys: dnssec}/' dns.yaml
chown -R gtm identity envoy* dnssec
chmod 700 identity envoy-secrets
systemctl daemon-reload
systemctl start gtm-{dns,agent,gateway} gtm-hook@shop.promote.socket
"""
UPGRADE = """
install -m 0644 /opt/checkout/deploy/systemd/gtm-* /etc/systemd/system/
systemctl daemon-reload
systemctl restart gtm-dns gtm-gateway
"""
# It replaces files as the timer's renewal does, and with the timer's user.
RENEW = """
cd /; umask 077
runuser -u gtm -- /opt/gtm/bin/python -c '
from pathlib import Path
from gtm.identity.ca.authority import identity_file_contents
from gtm.identity.key_files import replace_files_atomically
for path in Path("/etc/gtm/identity").iterdir():
    files = [(path / name).read_bytes() for name in ("svid.pem", "key.pem", "bundle.pem")]
    replace_files_atomically(path, identity_file_contents(*files))'
runuser -u gtm -- /opt/gtm/bin/gtm dns keys generate blog.example.com --keys /etc/gtm/dnssec
"""
# It prints what a process with the unit's user and groups is permitted to do.
PERMISSIONS = r"""
pid=$(systemctl show --property MainPID --value gtm-%s)
ids() { sed -n "s/^$1:\s*//p" /proc/$pid/status | xargs | tr ' ' ,; }
export AGENT=$(systemctl show --property MainPID --value gtm-agent)
setpriv --reuid=$(ids Uid | cut -d, -f1) --regid=$(ids Gid | cut -d, -f1) --groups=$(ids Groups) bash -c '
    exec 2>/dev/null
    cd /etc/gtm
    test -w /run/gtm-hooks/shop.promote.sock && echo hook
    kill -0 $AGENT && echo signal
    test -e /proc/$AGENT/root && echo inspect
    test -r /var/lib/gtm/agent && echo state
    test -w /run/gtm && echo replace-socket
    for name in cluster control dns gateway manager; do test -r identity/$name/key.pem && echo $name; done
    head -qc0 dnssec/*.private && echo dnssec
    true'
"""
GATEWAY_CONNECTED = "curl -s 127.0.0.1:9901/stats?filter=ssl.handshake | grep -v ': 0$'"
DNS_RUNNING = "ss -Hltn 'sport = :8082'"


async def test_the_gateway_and_the_dns_node_lose_access_to_hooks_and_other_keys(tmp_path):
    async with machines(tmp_path, {"eu": ADDRESSES["eu"]}) as vms:
        guide, vm = Guide(vms), vms["eu"]

        async def permissions():
            await guide.soon("eu", GATEWAY_CONNECTED, "ssl.handshake")
            await guide.soon("eu", DNS_RUNNING, "8082")
            return [set((await vm.run(PERMISSIONS % unit)).split()) for unit in ("gateway", "dns")]

        await guide.follow("2. Configure", "eu")
        await guide.run("eu", INSTALL)
        for permitted in await permissions():
            assert permitted >= {"hook", "signal", "state", "manager"}

        await guide.run("eu", UPGRADE)
        assert await permissions() == [{"gateway"}, {"dns", "dnssec"}]

        await guide.run("eu", RENEW)
        await guide.run("eu", "systemctl restart gtm-{agent,dns,gateway}")
        assert await permissions() == [{"gateway"}, {"dns", "dnssec"}]
        assert "hook" in (await vm.run(PERMISSIONS % "agent")).split()
