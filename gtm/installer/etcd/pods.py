# SPDX-License-Identifier: Apache-2.0
"""Builds the one-off pods that work on an etcd member's volume. It contacts no cluster.

Only these pods ever get `--force-new-cluster`. The StatefulSet and the Helm values never do, so no restart,
upgrade or rollback can repeat a takeover.
"""

import inspect
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from importlib.resources import files
from pathlib import Path
from typing import Self

from gtm.installer.cluster import MANAGED_BY_LABEL, Manifest
from gtm.installer.etcd.marker import unmarked_dir
from gtm.installer.etcd_members import PEER_PORT
from gtm.installer.releases import MANAGER
from gtm.installer.values import ETCD_CLIENT_PORT
from gtm.runtime.files.atomic import sync_to_disk

STATEFUL_SET = f"{MANAGER.name}-etcd"
MEMBER_POD = f"{STATEFUL_SET}-0"
ISOLATED_POD = f"{STATEFUL_SET}-isolated"
JOINING_POD = f"{STATEFUL_SET}-joining"
VOLUME_POD = f"{STATEFUL_SET}-volume"
VOLUME_CLAIM = f"data-{MEMBER_POD}"
VOLUME_CONTAINER = "volume"
_GTM_CONTAINERS = ("tools", "manager", "dns", "sync", "agent")
"""The charts' containers whose images can run the file operations, in order of preference."""
_REQUESTS = {"cpu": "50m", "memory": "64Mi"}
"""The one-off pods request little, because they must fit on the node beside the member's regular pod."""


