# SPDX-License-Identifier: Apache-2.0
"""`gtm site rotate-ca` under systemd: a removed voter loses its access, and no request fails."""

import asyncio
import shutil
import time
from collections import Counter
from contextlib import aclosing, asynccontextmanager

import aiohttp

from tests.vms.dns_load import DnsLoad
from tests.vms.guide import report
from tests.vms.resolver_load import resolver_load
from tests.vms.sites import HOST, MARKS, invite, run, serve_web, soon

pytestmark = MARKS

_STOLEN = ("identity/manager", "identity/dns", "identity/control", "etcd")
_STEADY = "systemctl show --value -p MainPID gtm-gateway gtm-dns gtm-agent"
_RESTARTED = "systemctl show --value -p MainPID gtm-etcd gtm-manager"


@asynccontextmanager
async def requests_through(*gateways):
    outcomes, is_done = Counter(), False

    async def send(session, gateway):
        while not is_done:
            try:
                async with session.get(f"http://{gateway.address}/", headers={"Host": HOST}) as response:
                    outcomes[response.status] += 1
            except (aiohttp.ClientError, TimeoutError) as error:
                outcomes[repr(error)] += 1
            await asyncio.sleep(0.05)

    async with aiohttp.ClientSession() as session, aclosing(DnsLoad(gateways=("eu", "us", "ap"))) as dns:
        for gateway in gateways:
            await dns.start(gateway.name)
        senders = [asyncio.create_task(send(session, gateway)) for gateway in gateways]
        try:
            yield
        finally:
            is_done = True
            await asyncio.gather(*senders)
            report(f"HTTP: {dict(outcomes)}")
    assert set(outcomes) == {200}
    assert not dns.failures


async def accepting(vm, targets, identities):
    """Return the ports that respond to each identity. The client verifies nothing, so only servers decide."""
    accepted = set()
    for identity in identities:
        for target in targets:
            for port in (2379, 2380, 8080, 8082, 18000):
                protocol = "--http2" if port == 18000 else "--http1.1"
                _, output = await vm.attempt(
                    f"curl -sk -m 20 -o /dev/null -w 'status %{{http_code}}' --cert {identity}/svid.pem "
                    f"--key {identity}/key.pem -H 'content-type: application/grpc' -H 'te: trailers' -d '' "
                    f"{protocol} https://{target.address}:{port}/version"
                )
                if "status 000" not in output:
                    accepted.add((identity, target.name, port))
    return accepted


async def rotate(vm, vms):
    started = time.monotonic()
    status, output = await vm.attempt("gtm site rotate-ca", deadline_s=1200)
    report(f"{vm.name}: gtm site rotate-ca took {time.monotonic() - started:.0f} s\n{output}")
    if status:
        for each in vms:
            report((await each.attempt("journalctl -n 40 -u gtm-rotation.* -u gtm-renewal"))[1])
    assert status == 0
    return output


async def test_after_a_removal_and_a_rotation_every_old_credential_fails_and_the_name_renews(
    three_sites, tmp_path
):
    async with three_sites.booted(tmp_path) as (eu, us, ap):
        await serve_web(ap, eu, us, name_server=eu)
        for name in _STOLEN:
            await ap.run(f"mkdir -p /root/old/{name} && cp /etc/gtm/{name}/*.pem /root/old/{name}")
        await ap.run("gtm ca issue /var/lib/gtm-signer/control root root --out /root/old/root --ttl 12h")
        await us.run("gtm ca issue /var/lib/gtm-signer/control operator alice --out /root/alice --ttl 12h")
        shutil.copytree(us.path("/root/alice"), ap.path("/root/old/alice"), symlinks=True)
        old = [f"/root/old/{name}" for name in (*_STOLEN, "root", "alice")]
        steady = [await vm.run(_STEADY) for vm in (eu, us)]

        async with requests_through(eu, us), resolver_load(eu, us) as load:
            await load.settles_on(ap)
            await run(eu, "gtm site remove ap")
            await run(ap, "gtm site leave --yes")
            await soon(eu, "gtm status", "gtm site rotate-ca")
            assert "still accepts the credentials of removed VMs: ap" in (await eu.attempt("gtm doctor"))[1]
            before = await accepting(ap, (eu, us), old)
            assert {port for *_, port in before} == {2379, 2380, 8080, 8082, 18000}
            assert {identity for identity, *_ in before} == set(old)
            restarted = [await vm.run(_RESTARTED) for vm in (eu, us)]

            output = await rotate(eu, (eu, us))

            assert "etcd will pause" in output
            assert "operator alice" in output
            assert not await accepting(ap, (eu, us), old)
            for vm, pids in zip((eu, us), restarted, strict=True):
                assert set(pids.split()).isdisjoint((await vm.run(_RESTARTED)).split())
            await soon(us, "gtm status", "etcd ok")
            await soon(us, "gtm status | grep -c 'site rotate-ca'; true", "0")

            await run(ap, f"/opt/gtm/bin/gtm site join {await invite(us, ap)}")
            await run(us, f"gtm server add shop/web {ap.address}:9000 --cluster ap")
            await load.settles_on(ap)
            assert "etcd will pause" not in await rotate(us, (eu, us, ap))
            await run(ap, "gtm ca renew")
            await soon(ap, "gtm status", "etcd ok")
        assert not load.failures
        assert [await vm.run(_STEADY) for vm in (eu, us)] == steady
