# SPDX-License-Identifier: Apache-2.0
"""Checks which certificates a fleet's pods and gateways use, and restarts etcd, during a root rotation."""

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from functools import partial

from gtm.api.client import ApiClient
from gtm.federation.bundle import parse_bundle
from gtm.federation.svid import chains_to_anchor, load_certificate, load_pem_chain
from gtm.installer.certificates.inventory import ClusterSecretRef, clusters_with_sidecars
from gtm.installer.cluster import ClusterClient, CommandFailed, Manifest, Progress, in_parallel
from gtm.installer.fleet_file import FleetFile
from gtm.installer.releases import MANAGER
from gtm.installer.workloads import wait_for_workloads
from gtm.model.errors import GtmError
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import BUNDLE, CHAIN

_ETCD_SELECTOR = f"app.kubernetes.io/instance={MANAGER.name},app.kubernetes.io/component=etcd"
# etcd's image has no `cat`. Its pods get the current Secret when they restart.
_POD_SELECTOR = "app.kubernetes.io/part-of=gtm,app.kubernetes.io/component notin (etcd,bootstrap)"
_BUNDLE_ANNOTATION = "gtm.internal/trust-bundle"


@dataclass(frozen=True, slots=True)
class KubernetesConsumers:
    """Implements `gtm.installer.certificates.rotation.CertificateConsumers`."""

    fleet: FleetFile
    clusters: Sequence[ClusterClient]
    open_api: Callable[[], AbstractAsyncContextManager[ApiClient]]
    """Connects with the current operator identity, which changes at each stage."""
    progress: Progress
    timeout_s: float

    async def find_outdated(self, expected_ca_by_secret: Mapping[ClusterSecretRef, CaSecret]) -> str:
        problem_by_cluster = await in_parallel(
            self.clusters, partial(_find_outdated_pod, expected_ca_by_secret)
        )
        if any(problem_by_cluster.values()):
            return "; ".join(filter(None, problem_by_cluster.values()))
        try:
            async with self.open_api() as api:
                return await find_outdated_gateway(api, expected_ca_by_secret.values())
        except GtmError as error:
            return str(error)

    async def restart_etcd(self, ca: CaSecret) -> None:
        members = [cluster for cluster in self.clusters if cluster.spec in self.fleet.etcd_clusters]
        wait = partial(
            wait_for_workloads,
            label_selector=_ETCD_SELECTOR,
            timeout_s=self.timeout_s,
            progress=self.progress,
        )
        annotations = {_BUNDLE_ANNOTATION: _bundle_digest(ca)}
        patch = json.dumps({"spec": {"template": {"metadata": {"annotations": annotations}}}})
        await in_parallel(members, wait)
        for cluster in members:
            self.progress(f"  {cluster.name}: restarting etcd with the new trust bundle")
            await cluster.kubectl("patch", "statefulset", f"{MANAGER.name}-etcd", f"--patch={patch}")
            await in_parallel(members, wait)


async def find_outdated_gateway(api: ApiClient, ca_secrets: Iterable[CaSecret]) -> str:
    """Describe a trust bundle that has not reached all gateways, or return ''. Raises GtmError."""
    for domain, roots in {ca.trust_domain: ca.roots for ca in ca_secrets}.items():
        published = parse_bundle((await api.get(f"bundles/{domain}"))["bundle"], domain)
        if set(map(load_certificate, published.x509_authorities)) != set(roots):
            return f"the managers do not have the new trust bundle of {domain} yet"
    for gateway in await api.get("gateways"):
        if gateway["state"] != "SYNCED":
            return f"cluster {gateway['cluster']}: gateway {gateway['gateway']} is {gateway['state']}"
    return ""


async def list_unmanaged_consumers(fleet: FleetFile, api: ApiClient) -> list[str]:
    """Return the known users of the roots that a rotation cannot update. Raises GtmError."""
    consumers = ["the existing etcd"] if fleet.etcd else []
    consumers += [f"the sidecars in cluster {cluster}" for cluster in clusters_with_sidecars(fleet)]
    listed = {cluster.name for cluster in fleet.clusters}
    for resource in await api.get("documents"):
        name = resource["metadata"]["name"]
        if resource["kind"] == "Federation":
            consumers.append(f"federation partner {name}")
        elif resource["kind"] == "Cluster" and name not in listed:
            consumers.append(f"cluster {name} (not in the fleet file)")
    return consumers


def is_mount_current(chain_and_bundle: bytes, ca: CaSecret) -> bool:
    """Return whether an identity's concatenated `tls.crt` and `ca.crt` match the CA's stage."""
    certificates = load_pem_chain(chain_and_bundle)
    roots = tuple(certificate for certificate in certificates if certificate.issuer == certificate.subject)
    chain = [certificate for certificate in certificates if certificate not in roots]
    return roots == ca.roots and chains_to_anchor(chain, ca.roots[:1])


async def _find_outdated_pod(
    expected_ca_by_secret: Mapping[ClusterSecretRef, CaSecret], cluster: ClusterClient
) -> str:
    """A kubelet updates a mounted Secret some time after the write, so this reads the pods' files."""
    flags = (f"--selector={_POD_SELECTOR}", "--field-selector=status.phase=Running")
    for pod in await cluster.list_objects("pods", *flags):
        name = pod["metadata"]["name"]
        for container, secret, path in _secret_mounts(pod):
            ca = expected_ca_by_secret.get(ClusterSecretRef(cluster.name, secret))
            if ca is None:
                continue
            files = (f"{path}/{CHAIN}", f"{path}/{BUNDLE}")
            output = await cluster.kubectl("exec", name, f"--container={container}", "--", "cat", *files)
            if not is_mount_current(output.encode(), ca):
                await _refresh_volumes(cluster, ca)
                return f"cluster {cluster.name}: pod {name} does not have the new Secret {secret} yet"
    return ""


async def _refresh_volumes(cluster: ClusterClient, ca: CaSecret) -> None:
    """A changed annotation makes the kubelet update a pod's volumes now, instead of at its next sync."""
    annotation = f"{_BUNDLE_ANNOTATION}={_bundle_digest(ca)}"
    with suppress(CommandFailed):  # Without the permission to patch pods, the rotation is only slower.
        await cluster.kubectl("annotate", "pods", f"--selector={_POD_SELECTOR}", "--overwrite", annotation)


def _bundle_digest(ca: CaSecret) -> str:
    return hashlib.sha256(ca.bundle_pem).hexdigest()


def _secret_mounts(pod: Manifest) -> Iterator[tuple[str, str, str]]:
    """Yield the container, the Secret's name and the path of each mounted Secret."""
    volumes = pod["spec"].get("volumes", ())
    secrets = {volume["name"]: volume["secret"]["secretName"] for volume in volumes if "secret" in volume}
    for container in pod["spec"]["containers"]:
        for mount in container.get("volumeMounts", ()):
            if mount["name"] in secrets:
                yield container["name"], secrets[mount["name"]], mount["mountPath"]
