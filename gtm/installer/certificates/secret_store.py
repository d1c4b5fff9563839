# SPDX-License-Identifier: Apache-2.0
"""Reads and writes Secrets in all clusters. Their content travels only on kubectl's input and output."""

import base64
import json
from collections.abc import Callable, Collection, Sequence

from gtm.installer.certificates.desired import FleetSecrets, SecretData
from gtm.installer.certificates.inventory import ClusterSecretRef
from gtm.installer.cluster import MANAGED_BY_LABEL, ClusterClient, CommandFailed, Manifest, in_parallel
from gtm.renewal.ca_secret import KEY as CA_KEY

_WRITE_ATTEMPTS = 5
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


class SecretStore:
    """A fixed set of Secrets. Every method raises CommandFailed."""

    def __init__(self, clusters: Sequence[ClusterClient], secrets: Collection[ClusterSecretRef]) -> None:
        self._clusters = clusters
        self._secrets = secrets

    async def read(self) -> FleetSecrets:
        """Return the Secrets that exist."""
        return _decode(await self._read_manifests())

    async def update(self, compute_secrets: Callable[[FleetSecrets], FleetSecrets]) -> None:
        """Write the computed Secrets, and start again if a renewal job changes a Secret meanwhile."""
        for attempts_left in reversed(range(_WRITE_ATTEMPTS)):
            try:
                await self._update_once(compute_secrets)
            except CommandFailed as error:
                if "(Conflict)" not in error.stderr or not attempts_left:
                    raise
            else:
                return

    async def _update_once(self, compute_secrets: Callable[[FleetSecrets], FleetSecrets]) -> None:
        stored = await self._read_manifests()
        changed = {}
        for secret, data in compute_secrets(_decode(stored)).items():
            manifest = _build_manifest(secret.name, data, stored.get(secret, {}))
            if manifest != stored.get(secret):
                changed[secret] = manifest
        # CA keys come first, so that an interruption never leaves a certificate whose CA is lost.
        # They are written in a fixed order, so that of two concurrent installers only one proceeds.
        for secret in [secret for secret, manifest in changed.items() if CA_KEY in manifest["data"]]:
            await self._write({secret: changed.pop(secret)})
        await self._write(changed)

    async def _read_manifests(self) -> dict[ClusterSecretRef, Manifest]:
        async def read_cluster(cluster: ClusterClient) -> list[Manifest]:
            names = [secret.name for secret in self._secrets if secret.cluster == cluster.name]
            if not names:
                return []
            output = await cluster.kubectl("get", "secrets", *names, "--ignore-not-found", "--output=json")
            if not output.strip():
                return []
            result = json.loads(output)
            return list(result.get("items", [result]))

        return {
            ClusterSecretRef(cluster, manifest["metadata"]["name"]): manifest
            for cluster, manifests in (await in_parallel(self._clusters, read_cluster)).items()
            for manifest in manifests
        }

    async def _write(self, manifests: dict[ClusterSecretRef, Manifest]) -> None:
        async def write_cluster(cluster: ClusterClient) -> None:
            by_verb: dict[str, list[Manifest]] = {}
            for secret, manifest in manifests.items():
                if secret.cluster == cluster.name:
                    verb = "replace" if "resourceVersion" in manifest["metadata"] else "create"
                    by_verb.setdefault(verb, []).append(manifest)
            for verb, items in by_verb.items():
                content = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
                await cluster.kubectl(verb, "--filename=-", "--validate=false", stdin=content)

        await in_parallel(self._clusters, write_cluster)


def _decode(manifests: dict[ClusterSecretRef, Manifest]) -> FleetSecrets:
    return {
        secret: {key: base64.b64decode(value) for key, value in manifest.get("data", {}).items()}
        for secret, manifest in manifests.items()
    }


def _build_manifest(secret_name: str, data: SecretData, stored_manifest: Manifest) -> Manifest:
    metadata = stored_manifest.get("metadata", {}) | {"name": secret_name}
    metadata["labels"] = metadata.get("labels", {}) | MANAGED_BY_LABEL
    if annotations := metadata.get("annotations"):
        # `kubectl apply` leaves a copy of the private key in this annotation.
        metadata["annotations"] = {key: text for key, text in annotations.items() if key != _LAST_APPLIED}
    encoded = {key: base64.b64encode(value).decode() for key, value in data.items()}
    return stored_manifest | {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": encoded}
