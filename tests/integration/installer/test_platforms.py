# SPDX-License-Identifier: Apache-2.0
"""Each test imitates a platform's documented behaviour on one real API server. None runs the platform."""

import json
import os
from pathlib import Path

import pytest
import pytest_asyncio
import yaml

from gtm.installer import etcd_users
from gtm.installer.addresses import ClusterAddresses, read_addresses, wait_for_addresses
from gtm.installer.chart_manifests import preview_manifests
from gtm.installer.cluster import CommandFailed, InstallError, cluster_clients
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.installation import FleetApplyOptions, FleetApplyStage, plan_installation
from gtm.installer.preflight import check_clusters
from gtm.installer.releases import AGENT, MANAGER, install_release, merge_values
from gtm.installer.resources import zone_resource
from gtm.installer.stages import run_stages
from gtm.installer.starter_file import discover_clusters, format_fleet_file
from gtm.installer.values import release_values
from gtm.installer.workloads import wait_for_workloads
from gtm.model.errors import ConfigError
from gtm.xds.injection.pod import inject_sidecar
from tests.support.injection import TEMPLATE, make_pod
from tests.support.kubernetes import needs
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]
HELM_3 = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "gtm/helm-3/bin"
NODE_IPS = ["127.0.79.2", "127.0.79.3"]
ADDRESSES = ClusterAddresses(*[NODE_IPS[0]] * 4)
INJECTION = {"injection": {"enabled": True}, "agent": {"sidecarsPort": 18003, "sidecarsCaSecret": "ca"}}


def manifest(kind, name, api_version="v1", metadata=None, **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}


def node(version="", labels=None):
    status = {"nodeInfo": {"kubeletVersion": version}}
    return manifest("Node", "node", metadata={"labels": labels or {}}, status=status)


def pod_templates(manifests):
    for item in manifests:
        spec = item.get("spec", {})
        if template := spec.get("jobTemplate", {}).get("spec", spec).get("template"):
            yield template


class Site:
    """A fleet of one cluster, and the installer's single steps."""

    def __init__(self, test_fleet):
        self._test_fleet = test_fleet
        self.platform_objects = []
        self.use()

    def use(self, **fields):
        self.fleet = load_fleet_file(self._test_fleet.write(["eu"], **fields))
        (self.cluster,) = cluster_clients(self.fleet)

    async def init(self, **values):
        """Use the cluster that `gtm fleet init` writes, with more Helm values."""
        text = format_fleet_file("gtm.test", "", await discover_clusters(["eu"], print))
        (cluster,) = yaml.safe_load(text)["clusters"]
        self.use(clusters=[merge_values(cluster, {"values": values})])
        return text

    async def add(self, *objects):
        """Create objects that must not outlive the test."""
        self.platform_objects += objects
        await self._test_fleet.planes["eu"].kubectl("create", "-f", "-", stdin=yaml.safe_dump_all(objects))

    async def preflight(self):
        return "\n".join(await check_clusters(self.fleet, [self.cluster]))

    def values(self, release, addresses=ADDRESSES):
        return release_values(self.fleet, self.cluster.spec, {"eu": addresses} if addresses else {})[release]

    async def install(self, release, addresses=ADDRESSES):
        await install_release(self.cluster, release, self.values(release, addresses))

    async def objects(self, plural):
        return await self._test_fleet.objects("eu", plural)

    async def request(self, *arguments):
        return await self._test_fleet.request("eu", *arguments)

    async def run_controller(self, addresses_of):
        for name, service in (await self.objects("services")).items():
            if service["spec"]["type"] == "LoadBalancer":
                status = {"loadBalancer": {"ingress": [{"ip": ip} for ip in addresses_of(service)]}}
                await self.request("PATCH", f"services/{name}/status", {"status": status})
        return await wait_for_addresses(self.cluster, 0, print)

    async def rejection(self, *templates):
        """Return the API server's reason to reject one of these pods, or ''."""
        pods = [manifest("Pod", "pod", spec=template["spec"]) for template in templates]
        for pod in pods:
            for container in pod["spec"]["containers"]:
                container.pop("volumeMounts", None)  # A StatefulSet's controller adds the claims.
        try:
            await self.cluster.kubectl(
                "create", "--dry-run=server", "-f", "-", stdin=yaml.safe_dump_all(pods)
            )
        except CommandFailed as error:
            return error.stderr
        return ""

    async def warn(self, kind, name, reason, message):
        subject = {"kind": kind, "name": name, "namespace": self.fleet.namespace}
        event = manifest(
            "Event", name, involvedObject=subject, type="Warning", reason=reason, message=message
        )
        await self.request("POST", "events", event)


