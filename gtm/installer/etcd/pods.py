# SPDX-License-Identifier: Apache-2.0
"""Builds the one-off pods that work on an etcd member's volume. It contacts no cluster.

Only these pods ever get `--force-new-cluster`. The StatefulSet and the Helm values never do, so no restart,
upgrade or rollback can repeat a takeover.
"""

from dataclasses import dataclass
from importlib.resources import files

from gtm.installer.cluster import MANAGED_BY_LABEL, Manifest
from gtm.installer.etcd_members import PEER_PORT
from gtm.installer.releases import MANAGER
from gtm.installer.values import ETCD_CLIENT_PORT

STATEFUL_SET = f"{MANAGER.name}-etcd"
MEMBER_POD = f"{STATEFUL_SET}-0"
ISOLATED_POD = f"{STATEFUL_SET}-isolated"
VOLUME_POD = f"{STATEFUL_SET}-volume"
VOLUME_CLAIM = f"data-{MEMBER_POD}"
VOLUME_CONTAINER = "volume"
_VOLUME_POD_LIFETIME_S = 900


@dataclass(frozen=True, slots=True)
class MemberTemplate:
    """A site's StatefulSets. File operations use the manager's image, because etcd's has no shell."""

    etcd: Manifest
    manager: Manifest

    @property
    def flags(self) -> dict[str, str]:
        """etcd's flags. A flag without a value has an empty one."""
        parts = (argument.partition("=") for argument in _container(self.etcd)["args"])
        return {flag: value for flag, _, value in parts}

    def isolated_pod(self, new_cluster_token: str = "") -> Manifest:
        """Return a cluster of one that only a port-forward reaches. With a token, it starts empty."""
        flags = self.flags | {
            "--listen-client-urls": f"https://127.0.0.1:{ETCD_CLIENT_PORT}",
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
        etcd = {key: value for key, value in _container(self.etcd).items() if not key.endswith("Probe")}
        etcd["args"] = [f"{flag}={value}" if value else flag for flag, value in flags.items()]
        etcd["terminationMessagePolicy"] = "FallbackToLogsOnError"
        return self._pod(ISOLATED_POD, {"initContainers": [self._tool(prepare)], "containers": [etcd]})

    def volume_pod(self, node_name: str | None) -> Manifest:
        """Return an idle pod for `kubectl exec`. A volume that is in use is available on only one node."""
        idle = self._tool(["sleep", str(_VOLUME_POD_LIFETIME_S)])
        return self._pod(VOLUME_POD, {"containers": [idle], "nodeName": node_name or ""})

    def volume_claim(self) -> Manifest:
        return {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": VOLUME_CLAIM, "labels": self.etcd["spec"]["selector"]["matchLabels"]},
            "spec": self.etcd["spec"]["volumeClaimTemplates"][0]["spec"],
        }

    def data_command(self, action: str, *arguments: str) -> list[str]:
        """Return a call of gtm.recovery.data_dir that includes its source, which an older image lacks."""
        source = files("gtm.recovery").joinpath("data_dir.py").read_text(encoding="utf-8")
        return ["python", "-c", source, action, self.flags["--data-dir"], *arguments]

    def owned_metadata(self, name: str) -> Manifest:
        """Return the metadata of an object that Kubernetes deletes when gtm is uninstalled."""
        owner = {key: self.manager["metadata"][key] for key in ("name", "uid")}
        return {"name": name, "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", **owner}]}

    def _tool(self, command: list[str]) -> Manifest:
        etcd, manager = _container(self.etcd), _container(self.manager)
        return {
            "name": VOLUME_CONTAINER,
            "image": manager["image"],
            "imagePullPolicy": "IfNotPresent",  # The registry may be at the lost site.
            "command": command,
            "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}},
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


def _container(stateful_set: Manifest) -> Manifest:
    return dict(stateful_set["spec"]["template"]["spec"]["containers"][0])
