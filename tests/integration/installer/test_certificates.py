# SPDX-License-Identifier: Apache-2.0
"""The installer's Secrets and `gtm fleet rotate-ca`, against real API servers."""

import subprocess
from datetime import UTC, datetime

import pytest

from gtm.identity.svid import SECRET_NAMES
from gtm.installer.certificates.consumers import KubernetesConsumers
from gtm.installer.certificates.inventory import ClusterSecretRef, operator_supplied_secrets
from gtm.installer.certificates.secret_store import SecretStore
from gtm.installer.cluster import ClusterClient, InstallError, cluster_clients
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.identities import check_identities, ensure_identities
from gtm.model.errors import ConfigError
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import IdentitySecret
from tests.support.command import Command
from tests.support.company_pki import CompanyPki
from tests.support.kubernetes import needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]


async def create_namespaces(path):
    fleet = load_fleet_file(path)
    clusters = cluster_clients(fleet)
    for cluster in clusters:
        await cluster.kubectl("create", "namespace", fleet.namespace)
    return fleet, clusters


async def test_a_rotation_stays_at_stage_one_without_managers_and_apply_keeps_it(test_fleet):
    path = test_fleet.write(["eu", "ap"], agent_only=["ap"])
    fleet, clusters = await create_namespaces(path)
    await ensure_identities(fleet, clusters, {}, ca_import_dir=None)

    gtm = Command(test_fleet.directory)
    for stage in ("1", "2"):
        result = await gtm("fleet", "rotate-ca", "-f", str(path), "-y", "--stop-after", stage, "--timeout=1s")
        assert result.code == 1, result.err
        assert "run the command again to continue" in result.err
    secrets = await test_fleet.objects("eu", "secrets")
    assert "next-ca.key" in secrets["gtm-ca"]["data"]
    bundle = (await test_fleet.objects("ap", "secrets"))["edge-control-ca"]["data"]
    assert bundle == {"ca.crt": secrets["gtm-ca"]["data"]["ca.crt"]}

    await ensure_identities(fleet, clusters, {}, ca_import_dir=None)
    assert await test_fleet.objects("eu", "secrets") == secrets
    assert (await gtm("fleet", "rotate-ca", "-f", str(path), "--status")).out.count("stage 1 of 3") == 3


async def test_two_stages_do_not_begin_without_the_managers_safety_check(test_fleet):
    path = test_fleet.write(["eu"])
    fleet, clusters = await create_namespaces(path)
    await ensure_identities(fleet, clusters, {}, ca_import_dir=None)
    secrets = await test_fleet.objects("eu", "secrets")

    gtm = Command(test_fleet.directory)
    result = await gtm("fleet", "rotate-ca", "-f", str(path), "--yes", "--stop-after=2", "--timeout=1s")
    assert result.code != 0
    assert "manager" in result.err
    assert await test_fleet.objects("eu", "secrets") == secrets


async def test_an_update_survives_a_concurrent_write_and_leaves_no_old_key(test_fleet):
    _, (cluster,) = await create_namespaces(test_fleet.write(["eu"]))
    await cluster.kubectl("create", "secret", "generic", "one", "--from-literal=old=x", "--save-config")
    secret = ClusterSecretRef("eu", "one")

    def compute(stored):
        label = cluster.kubectl_command("label", "secret", "one", "team=a", "--overwrite")
        subprocess.run(label, check=True, capture_output=True)
        return {secret: {"new": stored[secret]["old"]}}

    await SecretStore([cluster], [secret]).update(compute)
    manifest = await cluster.get("secret", "one")
    assert manifest["data"] == {"new": "eA=="}
    assert manifest["metadata"]["labels"]["team"] == "a"
    assert "annotations" not in manifest["metadata"]


async def test_cert_manager_needs_the_operators_secrets_first(test_fleet):
    values = {"identity": {"provider": "cert-manager"}}
    fleet = load_fleet_file(test_fleet.write(["eu"], values={"manager": values, "agent": values}))
    with pytest.raises(ConfigError, match="cluster eu: Secret gtm-root is missing"):
        await check_identities(fleet, cluster_clients(fleet), ca_import_dir=None)