@pytest_asyncio.fixture(loop_scope="package")
async def site(test_fleet, planes, monkeypatch):
    site, plane = Site(test_fleet), planes["eu"]
    await site.cluster.apply(manifest("Namespace", test_fleet.namespace), manifest("Secret", "ca"))
    with monkeypatch.context() as patch:
        patch.setenv("KUBECONFIG", str(plane.kubeconfig()))
        yield site
    await site.request("DELETE", "services")
    if site.platform_objects:
        objects = yaml.safe_dump_all(site.platform_objects)
        await plane.kubectl("delete", "--ignore-not-found", "-f", "-", stdin=objects)


async def test_k3s_lists_node_addresses_and_traefik_holds_port_443(site, planes):
    def service_lb(service):
        spec = service["spec"]
        is_taken = any(port["port"] == 443 for port in spec["ports"])
        return [] if is_taken or spec["externalTrafficPolicy"] == "Local" else NODE_IPS

    # The load balancers of finished tests would hold the nodes' ports too.
    await planes["eu"].kubectl(
        "delete", "services", "-A", "-l", "app.kubernetes.io/part-of=gtm", "--wait=false"
    )
    system = {"namespace": "kube-system"}
    await site.add(
        node("v1.33.4+k3s1"),
        manifest("ServiceAccount", "svclb", metadata=system),
        manifest(
            "Service", "traefik", metadata=system, spec={"type": "LoadBalancer", "ports": [{"port": 443}]}
        ),
    )
    with pytest.raises(ConfigError, match=r"(?s)gtm-dns no address without.*traefik holds port 443"):
        await site.preflight()

    assert "# k3s: " in await site.init()
    await site.install(MANAGER)
    await site.install(AGENT, None)
    assert "ServiceLB" not in await site.preflight()
    addresses = await site.run_controller(service_lb)
    assert zone_resource(site.fleet, {"eu": addresses}, [])["spec"]["records"][0]["values"] == NODE_IPS
    values = site.values(AGENT, addresses)
    assert values["managers"] == [f"{ip}:18000" for ip in NODE_IPS]
    assert values["gateway"]["address"] == ""

    await site.run_controller(lambda _: ["127.0.79.1", *NODE_IPS])
    assert (await read_addresses(site.cluster)).etcd == addresses.etcd


async def test_openshift_rejects_fixed_user_ids(site):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    expression = "!has(object.spec.securityContext.runAsUser) && !has(object.spec.securityContext.fsGroup)"
    namespace = {"matchLabels": {"kubernetes.io/metadata.name": site.fleet.namespace}}
    policy = {
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": namespace},
        "validations": [{"expression": expression, "message": "must be in the ranges"}],
    }
    binding = {"policyName": "scc", "validationActions": ["Deny"]}
    await site.add(
        node(labels={"node.openshift.io/os_id": "rhcos"}),
        manifest("ValidatingAdmissionPolicy", "scc", "admissionregistration.k8s.io/v1", spec=policy),
        manifest("ValidatingAdmissionPolicyBinding", "scc", "admissionregistration.k8s.io/v1", spec=binding),
    )
    await site.install(AGENT)
    (gateway,) = pod_templates((await site.objects("deployments")).values())
    await until_answered(lambda: site.rejection(gateway))
    await site.warn("ReplicaSet", "edge-gateway-7d9f", "FailedCreate", await site.rejection(gateway))
    await site.warn("ReplicaSet", "other-7d9f", "FailedCreate", "unrelated")
    with pytest.raises(InstallError, match=r"7d9f: FailedCreate: .*must be in the ranges") as failure:
        await wait_for_workloads(site.cluster, "app.kubernetes.io/instance=edge", 0, print)
    assert "unrelated" not in str(failure.value)
    assert "platformUserIds" in await site.preflight()

    await site.init(manager={"documents": {"enabled": True}})
    assert await site.rejection(*pod_templates(await preview_manifests(site.fleet, site.cluster))) == ""


def gke_controller(service):
    spec = service["spec"]
    is_mixed = len({port["protocol"] for port in spec["ports"]}) > 1
    if is_mixed and spec.get("loadBalancerClass") != "networking.gke.io/l4-regional-external":
        return []
    return [spec.get("loadBalancerIP", NODE_IPS[0])]


async def test_gke_needs_a_class_for_udp_and_tcp(site):
    await site.add(node("v1.35.0-gke.100"))
    await site.install(MANAGER, None)
    await site.warn("Service", "gtm-dns", "SyncLoadBalancerFailed", "mixed protocol\x1bis not supported")
    with pytest.raises(InstallError, match="SyncLoadBalancerFailed: mixed protocol is not supported"):
        await site.run_controller(gke_controller)

    internal = {"annotations": {"networking.gke.io/load-balancer-type": "Internal"}}
    await site.init(agent={"gateway": {"service": internal}})
    with pytest.raises(ConfigError, match=r"(?s)gtm-dns exists.*edge-gateway is annotated as internal"):
        await site.preflight()
    await site.request("DELETE", "services/gtm-dns")
    await site.install(MANAGER, None)
    assert (await site.run_controller(gke_controller)).dns


