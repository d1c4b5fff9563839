# SPDX-License-Identifier: Apache-2.0
"""Compares the charts' objects with the limits of a cluster's platform. It contacts no cluster."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from gtm.installer.chart_manifests import pod_specs
from gtm.installer.cluster import Manifest
from gtm.installer.fleet_file import ChartValues
from gtm.installer.platforms.detection import Platform
from gtm.xds.injection.probes import KEEP_READINESS_PROBE

_AWS = "service.beta.kubernetes.io/aws-load-balancer-"
_CROSS_ZONE = "load_balancing.cross_zone.enabled"
_GKE_PUBLIC_CLASS = "networking.gke.io/l4-regional-external"
_VALUES_BY_SERVICE = {
    "gtm-etcd": "manager.etcd.member.service",
    "gtm-manager": "manager.manager.service",
    "gtm-dns": "manager.dns.service",
    "edge-gateway": "agent.gateway.service",
}


@dataclass(frozen=True, slots=True)
class PlatformFinding:
    """A mismatch and its fix. An error stops the command before the first change."""

    message: str
    is_error: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """The input of the checks."""

    platform: Platform | None
    api_versions: Collection[str]
    namespace: str
    namespace_labels: Mapping[str, str]
    """The existing labels, and those of the fleet file."""
    desired: Sequence[Manifest]
    existing: Sequence[Manifest]
    """All Services, the namespace's policies, and the objects that show ServiceLB and Cilium."""
    fleet_values: ChartValues = field(default_factory=ChartValues)
    """The values for all clusters, which this cluster's own values override."""

    @property
    def has_injection(self) -> bool:
        return bool(_of_kind(self.desired, "MutatingWebhookConfiguration"))

    def find(self, kind: str, name: str, namespace: str = "") -> Manifest:
        """Return an existing object, or an empty mapping. The default namespace is the fleet's."""
        for item in _of_kind(self.existing, kind):
            if (_name(item), item["metadata"]["namespace"]) == (name, namespace or self.namespace):
                return item
        return {}


