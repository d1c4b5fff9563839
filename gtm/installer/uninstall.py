# SPDX-License-Identifier: Apache-2.0
"""Removes gtm from one cluster. Every step can be repeated, and objects of other owners stay."""

from gtm.installer.cluster import MANAGED_BY_LABEL, ClusterClient, CommandFailed, Manifest
from gtm.installer.cluster_dns.forwarding import remove_forwarding
from gtm.installer.polling import wait_until_clear
from gtm.installer.releases import AGENT, MANAGER
from gtm.installer.state import RECORD_NAME

_TIMEOUT_S = 900.0
_INSTALLER_OBJECTS = "--selector=" + ",".join(f"{key}={value}" for key, value in MANAGED_BY_LABEL.items())
_RELEASE_OBJECTS = (
    f"--selector=app.kubernetes.io/name in ({MANAGER.chart},{AGENT.chart}),"
    f"app.kubernetes.io/instance in ({MANAGER.name},{AGENT.name})"
)
_IMPORTED_OBJECTS = "--selector=gtm.internal/imported=true"
_SERVICE_IMPORTS = "serviceimports.multicluster.x-k8s.io"
_DERIVED_RESOURCES = frozenset({"endpoints", "events", "events.events.k8s.io", "pods.metrics.k8s.io"})
_DEFAULT_OBJECTS = frozenset({"configmap/kube-root-ca.crt", "serviceaccount/default"})


async def uninstall_cluster(cluster: ClusterClient, *, delete_data: bool, delete_keys: bool) -> list[str]:
    """Return the objects that remain, as `kind/name`. Raises InstallError."""
    await remove_forwarding(cluster)
    for release in (AGENT, MANAGER):
        try:
            await cluster.helm("uninstall", release.name, "--no-hooks")
        except CommandFailed as error:
            if "release: not found" not in error.stderr:
                raise
        else:
            # With the values of `--render`, Helm keeps the load balancers.
            await _delete(
                cluster, "services", f"{_RELEASE_OBJECTS},app.kubernetes.io/instance={release.name}"
            )
    await _delete(cluster, f"job/{MANAGER.name}-bootstrap")
    # A running agent would create its imports and its Lease again.
    await _wait_until_gone(cluster, "pods,services", _RELEASE_OBJECTS)
    await _delete_webhook(cluster)
    # All volumes but etcd's are caches. Before Kubernetes 1.27, they outlive their StatefulSets.
    volumes = _RELEASE_OBJECTS if delete_data else f"{_RELEASE_OBJECTS},app.kubernetes.io/component!=etcd"
    await _delete(cluster, "persistentvolumeclaims", volumes)
    await _wait_until_gone(cluster, "persistentvolumeclaims", volumes)
    if delete_keys:
        await _delete(cluster, "secrets", _INSTALLER_OBJECTS)
    kept_crds = await _delete_shared_objects(cluster)
    await _delete(cluster, f"lease/{AGENT.name}-agent", f"configmap/{RECORD_NAME}")
    return [*await _delete_namespace_if_empty(cluster), *kept_crds]


async def _delete_webhook(cluster: ClusterClient) -> None:
    """The webhook outlives a deleted namespace, and without an agent it rejects the pods that it selects."""
    try:
        await _delete(cluster, f"mutatingwebhookconfiguration/zz-{cluster.namespace}-{AGENT.name}-injection")
    except CommandFailed as error:
        if "Forbidden" not in error.stderr:  # A fleet without sidecars does not need this permission.
            raise


async def _delete_shared_objects(cluster: ClusterClient) -> list[str]:
    """Delete the imports and the unused CRDs, unless another installation exists. Return the kept CRDs."""
    labelled = await _names(cluster, "customresourcedefinitions", _INSTALLER_OBJECTS)
    all_crds = await _names(cluster, "customresourcedefinitions")
    # Helm creates gtm's own CRDs without the installer's label, and never deletes them.
    crds = [crd for crd in all_crds if crd in labelled or crd.endswith(".gtm.internal")]
    if await _names(cluster, "statefulsets", "--all-namespaces", "--selector=app.kubernetes.io/part-of=gtm"):
        return crds
    if await cluster.get("customresourcedefinition", _SERVICE_IMPORTS):
        everywhere = ("--namespace=", "--all-namespaces")  # `kubectl delete` enforces the fleet's namespace.
        await _delete(cluster, f"{_SERVICE_IMPORTS},services,endpointslices", *everywhere, _IMPORTED_OBJECTS)
    # Deleting a CRD would delete the users' objects, such as their ServiceExports.
    in_use = [crd for crd in crds if await _names(cluster, crd.partition("/")[2], "--all-namespaces")]
    if unused := [crd for crd in crds if crd not in in_use]:
        await cluster.kubectl("delete", *unused, "--ignore-not-found")
    return in_use


async def _delete_namespace_if_empty(cluster: ClusterClient) -> list[str]:
    """Delete an empty namespace that the installer created. Otherwise, return it with its contents."""
    namespace = await cluster.get("namespace", cluster.namespace)
    if namespace is None or "deletionTimestamp" in namespace["metadata"]:
        return []
    name = f"namespace/{cluster.namespace}"
    try:
        resources = await cluster.kubectl("api-resources", "--namespaced", "--verbs=list", "--output=name")
        objects = await cluster.list_objects(",".join(sorted(set(resources.split()) - _DERIVED_RESOURCES)))
    except CommandFailed as error:
        return [f"{name} (its contents cannot be listed: {error.stderr.splitlines()[-1]})"]
    contents = {
        f"{item['kind'].lower()}/{item['metadata']['name']}" for item in objects if _is_unowned_and_live(item)
    }
    contents -= _DEFAULT_OBJECTS
    if contents or not MANAGED_BY_LABEL.items() <= namespace["metadata"].get("labels", {}).items():
        return [name, *sorted(contents)]
    await _delete(cluster, name)
    return []


def _is_unowned_and_live(manifest: Manifest) -> bool:
    return not manifest["metadata"].get("ownerReferences") and "deletionTimestamp" not in manifest["metadata"]


async def _wait_until_gone(cluster: ClusterClient, resource_kinds: str, selector_flag: str) -> None:
    async def find_obstacle() -> str:
        names = ", ".join(await _names(cluster, resource_kinds, selector_flag))
        return f"cluster {cluster.name}: not deleted yet: {names}" if names else ""

    fix = "Check their finalizers, their nodes and any GitOps controller, and run the command again."
    await wait_until_clear(find_obstacle, _TIMEOUT_S, lambda _line: None, fix)


async def _names(cluster: ClusterClient, resource_kinds: str, *flags: str) -> list[str]:
    return (await cluster.kubectl("get", resource_kinds, *flags, "--output=name")).split()


async def _delete(cluster: ClusterClient, *arguments: str) -> None:
    await cluster.kubectl("delete", *arguments, "--ignore-not-found", "--wait=false")