async def test_older_gke_needs_two_services_with_one_address(site):
    await site.add(node("v1.34.1-gke.100"))
    with pytest.raises(ConfigError, match="gtm-dns has UDP and TCP ports"):
        await site.preflight()
    await site.init(manager={"dns": {"service": {"loadBalancerIP": NODE_IPS[1]}}})
    await site.install(MANAGER, None)
    assert (await site.run_controller(gke_controller)).dns == NODE_IPS[1]
    udp = (await site.objects("services"))["gtm-dns-udp"]["spec"]
    assert udp["loadBalancerIP"] == NODE_IPS[1]
    assert [(port["port"], port["protocol"]) for port in udp["ports"]] == [(53, "UDP")]


async def test_gke_ingress_copies_a_probe_on_the_serving_port(site):
    await site.add(node("v1.35.0-gke.100"))
    site.use(values={"agent": INJECTION})
    annotation = "gtm.internal/keep-readiness-probe"
    assert annotation in await site.preflight()
    probe = {"httpGet": {"port": 8080, "path": "/ready"}}
    for value, health_check in {"false": "/", "true": "/ready"}.items():
        metadata = {"name": value, "annotations": {annotation: value}}
        pod = make_pod(metadata, readinessProbe=probe, livenessProbe=probe)
        (stored,) = (await site.request("POST", "pods", inject_sidecar(pod, TEMPLATE)))["spec"]["containers"]
        readiness = stored["readinessProbe"]["httpGet"]
        assert (readiness["path"] if readiness["port"] == 8080 else "/") == health_check
        assert stored["livenessProbe"]["httpGet"]["port"] == 15020
    await site.request("DELETE", "pods")


@pytest.mark.parametrize("group", ["elbv2.k8s.aws", "eks.amazonaws.com"], ids=["controller", "auto-mode"])
async def test_eks_needs_a_scheme_and_readiness_gates(site, group):
    prefix = "service.beta.kubernetes.io/aws-load-balancer-"
    private, public = NODE_IPS

    def controller(service):
        scheme = service["metadata"]["annotations"].get(f"{prefix}scheme")
        return [public if scheme == "internet-facing" else private]

    async def has_controller():
        return group in await site.cluster.kubectl("api-versions")

    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object"}},
    }
    names = {"kind": "TargetGroupBinding", "plural": "targetgroupbindings"}
    spec = {"group": group, "scope": "Namespaced", "names": names, "versions": [version]}
    crd = manifest(
        "CustomResourceDefinition", f"targetgroupbindings.{group}", "apiextensions.k8s.io/v1", spec=spec
    )
    await site.add(node("v1.33.4-eks-e386d34"), crd)
    await until_answered(has_controller)
    site.use(values={"manager": {"dns": {"service": {"annotations": {f"{prefix}nlb-target-type": "ip"}}}}})
    warnings = await site.preflight()
    assert "gtm-dns gets private addresses" in warnings
    assert f"{group}/pod-readiness-gate-inject" in warnings
    assert "cross-zone balancing is off" in warnings

    await site.init()
    assert "cross-zone" not in await site.preflight()
    options = FleetApplyOptions(timeout_s=0, stop_after=FleetApplyStage.SERVICES)
    await run_stages(await plan_installation(site.fleet, options, None, print))
    assert await site.run_controller(controller) == ClusterAddresses(*[public] * 4)
    namespace = await site.cluster.get("namespace", site.fleet.namespace)
    assert namespace["metadata"]["labels"][f"{group}/pod-readiness-gate-inject"] == "enabled"
    for template in pod_templates(await preview_manifests(site.fleet, site.cluster)):
        if template["metadata"]["labels"]["app.kubernetes.io/component"] in ("dns", "gateway"):
            assert template["spec"]["terminationGracePeriodSeconds"] > 120


async def test_an_upgrade_succeeds_after_aks_rewrote_the_webhook(site):
    await site.add(node(labels={"kubernetes.azure.com/cluster": "eu"}))
    text = await site.init(agent=INJECTION)
    webhook = ("MutatingWebhookConfiguration", f"zz-{site.fleet.namespace}-edge-injection")
    site.platform_objects.append(manifest(*webhook, "admissionregistration.k8s.io/v1"))
    await site.install(AGENT)
    exclusion = {"key": "control-plane", "operator": "NotIn", "values": ["true"]}
    patch = [{"op": "add", "path": "/webhooks/0/namespaceSelector/matchExpressions/-", "value": exclusion}]
    await site.cluster.kubectl(
        "patch", *webhook, "--type=json", "--field-manager=admissionsenforcer", f"--patch={json.dumps(patch)}"
    )
    await site.install(AGENT)
    assert (await site.cluster.get(*webhook))["metadata"]["annotations"][
        "admissions.enforcer/disabled"
    ] == "true"
    assert "# AKS: " in text


