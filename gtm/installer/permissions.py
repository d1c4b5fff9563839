# SPDX-License-Identifier: Apache-2.0
"""Asks an API server whether the user may install or remove gtm. It stores nothing in the cluster."""

import json
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from gtm.installer.cluster import ClusterClient, CommandFailed, Manifest

_CLUSTER_SCOPED = frozenset(
    {
        "*",
        "clusterrolebindings",
        "clusterroles",
        "customresourcedefinitions",
        "mutatingwebhookconfigurations",
        "namespaces",
        "nodes",
        "storageclasses",
    }
)
_CRDS = "customresourcedefinitions.apiextensions.k8s.io"
_INSTALL_VERBS = {
    _CRDS: "list create patch",
    "deployments.apps": "list",
    "jobs.batch": "get list create patch delete",
    "namespaces": "get create patch",
    "nodes": "list",
    "persistentvolumeclaims": "get list",
    "pods": "get list create delete",
    "pods/exec": "create",
    "pods/log": "get",
    "pods/portforward": "create",
    "secrets": "get list create update delete",
    "services": "list",
    "statefulsets.apps": "list",
    "storageclasses.storage.k8s.io": "list",
}
_UNINSTALL_VERBS = {
    _CRDS: "list delete",
    "jobs.batch": "delete",
    "leases.coordination.k8s.io": "delete",
    "namespaces": "get delete",
    "persistentvolumeclaims": "list delete",
    "pods": "list",
    "secrets": "get list update delete",
    "statefulsets.apps": "list",
}


class InstallerPermission(NamedTuple):
    verb: str
    resource: str
    """`plural[.group][/subresource]`, as kubectl writes it."""


async def install_permission_errors(cluster: ClusterClient, manifests: Sequence[Manifest]) -> list[str]:
    if await _is_cluster_admin(cluster):
        return []
    chart_verbs = [(_rbac_resource_type(manifest), "get create patch delete") for manifest in manifests]
    errors = await _permission_errors(cluster, [*chart_verbs, *_INSTALL_VERBS.items()])
    return errors or await _escalation_errors(cluster, manifests)


async def uninstall_permission_errors(cluster: ClusterClient, manifests: Sequence[Manifest]) -> list[str]:
    if await _is_cluster_admin(cluster):
        return []
    chart_verbs = [(_rbac_resource_type(manifest), "delete") for manifest in manifests]
    return await _permission_errors(cluster, [*chart_verbs, *_UNINSTALL_VERBS.items()])


async def _is_cluster_admin(cluster: ClusterClient) -> bool:
    return not await _denied_permissions(cluster, [InstallerPermission("*", "*.*")])


async def _permission_errors(
    cluster: ClusterClient, resource_and_verb_list_pairs: Iterable[tuple[str, str]]
) -> list[str]:
    required = {
        InstallerPermission(verb, resource)
        for resource, verbs in resource_and_verb_list_pairs
        for verb in verbs.split()
    }
    denied_verbs = defaultdict[str, list[str]](list)
    for verb, resource in await _denied_permissions(cluster, sorted(required)):
        denied_verbs[resource].append(verb)
    if not denied_verbs:
        return []
    listing = "".join(
        f"\n  {resource}: {', '.join(verbs)}" for resource, verbs in sorted(denied_verbs.items())
    )
    return [f"your user lacks these permissions. Grant them, or use a cluster-admin's context:{listing}"]


async def _escalation_errors(cluster: ClusterClient, manifests: Sequence[Manifest]) -> list[str]:
    """Kubernetes lets users grant only the permissions that they hold. A dry run applies that rule."""
    roles = [manifest for manifest in manifests if manifest["kind"] == "ClusterRole"]
    if not roles:
        return []
    try:
        await cluster.kubectl(
            "apply", "--dry-run=server", "--validate=false", "--filename=-", stdin=_to_list_json(roles)
        )
    except CommandFailed as error:
        return [f"your user may not grant the permissions that gtm's pods need: {error.stderr}"]
    return []


async def _denied_permissions(
    cluster: ClusterClient, permissions: Sequence[InstallerPermission]
) -> list[InstallerPermission]:
    reviews = _to_list_json([_access_review(permission, cluster.namespace) for permission in permissions])
    template = '--output=jsonpath={.status.allowed}{"\\n"}'
    output = await cluster.kubectl("create", "--filename=-", "--validate=false", template, stdin=reviews)
    results = zip(permissions, output.split(), strict=True)
    return [permission for permission, allowed in results if allowed != "true"]


def _access_review(permission: InstallerPermission, fleet_namespace: str) -> Manifest:
    resource, _, subresource = permission.resource.partition("/")
    plural, _, group = resource.partition(".")
    attributes = {
        "verb": permission.verb,
        "group": group,
        "resource": plural,
        "subresource": subresource,
        "namespace": "" if plural in _CLUSTER_SCOPED else fleet_namespace,
    }
    return {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    }


def _rbac_resource_type(manifest: Manifest) -> str:
    kind = manifest["kind"].lower()
    plural = f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}s"
    group = manifest["apiVersion"].rpartition("/")[0]
    return f"{plural}.{group}" if group else plural


def _to_list_json(manifests: Sequence[Manifest]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests})
