# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet uninstall` against a real API server."""

import re
from functools import partial

import pytest

from tests.support.command import Command
from tests.support.kubernetes import needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]
_EXPORT_CRD = "customresourcedefinition.apiextensions.k8s.io/serviceexports.multicluster.x-k8s.io"


async def test_data_keys_and_foreign_objects_are_kept_until_they_are_released(test_fleet, tmp_path):
    kubectl = partial(test_fleet.planes["ap"].kubectl, f"--namespace={test_fleet.namespace}")
    path = test_fleet.write(["ap"])

    async def gtm(*arguments, code=0):
        result = await Command(tmp_path)("fleet", *arguments, "-f", str(path), timeout_s=300)
        assert result.code == code, result.out + result.err
        return result.out + result.err

    # The agents of other tests would keep the CRDs in use.
    await test_fleet.planes["ap"].kubectl("delete", "statefulsets", "--all", "--all-namespaces")
    await gtm("apply", "--stop-after=services")
    await test_fleet.assign_addresses(["ap"])
    await gtm("apply", "--no-wait")
    await _create_runtime_objects(test_fleet)
    await kubectl("delete", "service", "gtm-manager")  # Otherwise, the tunnel waits for a pod.
    keys = {f"secret/{name}" for name in await test_fleet.objects("ap", "secrets") if "sh.helm" not in name}
    assert "secret/gtm-ca" in keys

    test_fleet.write(["ap"], domain="other.test")
    assert "points to the installation ap.gtm.test" in await gtm("uninstall", "--yes", code=2)
    test_fleet.write(["ap"])
    assert "warning: cannot check whether traffic still flows" in await gtm("uninstall", code=2)
    assert len(await test_fleet.objects("ap", "statefulsets")) == 4

    foreign = {f"namespace/{test_fleet.namespace}", "serviceexport/web", _EXPORT_CRD}
    assert _kept(await gtm("uninstall", "--yes")) == {
        *foreign,
        *keys,
        "persistentvolumeclaim/data-gtm-etcd-0",
    }
    assert test_fleet.namespace not in await kubectl("get", "clusterroles,clusterrolebindings")
    assert _kept(await gtm("uninstall", "--yes", "--delete-data", "--delete-keys")) == foreign

    await kubectl("delete", "serviceexport", "web")
    # If the namespace is deleted first, Helm loses its release and leaves the webhook.
    webhook = f"zz-{test_fleet.namespace}-edge-injection"
    header = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration"}
    await test_fleet.planes["ap"].apply(header | {"metadata": {"name": webhook}})
    assert _kept(await gtm("uninstall", "--yes")) == set()
    assert webhook not in await kubectl("get", "mutatingwebhookconfigurations", "--output=name")
    assert await kubectl("get", "crds", "--output=name") == ""
    assert "Terminating" in await kubectl("get", "namespace", test_fleet.namespace)


def _kept(output):
    return set(re.findall("^  kept (.*)", output, re.MULTILINE))


async def _create_runtime_objects(test_fleet):
    """Create the objects that the StatefulSet controller, the agent and a user would."""

    def manifest(api_version, kind, name, labels, **fields):
        metadata = {"namespace": test_fleet.namespace, "name": name, "labels": labels}
        return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}

    claims = [
        manifest(
            "v1",
            "PersistentVolumeClaim",
            f"{template['metadata']['name']}-{name}-0",
            workload["spec"]["selector"]["matchLabels"],
            spec=template["spec"],
        )
        for name, workload in (await test_fleet.objects("ap", "statefulsets")).items()
        for template in workload["spec"].get("volumeClaimTemplates", ())
    ]
    version, imported, ports = (
        "multicluster.x-k8s.io/v1alpha1",
        {"gtm.internal/imported": "true"},
        [{"port": 80}],
    )
    await test_fleet.planes["ap"].apply(
        *claims,
        manifest(version, "ServiceExport", "web", {}),
        manifest(version, "ServiceImport", "web", imported, spec={"type": "ClusterSetIP", "ports": ports}),
        manifest("v1", "Service", "derived-web", imported, spec={"ports": ports}),
        manifest("coordination.k8s.io/v1", "Lease", "edge-agent", {}),
    )
    for claim in claims:  # No controller runs that would remove the finalizer.
        path = f"persistentvolumeclaims/{claim['metadata']['name']}"
        await test_fleet.request("ap", "PATCH", path, {"metadata": {"finalizers": None}})