async def test_cilium_socket_load_balancing_bypasses_sidecars(site, planes):
    data = {"kube-proxy-replacement": "true"}
    config = manifest("ConfigMap", "cilium-config", metadata={"namespace": "kube-system"}, data=data)
    await site.add(config)
    site.use(values={"agent": INJECTION})
    with pytest.raises(ConfigError, match=r"socketLB\.hostNamespaceOnly"):
        await site.preflight()
    data["bpf-lb-sock-hostns-only"] = "true"
    await planes["eu"].apply(config)
    assert "Cilium" not in await site.preflight()


async def test_a_cpu_quota_needs_a_limit_on_every_container(site):
    hard = {"hard": {"limits.cpu": "100"}}
    await site.request("POST", "resourcequotas", manifest("ResourceQuota", "cpu", spec=hard))
    await site.request("PATCH", "resourcequotas/cpu/status", {"status": hard | {"used": {"limits.cpu": "0"}}})
    await until_answered(lambda: site.rejection(make_pod()))
    assert await site.rejection(inject_sidecar(make_pod(resources={"limits": {"cpu": 1}}), TEMPLATE)) == ""
    with pytest.raises(ConfigError, match="Create a LimitRange"):
        await site.preflight()

    limits = [{"type": "Container", "default": {"cpu": "1"}}]
    await site.request("POST", "limitranges", manifest("LimitRange", "cpu", spec={"limits": limits}))
    assert "LimitRange" not in await site.preflight()
    assert await site.rejection(*pod_templates(await preview_manifests(site.fleet, site.cluster))) == ""


async def test_every_pod_may_connect_under_a_default_deny_policy(site):
    egress = {"networkPolicy": {"egress": [{}]}}
    site.use(values={"manager": {"documents": {"enabled": True}} | egress, "agent": egress})
    manifests = await preview_manifests(site.fleet, site.cluster)
    only_dns = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"ports": [{"port": 53}]}]}
    await site.cluster.apply(
        manifest("NetworkPolicy", "only-dns", "networking.k8s.io/v1", spec=only_dns),
        *(item for item in manifests if item["kind"] == "NetworkPolicy"),
    )
    policies = [item["spec"] for item in await site.cluster.list_objects("networkpolicies")]
    allowed = [
        policy["podSelector"]["matchLabels"]
        for policy in policies
        if "Egress" in policy["policyTypes"] and {} in policy["egress"]
    ]
    for template in pod_templates(manifests):
        labels = template["metadata"]["labels"]
        assert any(selector.items() <= labels.items() for selector in allowed), labels
    site.use()
    assert "NetworkPolicy only-dns restricts egress" in await site.preflight()


@pytest.mark.skipif(not HELM_3.exists(), reason="no Helm 3: make kubernetes-tools")
async def test_helm_3_keeps_both_protocols_of_port_443(site, monkeypatch):
    for http3 in (False, True, False):
        site.use(values={"agent": {"gateway": {"http3": http3, "publicSecret": "web"}}})
        with monkeypatch.context() as patch:
            patch.setenv("PATH", str(HELM_3), prepend=os.pathsep)
            await site.install(AGENT)
        service = (await site.objects("services"))["edge-gateway"]["spec"]
        (pod,) = pod_templates((await site.objects("deployments")).values())
        for ports in (service["ports"], pod["spec"]["containers"][0]["ports"]):
            public = {port["name"]: port["protocol"] for port in ports if port["name"].startswith("public")}
            assert public == {"public": "TCP"} | ({"public-udp": "UDP"} if http3 else {})


async def test_the_bootstrap_job_avoids_the_load_balancer_and_reports_a_missing_member(site):
    await site.install(MANAGER)
    await etcd_users.start_job(
        site.cluster, await etcd_users.bootstrap_job(site.cluster, site.values(MANAGER))
    )
    (pod,) = pod_templates((await site.objects("jobs")).values())
    assert f"--endpoint=gtm-etcd.{site.fleet.namespace}.svc:2379" in pod["spec"]["containers"][0]["args"]
    await site.warn("StatefulSet", "gtm-etcd", "FailedCreate", "exceeded quota")
    with pytest.raises(InstallError, match="StatefulSet gtm-etcd: FailedCreate: exceeded quota"):
        await etcd_users.finish_job(site.fleet, site.cluster, 0, print)
