# SPDX-License-Identifier: Apache-2.0
"""The chart closes etcd's peer port without losing the quorum, and gtm reports an etcd that is too open."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from gtm.control.diagnostics.etcd_exposure import EtcdExposure
from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import SpiffeId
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
    if provider == "secret":
        values["etcd"]["member"]["peerName"] = "etcd.gtm.internal"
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


THREE_MEMBERS = {"enabled": True, "address": "eu.test", "members": {site: f"{site}.test" for site in SITES}}


async def test_the_chart_requires_no_name_of_certificates_that_it_cannot_read():
    assert FLAG not in str(await render("gtm-manager", {"site": "eu", "etcd": {"member": THREE_MEMBERS}}))


@pytest.mark.parametrize("peer_name", ["", "etcd.gtm.internal"])
async def test_doctor_asks_for_a_peer_name_while_the_chart_requires_localhost(peer_name):
    values = {
        "site": "eu",
        "etcd": {"member": THREE_MEMBERS | {"peerName": peer_name}},
        "identity": {"provider": "cert-manager", "trustDomain": "control.test"},
    }
    (manager,) = pod(await render("gtm-manager", values), "StatefulSet", "gtm-manager")["containers"]
    variables = {variable["name"]: variable.get("value") for variable in manager["env"]}
    risks = EtcdExposure(False, (), variables.get("ETCD_PEER_CERT_ALLOWED_HOSTNAME", "")).risks()
    assert any("etcd.member.peerName=etcd.gtm.internal" in risk.fix for risk in risks) == (not peer_name)


@needs("kube-apiserver", "kubectl")
async def test_one_certificate_from_another_ca_does_not_close_the_port(plane, tmp_path):
    openssl = await asyncio.create_subprocess_exec(
        *("openssl", "req", "-x509", "-newkey=ed25519", "-nodes", "-subj=/CN=Example"),
        *("-addext=subjectAltName=DNS:etcd.gtm.internal", "-keyout=tls.key", "-out=tls.crt"),
        cwd=tmp_path,
    )
    assert await openssl.wait() == 0
    await plane.kubectl("--namespace=gtm", "create", "secret", "generic", "own-ca", f"--from-file={tmp_path}")
    values = {"site": "eu", "etcd": {"member": THREE_MEMBERS | {"identitySecret": "own-ca"}}}
    flags = ("--dry-run=server", "--namespace=gtm", f"--kubeconfig={plane.kubeconfig()}")
    output = await helm("install", "peers", str(CHARTS / "gtm-manager"), *flags, values=values)
    assert FLAG not in output
    assert "peer port admits every certificate" in output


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
