# SPDX-License-Identifier: Apache-2.0
"""Lists a cluster's running managers and DNS nodes, so that a takeover can ask which store they use."""

import shlex
from functools import partial

from gtm.installer.etcd.host import KubernetesHost
from gtm.installer.etcd.pod_control import PodControl
from gtm.installer.etcd.pods import node_of
from gtm.installer.tunnel import port_forward
from gtm.takeover.host import SiteProcess


async def list_processes(host: KubernetesHost) -> list[SiteProcess]:
    cluster, tls = host.cluster, host.root_config.tls
    assert tls is not None
    assert tls.certificate is not None
    control = PodControl(cluster, host.progress)
    processes = []
    for name, pod in (await control.list_pods()).items():
        role = pod["metadata"]["labels"].get("app.kubernetes.io/component")
        if role not in ("manager", "dns") or "deletionTimestamp" in pod["metadata"]:
            continue
        states = {status["name"]: status["state"] for status in pod["status"].get("containerStatuses", ())}
        if "running" not in states.get(role, ()) or await control.is_node_down(node_of(pod)):
            continue
        container = next(item for item in pod["spec"]["containers"] if item["name"] == role)
        port = next(item["containerPort"] for item in container["ports"] if item.get("name") == "api")
        process = SiteProcess(
            name=f"{host.site}-{name}",
            connect=partial(port_forward, cluster, f"pod/{name}", port),
            identity=tls.certificate.parent,
            restart_command=shlex.join(cluster.kubectl_command("delete", "pod", name)),
        )
        processes.append(process)
    return processes
