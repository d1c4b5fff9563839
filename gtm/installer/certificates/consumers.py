# SPDX-License-Identifier: Apache-2.0
"""Checks which certificates a fleet's pods and gateways use, and restarts etcd, during a root rotation."""

import hashlib
import json
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from functools import partial

from gtm.api.client import ApiClient
from gtm.federation.bundle import parse_bundle
from gtm.identity.svid import chains_to_anchor, load_certificate, load_pem_chain
from gtm.installer.certificates.existing_etcd import require_etcd_accepts
from gtm.installer.certificates.injected_pods import SidecarRoots, list_fixed_bundles, update_injected_pods
from gtm.installer.certificates.inventory import ClusterSecretRef, clusters_with_sidecars
from gtm.installer.certificates.sidecar_trust import publish_sidecar_bundles
from gtm.installer.cluster import (
    ClusterClient,
    CommandFailed,
    Manifest,
    Progress,
    cluster_clients,
    in_parallel,
)
from gtm.installer.fleet_file import FleetFile
from gtm.installer.releases import AGENT, MANAGER
from gtm.installer.values import SIDECAR_CA_SECRET, agent_values
from gtm.installer.workloads import wait_for_workloads
from gtm.model.errors import GtmError
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import BUNDLE, CHAIN

# Argo CD can replace the label `instance`, and a selector that matches nothing would wait for no member.
_ETCD_SELECTOR = f"app.kubernetes.io/name={MANAGER.chart},app.kubernetes.io/component=etcd"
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
    _verified_pods_by_bundles: dict[bytes, set[str]] = field(default_factory=dict, init=False)

    async def find_outdated(self, expected_ca_by_secret: Mapping[ClusterSecretRef, CaSecret]) -> str:
        return (
            await self._find_in_clusters(partial(_find_outdated_pod, expected_ca_by_secret))
            or await self._update_gateways(expected_ca_by_secret)
            or await self._find_in_clusters(partial(self._update_sidecars, expected_ca_by_secret))
        )

    async def _find_in_clusters(self, find: Callable[[ClusterClient], Awaitable[str]]) -> str:
        return "; ".join(filter(None, (await in_parallel(self.clusters, find)).values()))

    async def _update_gateways(self, ca_by_secret: Mapping[ClusterSecretRef, CaSecret]) -> str:
        fleet_cas = [ca for secret, ca in ca_by_secret.items() if secret.name != SIDECAR_CA_SECRET]
        bundles = {
            secret.cluster: ca.bundle_pem.decode()
            for secret, ca in ca_by_secret.items()
            if secret.name == SIDECAR_CA_SECRET
        }
        try:
            async with self.open_api() as api:
                if bundles and await publish_sidecar_bundles(self.fleet, bundles, api, self.progress):
                    return "the gateways do not have the sidecars' new roots yet"
                return await find_outdated_gateway(api, fleet_cas)
        except GtmError as error:
            return str(error)

    async def _update_sidecars(
        self, ca_by_secret: Mapping[ClusterSecretRef, CaSecret], cluster: ClusterClient
    ) -> str:
        if cluster.name not in clusters_with_sidecars(self.fleet):
            return ""
        cas = {ca.trust_domain: ca for ca in ca_by_secret.values()}
        roots = SidecarRoots(
            cas.get(self.fleet.trust_domain(cluster.name)),
            cas.get(self.fleet.sidecar_trust_domain(cluster.name)),
        )
        return await update_injected_pods(
            cluster, roots, self._verified_pods_by_bundles.setdefault(roots.bundles, set())
        )

    async def try_on_etcd(self, next_ca: CaSecret) -> None:
        if self.fleet.etcd:
            await require_etcd_accepts(self.fleet.etcd, self.clusters, next_ca)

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
    for client in cluster_clients(fleet):
        if client.name in clusters_with_sidecars(fleet):
            consumers += await _unmanaged_sidecars(fleet, client)
    listed = {cluster.name for cluster in fleet.clusters}
    for resource in await api.get("documents"):
        name = resource["metadata"]["name"]
        if resource["kind"] == "Federation":
            consumers.append(f"federation partner {name}")
        elif resource["kind"] == "Cluster" and name not in listed:
            consumers.append(f"cluster {name} (not in the fleet file)")
    return consumers


async def _unmanaged_sidecars(fleet: FleetFile, cluster: ClusterClient) -> list[str]:
    values = AGENT.with_defaults(agent_values(fleet, cluster.spec, {}))
    description = f"the sidecars in cluster {cluster.name}"
    if not values["injection"]["enabled"] or values["agent"]["settings"].get("sidecars", {}).get("workloads"):
        return [description]
    fixed = await list_fixed_bundles(cluster)
    return [f"{description} with a fixed trust bundle ({len(fixed)}, such as {fixed[0]})"] if fixed else []


def is_mount_current(chain_and_bundle: bytes, ca: CaSecret) -> bool:
    """Return whether an identity's concatenated `tls.crt` and `ca.crt` match the CA's stage."""
    certificates = load_pem_chain(chain_and_bundle)
    if tuple(certificates) == (ca.roots[0], *ca.roots):  # The sidecars' CA has its signing root in `tls.crt`.
        return True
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