@dataclass(frozen=True, slots=True)
class MemberTemplate:
    """A site's StatefulSets. File operations use one of gtm's images, because etcd's has no shell."""

    etcd: Manifest
    manager: Manifest
    node_name: str = ""
    """The node of the one-off pods. By default, the scheduler chooses it."""
    tool_image: str = ""
    etcd_image: str = ""

    def on_node(self, node_name: str, pods: Iterable[Manifest]) -> Self:
        """Use the images that these pods have started on a node. The registry may be at the lost site."""
        images: dict[str, str] = {}
        for pod in pods:
            statuses = pod["status"].get("containerStatuses", ()) if node_of(pod) == node_name else ()
            pulled = {status["name"] for status in statuses if status.get("imageID")}
            images |= {
                item["name"]: item["image"] for item in pod["spec"]["containers"] if item["name"] in pulled
            }
        tool_image = next((images[name] for name in _GTM_CONTAINERS if name in images), "")
        return replace(self, node_name=node_name, tool_image=tool_image, etcd_image=images.get("etcd", ""))

    @property
    def flags(self) -> dict[str, str]:
        """etcd's flags. A flag without a value has an empty one."""
        parts = (argument.partition("=") for argument in _container(self.etcd)["args"])
        return {flag: value for flag, _, value in parts}

    def isolated_pod(self, new_cluster_token: str = "") -> Manifest:
        """Return a cluster of one that only a port-forward reaches. With a token, it starts empty."""
        flags = self.flags | {
            "--listen-peer-urls": f"https://127.0.0.1:{PEER_PORT}",
            # While it replays its log, the member dials its old peers, and exits if they have removed it.
            "--peer-trusted-ca-file": "/dev/null",
            # The member waits for one election timeout before it elects itself.
            "--heartbeat-interval": "100",
            "--election-timeout": "500",
        }
        if new_cluster_token:
            prepare = self.data_command("set-aside", new_cluster_token)
            flags["--initial-cluster"] = f"{flags['--name']}={flags['--initial-advertise-peer-urls']}"
            flags["--initial-cluster-state"] = "new"
            flags["--initial-cluster-token"] = new_cluster_token
        else:
            prepare = self.data_command("commit-log")
            flags["--force-new-cluster"] = ""
            flags["--snapshot-count"] = "1"  # Later starts must not replay the old membership.
        return self._etcd_pod(ISOLATED_POD, flags, prepare)

    def joining_pod(self, peer_urls: Mapping[str, str], label: str) -> Manifest:
        """Return an empty member of this cluster. Once it has data, etcd ignores the `--initial-*` flags."""
        flags = self.flags | {
            "--initial-advertise-peer-urls": peer_urls[self.flags["--name"]],
            "--initial-cluster": ",".join(f"{name}={url}" for name, url in peer_urls.items()),
            "--initial-cluster-state": "existing",
        }
        pod = self._etcd_pod(JOINING_POD, flags, self.data_command("set-aside", label))
        # The leader sends the data through etcd's Service. A StatefulSet adopts no pod without an ordinal.
        pod["metadata"]["labels"] |= self.etcd["spec"]["selector"]["matchLabels"]
        return pod

    def volume_pod(self, node_name: str | None) -> Manifest:
        """Return an idle pod for `kubectl exec`. A volume that is in use is available on only one node."""
        # The first term also draws the member's next pod to this node, which has the volume and the image.
        terms = [_same_node_as(self.etcd, weight=100), _same_node_as(self.manager, weight=50)]
        affinity = self.etcd["spec"]["template"]["spec"].get("affinity", {}) | {
            "podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}
        }
        idle = self._tool(self.marker_command("idle"))
        return self._pod(
            VOLUME_POD, {"containers": [idle], "nodeName": node_name or "", "affinity": affinity}
        )

    def volume_claim(self) -> Manifest:
        return {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": VOLUME_CLAIM, "labels": self.etcd["spec"]["selector"]["matchLabels"]},
            "spec": self.etcd["spec"]["volumeClaimTemplates"][0]["spec"],
        }

    def data_command(self, action: str, *arguments: str) -> list[str]:
        return [*_python_command("gtm.takeover", "data_dir.py"), action, self.flags["--data-dir"], *arguments]

    def marker_command(self, action: str) -> list[str]:
        return [*_python_command("gtm.installer.etcd", "marker.py"), action, self.flags["--data-dir"]]

    def owned_metadata(self, name: str) -> Manifest:
        """Return the metadata of an object that Kubernetes deletes when gtm is uninstalled."""
        owner = {key: self.manager["metadata"][key] for key in ("name", "uid")}
        return {"name": name, "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", **owner}]}

    def _etcd_pod(self, name: str, flags: dict[str, str], prepare: list[str]) -> Manifest:
        flags = flags | {
            "--data-dir": str(unmarked_dir(Path(flags["--data-dir"]))),
            "--listen-client-urls": f"https://127.0.0.1:{ETCD_CLIENT_PORT}",
        }
        etcd = {key: value for key, value in _container(self.etcd).items() if not key.endswith("Probe")}
        etcd |= {
            "args": [f"{flag}={value}" if value else flag for flag, value in flags.items()],
            "image": self.etcd_image or etcd["image"],
            "imagePullPolicy": "IfNotPresent",
            "resources": etcd.get("resources", {}) | {"requests": _REQUESTS},
            "terminationMessagePolicy": "FallbackToLogsOnError",
        }
        steps = [self._tool(prepare), self._tool(self.marker_command("link")) | {"name": "link"}]
        return self._pod(name, {"initContainers": steps, "containers": [etcd], "nodeName": self.node_name})

    def _tool(self, command: list[str]) -> Manifest:
        etcd, manager = _container(self.etcd), _container(self.manager)
        limits = etcd.get("resources", {}).get("limits", {}) | {
            "memory": "512Mi"
        }  # A quota may require them.
        return {
            "name": VOLUME_CONTAINER,
            "image": self.tool_image or manager["image"],
            "imagePullPolicy": "IfNotPresent",
            "command": command,
            "resources": {"requests": _REQUESTS, "limits": limits},
            "securityContext": etcd["securityContext"],
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "volumeMounts": [mount for mount in etcd["volumeMounts"] if mount["name"] == "data"],
        }

    def _pod(self, name: str, fields: Manifest) -> Manifest:
        template = self.etcd["spec"]["template"]
        # Another component keeps the pod out of etcd's Service and StatefulSet.
        labels = template["metadata"]["labels"] | {"app.kubernetes.io/component": "etcd-recovery"}
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": VOLUME_CLAIM}}
        return {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": self.owned_metadata(name) | {"labels": labels | MANAGED_BY_LABEL},
            "spec": {
                **template["spec"],
                **fields,
                "restartPolicy": "Never",
                "volumes": [*template["spec"]["volumes"], volume],
            },
        }


def node_of(pod: Manifest) -> str:
    return str(pod["spec"].get("nodeName", ""))


def _same_node_as(stateful_set: Manifest, weight: int) -> Manifest:
    term = {"labelSelector": stateful_set["spec"]["selector"], "topologyKey": "kubernetes.io/hostname"}
    return {"weight": weight, "podAffinityTerm": term}


def _container(stateful_set: Manifest) -> Manifest:
    return dict(stateful_set["spec"]["template"]["spec"]["containers"][0])


def _python_command(package: str, file_name: str) -> list[str]:
    """Include the source and its helper, because the pod's image can be of another release."""
    source = files(package).joinpath(file_name).read_text(encoding="utf-8")
    helper = f"import os\n{inspect.getsource(sync_to_disk)}"
    return ["python", "-c", source.replace(f"from {sync_to_disk.__module__} import sync_to_disk\n", helper)]