def platform_findings(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    for check in (_changed_classes, _aws, _aws_zones, _aws_exposure, _cilium, _cpu_quota, _egress_policies):
        yield from check(facts)
    checks = {"k3s": _k3s, "OpenShift": _openshift, "GKE": _gke, "EKS": _eks}
    if facts.platform and facts.platform.name in checks:
        yield from checks[facts.platform.name](facts)


def _changed_classes(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    for service in _load_balancers(facts.desired):
        desired = service["spec"].get("loadBalancerClass")
        installed = facts.find("Service", _name(service)).get("spec", {})
        if installed.get("type") == "LoadBalancer" and desired not in (
            None,
            installed.get("loadBalancerClass"),
        ):
            yield PlatformFinding(
                f"Service {_name(service)} exists, so its loadBalancerClass cannot change. "
                "Restore the Helm value, or delete the Service, which loses its address.",
                is_error=True,
            )


def _k3s(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    """ServiceLB binds each Service's ports on every node. A cluster may use another controller instead."""
    has_service_lb = bool(facts.find("ServiceAccount", "svclb", "kube-system"))
    for service in _unprovisioned(facts):
        installed = facts.find("Service", _name(service))
        prefix = f"k3s's ServiceLB gives Service {_name(service)} no address"
        if service["spec"].get("externalTrafficPolicy") == "Local":
            yield PlatformFinding(
                f"{prefix} without a ready pod. Set its Helm value service.externalTrafficPolicy to Cluster.",
                is_error=has_service_lb and not _has_address(installed),
            )
        for other in _load_balancers(facts.existing):
            if other is not installed and (shared := _ports(service) & _ports(other)):
                has_own_nodes = "svccontroller.k3s.cattle.io/lbpool" in other["metadata"].get("labels", {})
                yield PlatformFinding(
                    f"{prefix} on nodes where Service {other['metadata']['namespace']}/{_name(other)} holds "
                    f"port {min(shared)[0]}. Choose another port, or remove that Service "
                    "(for Traefik, start k3s with --disable=traefik).",
                    is_error=has_service_lb and not has_own_nodes,
                )


def _openshift(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    if any("runAsUser" in pod["securityContext"] for pod in pod_specs(facts.desired)):
        yield PlatformFinding(
            "OpenShift rejects the pods' fixed user ID, unless they may use the SCC nonroot-v2. "
            "For a new install, set the Helm value platformUserIds to true in both charts."
        )
    if facts.has_injection:
        yield PlatformFinding(
            "OpenShift rejects injected pods, unless their service accounts may use an SCC that allows "
            "the user IDs 0 and 1337 and the capability NET_ADMIN. Grant one before you label a namespace."
        )


def _gke(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    for service in _unprovisioned(facts):
        annotations, balancer_class = _annotations(service), service["spec"].get("loadBalancerClass")
        is_internal = annotations.get("networking.gke.io/load-balancer-type") == "Internal"
        if is_internal and balancer_class == _GKE_PUBLIC_CLASS:
            yield PlatformFinding(
                f"Service {_name(service)} is annotated as internal, but its class is public. "
                "Remove its Helm value service.loadBalancerClass.",
                is_error=True,
            )
        if not _mixes_protocols(service):
            continue
        if facts.platform and not facts.platform.has_mixed_protocols:
            yield PlatformFinding(
                f"Service {_name(service)} has UDP and TCP ports, which this version of GKE cannot combine. "
                "Upgrade GKE, or set dns.service.splitProtocols and leave gateway.http3 off.",
                is_error=True,
            )
        elif not (balancer_class or is_internal or "cloud.google.com/l4-rbs" in annotations):
            yield PlatformFinding(
                f"Service {_name(service)} has UDP and TCP ports, so GKE may give it no address. "
                f"Set its Helm value service.loadBalancerClass to {_GKE_PUBLIC_CLASS}."
            )
    if facts.has_injection:
        yield PlatformFinding(
            "GKE Ingress cannot infer a health check from an injected pod's readiness probe. Give its "
            f'backends a BackendConfig, or the pod annotation {KEEP_READINESS_PROBE}: "true".'
        )


def _eks(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    if not _aws_controllers(facts) and any(_unprovisioned(facts)):
        yield PlatformFinding(
            "the AWS Load Balancer Controller is missing, so Services with UDP ports or IP targets get "
            "no address. Install version 2.13 or later."
        )


def _aws(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    gate_labels = [f"{group}/pod-readiness-gate-inject" for group in _aws_controllers(facts)]
    if not gate_labels:
        return
    for service in _unprovisioned(facts):
        if not {f"{_AWS}scheme", f"{_AWS}internal"} & _annotations(service).keys():
            yield PlatformFinding(
                f"Service {_name(service)} gets private addresses by default. "
                f"Set its annotation {_AWS}scheme to internet-facing or internal."
            )
    targets = [_annotations(item).get(f"{_AWS}nlb-target-type") for item in _load_balancers(facts.desired)]
    if "ip" in targets and "enabled" not in map(facts.namespace_labels.get, gate_labels):
        yield PlatformFinding(
            "a rollout can stop all old pods before the load balancer has registered a new one. "
            f"Add `namespace_labels: {{{gate_labels[0]}: enabled}}` to the cluster in the fleet file."
        )


def _aws_zones(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    """A Network Load Balancer has an address in each zone, which by default reaches only that zone's pods."""
    names = [_name(item) for item in _load_balancers(facts.desired) if not _chooses_cross_zone(item)]
    if names and _aws_controllers(facts):
        yield PlatformFinding(
            f"cross-zone balancing is off for Service {', '.join(names)}, so an address stops working when "
            f"its zone has no ready pod. Add {_CROSS_ZONE}=true to the annotation {_AWS}attributes."
        )


def _chooses_cross_zone(service: Manifest) -> bool:
    """Return whether the Service turns cross-zone balancing on, or off on purpose."""
    annotations = _annotations(service)
    attributes = (str(annotations.get(_AWS + name)) for name in ("attributes", "target-group-attributes"))
    has_old_annotation = f"{_AWS}cross-zone-load-balancing-enabled" in annotations
    return has_old_annotation or any(_CROSS_ZONE in text for text in attributes)


def _aws_exposure(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    """`gtm fleet init` writes the public scheme into a cluster's values, where it overrides the fleet's."""
    scheme = f"{_AWS}scheme"
    for service in _load_balancers(facts.desired):
        name = _name(service)
        path = _VALUES_BY_SERVICE.get(name)
        is_public = _annotations(service).get(scheme) == "internet-facing"
        if not path or not is_public or _has_address(facts.find("Service", name)):
            continue
        requested = facts.fleet_values.model_dump()
        for key in (*path.split("."), "annotations"):
            requested = requested.get(key) or {}
        if requested.get(scheme) == "internal":
            yield PlatformFinding(
                f"the fleet's values make Service {name} internal, but this cluster's values make it "
                f"internet-facing. Remove one of the two annotations {scheme} under values.{path}.",
                is_error=True,
            )
        elif name in ("gtm-etcd", "gtm-manager") and not service["spec"].get("loadBalancerSourceRanges"):
            yield PlatformFinding(
                f"Service {name} will be open to the internet, protected by mutual TLS. "
                f"To limit it to your clusters' addresses, set values.{path}.sourceRanges."
            )


def _aws_controllers(facts: ClusterFacts) -> list[str]:
    groups = {version.partition("/")[0] for version in facts.api_versions}
    return [group for group in ("elbv2.k8s.aws", "eks.amazonaws.com") if group in groups]


def _cilium(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    agent_ports = facts.find("Service", "edge-agent").get("spec", {}).get("ports", ())
    was_injecting = any(port.get("name") == "webhook" for port in agent_ports)
    for config_map in _of_kind(facts.existing, "ConfigMap"):
        enabled = {key for key, value in config_map.get("data", {}).items() if value in ("true", "strict")}
        if enabled & {"kube-proxy-replacement", "bpf-lb-sock"} and "bpf-lb-sock-hostns-only" not in enabled:
            yield PlatformFinding(
                "Cilium connects sockets straight to pod IPs, so sidecars give no failover, and calls fail "
                "under STRICT. Set Cilium's Helm value socketLB.hostNamespaceOnly=true and restart its pods, "
                "or turn off sidecars.",
                is_error=not was_injecting,
            )


def _cpu_quota(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    """Only a LimitRange also covers the Jobs, and the pods that repair etcd."""
    limits = [
        limit for item in _of_kind(facts.existing, "LimitRange") for limit in item["spec"]["limits"] or ()
    ]
    if any("cpu" in limit.get("default", {}) for limit in limits):
        return
    has_limits = all(
        "cpu" in ((container.get("resources") or {}).get("limits") or {})
        for pod in pod_specs(facts.desired)
        for container in pod["containers"]
    )
    for quota in _of_kind(facts.existing, "ResourceQuota"):
        if "limits.cpu" in quota["spec"].get("hard", {}):
            yield PlatformFinding(
                f"ResourceQuota {_name(quota)} rejects pods without a CPU limit. Create a LimitRange with a "
                f"default CPU limit of 1 or more in the namespace {facts.namespace}.",
                is_error=not has_limits and not {"scopes", "scopeSelector"} & quota["spec"].keys(),
            )


def _egress_policies(facts: ClusterFacts) -> Iterator[PlatformFinding]:
    """Policies add up, so the charts allow egress only on request. A default would lift restrictions."""
    own = {_name(policy): policy["spec"] for policy in _of_kind(facts.desired, "NetworkPolicy")}
    if own and all(spec.get("egress") for spec in own.values()):
        return
    restrictions = [
        _name(policy)
        for policy in _of_kind(facts.existing, "NetworkPolicy")
        if _name(policy) not in own
        and "Egress" in policy["spec"]["policyTypes"]
        and {} not in policy["spec"].get("egress", ())
    ]
    if restrictions:
        yield PlatformFinding(
            f"NetworkPolicy {', '.join(restrictions)} restricts egress. gtm's pods must reach DNS, the API "
            "server, the backends, each other and the fleet's load balancers. Unless your policies allow "
            "that, set the Helm value networkPolicy.egress in both charts; [{}] allows every destination."
        )


def _unprovisioned(facts: ClusterFacts) -> Iterator[Manifest]:
    """Yield the desired load balancers, except those that already have an address and all their ports."""
    for service in _load_balancers(facts.desired):
        installed = facts.find("Service", _name(service))
        if not _has_address(installed) or _ports(service) - _ports(installed):
            yield service


def _has_address(service: Manifest) -> bool:
    return bool(service.get("status", {}).get("loadBalancer", {}).get("ingress"))


def _load_balancers(objects: Sequence[Manifest]) -> list[Manifest]:
    return [item for item in _of_kind(objects, "Service") if item["spec"].get("type") == "LoadBalancer"]


def _ports(service: Manifest) -> set[tuple[int, str]]:
    return {(port["port"], port.get("protocol", "TCP")) for port in service["spec"]["ports"]}


def _mixes_protocols(service: Manifest) -> bool:
    return len({protocol for _, protocol in _ports(service)}) > 1


def _of_kind(objects: Sequence[Manifest], kind: str) -> list[Manifest]:
    return [item for item in objects if item["kind"] == kind]


def _name(manifest: Manifest) -> str:
    return str(manifest["metadata"]["name"])


def _annotations(manifest: Manifest) -> Manifest:
    return manifest["metadata"].get("annotations") or {}
