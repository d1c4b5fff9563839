# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet apply --render` against real API servers. The tests sync the files as Argo CD would."""

import pytest
import yaml

from gtm.installer.cluster import InstallError, cluster_clients
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.releases import AGENT, MANAGER
from gtm.installer.render import render_fleet
from gtm.model.errors import ConfigError
from gtm.policy.load import load_documents
from tests.support.kubernetes import needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]


async def sync(cluster, directory):
    for release in (MANAGER, AGENT):
        values = f"--values={directory}/clusters/eu/{release.name}-values.yaml"
        chart = f"{directory}/charts/{release.chart}"
        manifests = await cluster.helm("template", release.name, chart, values, "--kube-version=1.24.0")
        await cluster.apply(*filter(None, yaml.safe_load_all(manifests)))


async def test_rendered_files_install_a_cluster_and_add_another(test_fleet, tmp_path):
    directory, lines = tmp_path / "rendered", []
    larger_fleet = load_fleet_file(test_fleet.write(["eu", "us"]))
    fleet = load_fleet_file(test_fleet.write(["eu"]))
    eu, us = cluster_clients(larger_fleet)

    await render_fleet(fleet, directory, lines.append)
    assert await eu.get("namespace", fleet.namespace) is None
    namespace, *crds = yaml.safe_load_all((directory / "clusters/eu/manifests.yaml").read_text())
    assert {crd["spec"]["names"]["kind"] for crd in crds} == {"ServiceExport", "ServiceImport"}
    for cluster in (eu, us):
        await cluster.apply(namespace)
        await sync(cluster, directory)
    assert await test_fleet.objects("eu", "statefulsets") == {}
    assert namespace["metadata"]["annotations"]["kustomize.toolkit.fluxcd.io/prune"] == "disabled"
    services = await test_fleet.objects("eu", "services")
    for name in ("gtm-etcd", "gtm-manager", "gtm-dns", "edge-gateway"):
        assert services[name]["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"

    await test_fleet.assign_addresses(["eu"], host_names=True)
    await render_fleet(fleet, directory, lines.append)
    await sync(eu, directory)
    assert set(await test_fleet.objects("eu", "statefulsets")) == {
        "gtm-etcd",
        "gtm-manager",
        "gtm-dns",
        "edge-agent",
    }
    assert "  gtm.test. IN NS gtm-dns.eu.lb.test." in lines
    assert "needs no glue record" in lines[-1]
    resources, findings = load_documents((directory / "resources.yaml").read_text())
    assert {resource.kind for resource in resources} == {"Cluster", "Witness", "DnsZone"}, findings

    with pytest.raises(InstallError, match="us: a load balancer has no address, so nothing was written"):
        await render_fleet(larger_fleet, directory, lines.append)
    await test_fleet.assign_addresses(["us"])
    await render_fleet(larger_fleet, directory, lines.append)
    for name, expected in (("eu", (["eu"], "new")), ("us", (["eu", "us"], "existing"))):
        member = yaml.safe_load((directory / f"clusters/{name}/gtm-values.yaml").read_text())["etcd"][
            "member"
        ]
        assert (list(member["members"]), member["state"]) == expected


async def test_a_private_key_in_the_values_is_not_written(test_fleet, tmp_path):
    values = {"agent": {"agent": {"podAnnotations": {"key": "-----BEGIN EC PRIVATE KEY-----\nsecret"}}}}
    with pytest.raises(ConfigError, match="would contain a private key"):
        await render_fleet(
            load_fleet_file(test_fleet.write(["eu"], values=values)), tmp_path / "rendered", print
        )
    assert not (tmp_path / "rendered").exists()
