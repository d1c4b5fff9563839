# SPDX-License-Identifier: Apache-2.0
"""The chart closes etcd's peer port without losing the quorum, and gtm reports an etcd that is too open."""

from contextlib import AsyncExitStack

import pytest

from gtm.federation.ca.authority import Authority, write_identity
from gtm.federation.identity.svid_files import IdentityFiles
from gtm.federation.spiffe_id import SpiffeId
from gtm.model.errors import StoreUnavailable
from gtm.store.etcd.channel import TlsFiles
from gtm.store.etcd.exposure import members_with_open_peer_port
from tests.integration.deploy.test_charts import mounted
from tests.integration.deploy.test_place import BEFORE_3_6, SITES, Places, pod
from tests.support.etcd import EtcdMember, patient_store
from tests.support.helm import CHARTS, helm, render
from tests.support.kubernetes import needs
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.kubernetes,
    needs("helm"),
]

FLAG = "--peer-cert-allowed-hostname="


def member_secret(directory, site, address, dns_names):
    """Issue a member's certificate with exactly these names, as another issuer would."""
    issued = Authority.open(directory / "authority").issue(
        SpiffeId.of("control.test", "etcd", site), dns_names=dns_names, ip_addresses=[address]
    )
    write_identity(directory / site, issued)
    mounted(directory / f"{site}-secret", IdentityFiles(directory / site))
    return directory / f"{site}-secret"


async def chart_arguments(directory, places, site, provider):
    """Return the member's arguments, with the certificate that release 0.3.0 gave it."""
    address = places.addresses[site]
    values = {
        "site": site,
        "listenAddress": address,
        "etcd": {"member": {"enabled": True, "address": address, "members": places.addresses}},
        "identity": {"provider": provider, "trustDomain": "control.test"},
    }
    (container,) = pod(await render("gtm-manager", values, site), "StatefulSet", f"{site}-etcd")["containers"]
    name = "etcd.gtm.internal" if provider == "secret" else f"{site}-etcd.gtm.svc"
    secret, data = member_secret(directory, site, address, [name, "localhost"]), directory / f"{site}-data"
    arguments = [
        argument.replace("/identity", str(secret)).replace("/var/lib/etcd", str(data)).replace(*BEFORE_3_6)
        for argument in container["args"]
    ]
    return [*arguments, "--logger=zap", "--heartbeat-interval=100", "--election-timeout=1000"]


@pytest.mark.parametrize("provider", ["secret", "cert-manager"])
async def test_an_upgrade_closes_each_peer_port_and_keeps_the_quorum(tmp_path, provider):
    places = Places(tmp_path)
    agent = places.identity("agent", "eu")
    tls = TlsFiles(agent / "ca.crt", agent / "tls.crt", agent / "tls.key")
    upgraded = {site: await chart_arguments(tmp_path, places, site, provider) for site in SITES}
    members = [
        EtcdMember(site, 0, 0, [argument for argument in upgraded[site] if not argument.startswith(FLAG)])
        for site in SITES
    ]
    async with AsyncExitStack() as stack:
        for member in members:
            await member.launch()
            stack.push_async_callback(member.kill)
        for member in members:
            await member.ready()
        store = patient_store(tuple(f"{address}:2379" for address in places.addresses.values()), tls=tls)
        stack.push_async_callback(store.close)

        async def has_quorum():
            try:
                return bool((await store.list()).revision)
            except StoreUnavailable:
                return False

        for index, member in enumerate(members):
            assert await members_with_open_peer_port(store.pool) == sorted(SITES[index:])
            await member.kill()
            await until_answered(has_quorum, 90)
            member.arguments = upgraded[member.name]
            await member.start()
        assert await members_with_open_peer_port(store.pool) == []


async def test_cert_manager_gives_the_required_names_only_to_members():
    values = {
        "site": "eu",
        "etcd": {"member": {"enabled": True}},
        "documents": {"enabled": True},
        "identity": {"provider": "cert-manager", "trustDomain": "control.test"},
    }
    certificates = [item for item in await render("gtm-manager", values) if item["kind"] == "Certificate"]
    for name in ("etcd.gtm.internal", "gtm-etcd.gtm.svc", "localhost"):
        holders = [item["metadata"]["name"] for item in certificates if name in item["spec"]["dnsNames"]]
        assert holders == ["gtm-etcd"]


@needs("kube-apiserver", "kubectl")
@pytest.mark.parametrize(
    ("dns_name", "is_closed"), [("etcd.gtm.internal", True), ("my-etcd.gtm.internal", False)]
)
async def test_the_chart_requires_the_name_only_if_the_secret_has_it(plane, tmp_path, dns_name, is_closed):
    Authority.create(tmp_path / "authority", "control.test")
    secret = member_secret(tmp_path, "eu", "127.0.0.1", [dns_name])
    await plane.kubectl("--namespace=gtm", "create", "secret", "generic", dns_name, f"--from-file={secret}")
    values = {"site": "eu", "etcd": {"member": {"enabled": True, "identitySecret": dns_name}}}
    flags = ("--dry-run=server", "--namespace=gtm", f"--kubeconfig={plane.kubeconfig()}")
    output = await helm("install", "peers", str(CHARTS / "gtm-manager"), *flags, values=values)
    assert (FLAG in output) == is_closed
    assert ("peer port admits every certificate" in output) != is_closed
