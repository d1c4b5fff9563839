# SPDX-License-Identifier: Apache-2.0
"""The charts' renewal jobs, run with their own arguments and RBAC against a real API server and etcd."""

import asyncio
import base64
import json
import ssl
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import grpc
import pytest
import yaml
from cryptography.hazmat.primitives.serialization import Encoding

from gtm.identity.key_files import replace_files_atomically
from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.errors import StoreUnavailable
from gtm.model.ids import DocumentKey
from gtm.renewal.agent_request import certificate_exchange_key
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.connections import open_etcd
from gtm.renewal.identity_secret import IdentitySecret
from gtm.store import keys
from gtm.store.etcd.channel import EtcdClientConfig
from gtm.store.etcd.rbac import bootstrap_etcd
from gtm.store.protocol import Put
from tests.support.command import Ran, finish
from tests.support.etcd import EtcdCluster, EtcdTls
from tests.support.helm import Tree, find, render
from tests.support.kubernetes import ControlPlane, needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]

NAMESPACE = "renewal"
ENABLED = {"renewal": {"enabled": True}}
MANAGER = {"site": "eu", "etcd": {"endpoints": ["127.0.0.1:2379"]}}
AGENT = {
    "cluster": "ap",
    "region": "ap",
    "trustDomain": "ap.test",
    "etcd": {"endpoints": ["127.0.0.1:2379"]},
    "managers": ["127.0.0.1:18000"],
}


def mount(directory: Path, identity: IdentitySecret) -> IdentityFiles:
    """Write a Secret's files as the kubelet does."""
    directory.mkdir(exist_ok=True)
    replace_files_atomically(directory, {name: (data, 0o600) for name, data in identity.to_data().items()})
    return IdentityFiles(directory)


async def create_secrets(plane: ControlPlane, secrets: dict[str, CaSecret | IdentitySecret]) -> None:
    await plane.apply(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        *(
            {
                "apiVersion": "v1",
                "kind": "Secret",
                "metadata": {"name": name, "namespace": NAMESPACE},
                "data": {key: base64.b64encode(data).decode() for key, data in secret.to_data().items()},
            }
            for name, secret in secrets.items()
        ),
    )


async def read_identities(plane: ControlPlane) -> dict[str, IdentitySecret]:
    secrets = json.loads(await plane.kubectl("get", "secrets", "-n", NAMESPACE, "-o", "json"))["items"]
    return {
        secret["metadata"]["name"]: IdentitySecret.from_data(
            {key: base64.b64decode(data) for key, data in secret["data"].items()}
        )
        for secret in secrets
        if "tls.crt" in secret["data"]
    }


async def install_job(plane: ControlPlane, chart: str, release: str, values: Tree) -> list[str]:
    """Apply a chart's renewal objects, and return the job's command with its service account's token."""
    options = (f"--namespace={NAMESPACE}", "--show-only=templates/renewal.yaml")
    objects = await render(chart, values, release, *options)
    await plane.kubectl("apply", "-n", NAMESPACE, "-f", "-", stdin=yaml.safe_dump_all(objects))
    pod = find(objects, "CronJob", f"{release}-renewal")["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    token = await plane.kubectl("create", "token", pod["serviceAccountName"], "-n", NAMESPACE)
    kubeconfig = yaml.safe_load(plane.kubeconfig().read_text())
    kubeconfig["users"][0]["user"] = {"token": token.strip()}
    path = plane.directory / f"{release}-renewal.kubeconfig"
    path.write_text(yaml.safe_dump(kubeconfig))
    (container,) = pod["containers"]
    return [*container["command"][1:], *container["args"], f"--kubeconfig={path}"]


async def run_job(arguments: list[str], expected_code: int = 0) -> Ran:
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, *arguments, stdin=pipe, stdout=pipe, stderr=pipe
    )
    result = await finish(process, timeout_s=120)
    assert result.code == expected_code, result.err
    assert "PRIVATE KEY" not in result.out + result.err
    return result


async def served_certificate(endpoint: str, client: IdentityFiles) -> bytes:
    host, port = endpoint.split(":")
    context = ssl.create_default_context(cafile=client.bundle_path)
    context.load_cert_chain(client.svid_path, client.key_path)
    _, writer = await asyncio.open_connection(host, int(port), ssl=context)
    certificate = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    writer.transport.abort()
    return certificate