async def test_an_issued_gateway_identity_without_its_root_is_rejected(test_fleet):
    values = {"identity": {"provider": "cert-manager"}}
    path = test_fleet.write(["eu"], values={"manager": values, "agent": values})
    fleet, clusters = await create_namespaces(path)
    secret, company = ClusterSecretRef("eu", "edge-gateway"), CompanyPki()
    supplied = {name: {"tls.crt": b"unread"} for name in operator_supplied_secrets(fleet)}
    store = SecretStore(clusters, [secret, *supplied])

    async def issue(*bundle):
        files = company.files("spiffe://eu.gtm.test/gtm/gateway/eu", bundle=bundle)
        await store.update(lambda _: supplied | {secret: dict(zip(SECRET_NAMES, files, strict=True))})

    await issue("intermediate")
    with pytest.raises(ConfigError, match=r"edge-gateway: ca\.crt: lacks the root CA.*CN=Company Root"):
        await check_identities(fleet, clusters, ca_import_dir=None)
    await issue("intermediate", "root")
    await check_identities(fleet, clusters, ca_import_dir=None)


async def test_a_pod_with_outdated_files_is_annotated_for_its_kubelet(test_fleet):
    fleet, (cluster,) = await create_namespaces(test_fleet.write(["eu"]))
    now = datetime.now(UTC)
    ca = CaSecret.create("control.gtm.test", now)
    mounted = IdentitySecret.issue(ca, "manager", "eu", now).to_data()

    class ClusterWithKubelet(ClusterClient):
        def kubectl_command(self, *arguments):
            if arguments[0] == "exec":
                return ["echo", (mounted["tls.crt"] + mounted["ca.crt"]).decode()]
            return super().kubectl_command(*arguments)

    spec = {
        "containers": [
            {"name": "main", "image": "gtm", "volumeMounts": [{"name": "id", "mountPath": "/id"}]}
        ],
        "volumes": [{"name": "id", "secret": {"secretName": "identity"}}],
    }
    metadata = {"name": "manager", "labels": {"app.kubernetes.io/part-of": "gtm"}}
    await cluster.apply(
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}},
        {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec},
    )
    await test_fleet.request("eu", "PATCH", "pods/manager/status", {"status": {"phase": "Running"}})
    consumers = KubernetesConsumers(
        fleet, [ClusterWithKubelet(cluster.spec, fleet.namespace)], None, print, 0
    )
    annotations = set()
    for _ in range(3):
        ca = ca.next_stage(now)
        assert "pod manager does not have" in await consumers.find_outdated(
            {ClusterSecretRef("eu", "identity"): ca}
        )
        pod = await test_fleet.request("eu", "GET", "pods/manager")
        annotations.add(pod["metadata"]["annotations"]["gtm.internal/trust-bundle"])
    assert len(annotations) == 3


async def test_no_etcd_member_restarts_while_another_is_down(test_fleet):
    fleet, clusters = await create_namespaces(test_fleet.write(["eu", "us"]))
    labels = {"app.kubernetes.io/name": "gtm-manager", "app.kubernetes.io/component": "etcd"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "etcd", "image": "etcd"}]}}
    for cluster in clusters:
        await cluster.apply(
            {
                "apiVersion": "apps/v1",
                "kind": "StatefulSet",
                "metadata": {"name": "gtm-etcd", "labels": labels},
                "spec": {"selector": {"matchLabels": labels}, "template": template},
            }
        )
    consumers = KubernetesConsumers(fleet, clusters, None, lambda _line: None, timeout_s=0)
    ca = CaSecret.create("control.gtm.test", datetime.now(UTC))

    for ready, generation, expected in (("eu", 1, [1, 1]), ("us", 1, [2, 1]), ("eu", 2, [2, 2])):
        status = dict.fromkeys(("replicas", "updatedReplicas", "readyReplicas", "availableReplicas"), 1)
        patch = {"status": status | {"observedGeneration": generation}}
        await test_fleet.request(ready, "PATCH", "statefulsets/gtm-etcd/status", patch)
        with pytest.raises(InstallError, match="not ready: gtm-etcd"):
            await consumers.restart_etcd(ca)
        members = [await test_fleet.request(name, "GET", "statefulsets/gtm-etcd") for name in ("eu", "us")]
        assert [member["metadata"]["generation"] for member in members] == expected
