# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet apply --render` against real API servers. The tests sync the files as Argo CD would."""

import json

import pytest
import pytest_asyncio
import yaml

from gtm.installer.cluster import InstallError, cluster_clients
from gtm.installer.crds import crd_manifests
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.releases import AGENT, MANAGER, merge_values
from gtm.installer.render import render_fleet
from gtm.model.errors import ConfigError
from gtm.policy.load import load_documents
from tests.support.kubernetes import needs
from tests.upgrade.release import old_release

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
    (namespace,) = yaml.safe_load_all((directory / "clusters/eu/manifests.yaml").read_text())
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

    assert any("run: gtm apply" in line for line in lines)
    synced = load_fleet_file(test_fleet.write(["eu"], values={"manager": {"documents": {"enabled": True}}}))
    lines.clear()
    await render_fleet(synced, tmp_path / "synced", lines.append)
    assert not any("run: gtm apply" in line for line in lines), "that would discard the patches in Git"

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


async def read_sources(cluster, directory):
    """Return the objects of each source that a GitOps controller syncs."""
    texts = {"manifests": (directory / "clusters/eu/manifests.yaml").read_text()}
    for release in (MANAGER, AGENT):
        texts[release.name] = await cluster.helm(
            *("template", release.name, f"{directory}/charts/{release.chart}", "--kube-version=1.24.0"),
            *("--include-crds", "--no-hooks", f"--values={directory}/clusters/eu/{release.name}-values.yaml"),
        )
    return {
        source: list(filter(None, yaml.load_all(text, yaml.CSafeLoader))) for source, text in texts.items()
    }


def crd_names(objects):
    return [item["metadata"]["name"] for item in objects if item["kind"] == "CustomResourceDefinition"]


def is_protected(manifest):
    annotations = manifest["metadata"].get("annotations", {})
    return (
        annotations.get("argocd.argoproj.io/sync-options") == "Prune=false,Delete=false"
        and annotations.get("kustomize.toolkit.fluxcd.io/prune") == "disabled"
    )


@pytest_asyncio.fixture(loop_scope="package")
async def own_crds(test_fleet):
    """All tests share the API servers, and a CRD remembers which tool set each of its fields."""
    (cluster,) = cluster_clients(load_fleet_file(test_fleet.write(["eu"])))
    await cluster.kubectl("delete", "customresourcedefinitions", "--all")
    yield
    await cluster.kubectl("delete", "customresourcedefinitions", "--all")


@pytest.mark.usefixtures("own_crds")
async def test_an_upgrade_from_the_previous_files_prunes_no_crd(test_fleet, tmp_path):
    path = test_fleet.write(["eu"], values={"manager": {"documents": {"enabled": True}}})
    fleet, directory = load_fleet_file(path), tmp_path / "rendered"
    (cluster,) = cluster_clients(fleet)

    async def apply(objects, source):
        """Apply as Argo CD does: one field manager, and an annotation that names the last source."""
        tracked = [merge_values(item, {"metadata": {"annotations": {"source": source}}}) for item in objects]
        output = await cluster.kubectl(
            *("apply", "--server-side", "--force-conflicts", "--field-manager=git", "--validate=false"),
            *("--output=json", "--filename=-"),
            stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": tracked}),
        )
        applied = json.loads(output)
        return {(item["kind"], item["metadata"]["name"]): item for item in applied.get("items", [applied])}

    await cluster.kubectl("create", "namespace", fleet.namespace)
    await render_fleet(fleet, tmp_path / "services", print)
    await sync(cluster, tmp_path / "services")
    await test_fleet.assign_addresses(["eu"])
    await old_release().gtm("fleet", "apply", f"--file={path}", f"--render={directory}")
    old = await read_sources(cluster, directory)
    await render_fleet(fleet, directory, print)
    new = await read_sources(cluster, directory)
    names = [name for objects in new.values() for name in crd_names(objects)]
    assert sorted(names) == sorted(crd_names(crd_manifests(with_gtm_kinds=True)))

    live = {}
    for source in old:
        live |= await apply(old[source], source)
    crds = [live["CustomResourceDefinition", name] for name in crd_names(old["manifests"])]
    assert all(map(is_protected, crds))
    for crd in crds:  # No CRD moves to another source.
        assert crd["metadata"]["name"] in crd_names(new[crd["metadata"]["annotations"]["source"]])

    for source in new:  # The API server would reject a change to a StatefulSet's volumeClaimTemplates.
        live |= await apply(new[source], source)
    assert all(is_protected(live["CustomResourceDefinition", name]) for name in names)