async def test_the_jobs_renew_every_secret_and_etcd_accepts_the_results(
    plane: ControlPlane, tmp_path: Path
) -> None:
    then = datetime.now(UTC) - timedelta(days=11)
    control_ca, cluster_ca = CaSecret.create("control.test", then), CaSecret.create("ap.test", then)
    before = {
        "gtm-manager-identity": IdentitySecret.issue(control_ca, "manager", "eu", then),
        "gtm-dns-identity": IdentitySecret.issue(control_ca, "dns", "eu", then),
        "gtm-operator-identity": IdentitySecret.issue(control_ca, "operator", "eu", then),
        "gtm-etcd-identity": IdentitySecret.issue(control_ca, "etcd", "eu", then, ip_addresses=["127.0.0.1"]),
        "gtm-root": IdentitySecret.issue(control_ca, "root", "root", then),
        "edge-control": IdentitySecret.issue(control_ca, "agent", "ap", then),
        "edge-cluster": IdentitySecret.issue(cluster_ca, "cluster-agent", "ap", then),
        "edge-gateway": IdentitySecret.issue(cluster_ca, "gateway", "ap", then),
    }
    cas = {"gtm-ca": control_ca, "edge-ca": cluster_ca, "edge-control-ca": control_ca.without_keys()}
    await create_secrets(plane, before | cas)
    server, root = (mount(tmp_path / name, before[name]) for name in ("gtm-etcd-identity", "gtm-root"))
    tls = EtcdTls(
        ca=server.bundle_path,
        server_certificate=server.svid_path,
        server_key=server.key_path,
        client_certificate=root.svid_path,
        client_key=root.key_path,
    )
    async with EtcdCluster(tls=tls) as etcd:
        options = EtcdClientConfig(etcd.endpoints, request_timeout_s=60)
        async with grpc.aio.secure_channel(etcd.endpoints[0], grpc_channel_credentials(root)) as channel:
            await bootstrap_etcd(channel, clusters=["eu", "ap"])
        async with open_etcd(options, before["gtm-operator-identity"]) as store:
            await store.commit([], [Put(keys.document(DocumentKey("Cluster", "", "ap")), b"{}")])
        manager_job, agent_job = await install_jobs(plane, list(etcd.endpoints))
        for job in (agent_job, manager_job, agent_job):
            await run_job(job)

        after = await read_identities(plane)
        for name, previous in before.items():
            renewed = mount(tmp_path / name, after[name]).load()
            assert renewed.spiffe_id == previous.spiffe_id
            assert renewed.not_after >= previous.not_after + timedelta(days=11), name
            assert after[name].pending_key is None
        new_leaf = after["gtm-etcd-identity"].chain[0].public_bytes(Encoding.DER)
        assert await served_certificate(etcd.endpoints[0], root) == new_leaf
        async with open_etcd(options, after["edge-control"]) as store:
            await store.commit([], [Put(certificate_exchange_key("ap"), b"{}")])
            with pytest.raises(StoreUnavailable, match="permission denied"):
                await store.commit([], [Put(certificate_exchange_key("eu"), b"{}")])

        result = await run_job([*agent_job, "--ca-secret=gtm-ca"], expected_code=1)
        assert "Secret gtm-ca: HTTP 403" in result.err


async def install_jobs(plane: ControlPlane, endpoints: list[str]) -> tuple[list[str], list[str]]:
    site_etcd = {
        "endpoints": endpoints,
        "member": {"enabled": True},
        "bootstrap": {"identitySecret": "gtm-root"},
    }
    site = MANAGER | {"identity": ENABLED, "etcd": site_etcd, "documents": {"enabled": True}}
    cluster = AGENT | {"identity": ENABLED, "etcd": {"endpoints": endpoints}}
    return (
        await install_job(plane, "gtm-manager", "gtm", site),
        await install_job(plane, "gtm-cluster-agent", "edge", cluster),
    )


@pytest.mark.parametrize(("chart", "values"), [("gtm-manager", MANAGER), ("gtm-cluster-agent", AGENT)])
async def test_renewal_is_opt_in_and_changes_no_other_object(chart: str, values: Tree) -> None:
    default, enabled = await render(chart, values), await render(chart, values | {"identity": ENABLED})
    added = [resource for resource in enabled if resource["metadata"]["name"] == "gtm-renewal"]
    assert {resource["kind"] for resource in added} == {"CronJob", "ServiceAccount", "Role", "RoleBinding"}
    assert [resource for resource in enabled if resource not in added] == default
    with pytest.raises(RuntimeError, match="cert-manager renews"):
        await render(chart, values | {"identity": ENABLED | {"provider": "cert-manager"}})


@pytest.mark.parametrize("values", [{"gateway": {"enabled": False}}, {"identity": {"provider": "spire"}}])
async def test_without_gateway_secrets_only_the_control_identity_is_renewed(values: Tree) -> None:
    identity = ENABLED | values.get("identity", {})
    objects = await render("gtm-cluster-agent", AGENT | values | {"identity": identity}, "edge")
    rules = find(objects, "Role", "edge-renewal")["rules"]
    assert [(rule["resourceNames"], rule["verbs"]) for rule in rules] == [
        (["edge-control-ca"], ["get"]),
        (["edge-control"], ["get", "patch"]),
    ]
