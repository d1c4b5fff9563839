# SPDX-License-Identifier: Apache-2.0
"""The scripts of multicluster-kind: installed into three control planes, and what they say without tools."""

import asyncio
import os
import shutil
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import pytest_asyncio
import yaml

from gtm.identity.ca.operations import init_trust_domain, issue_identity
from tests.support.command import Ran, finish
from tests.support.etcd import EtcdCluster
from tests.support.kubernetes import ControlPlane, needs, tool

SCRIPTS = Path(__file__).parents[3] / "multicluster-kind"
SITES = {"eu": "192.0.2.1", "us": "192.0.2.2", "ap": "192.0.2.3"}
pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]
needs_planes = needs("kube-apiserver", "kubectl", "helm")


async def run(script: str, *words: str, path: str, **environment: str) -> Ran:
    """One of the scripts, from its beginning to its end."""
    process = await asyncio.create_subprocess_exec(
        "/bin/bash",
        str(SCRIPTS / script),
        *words,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={"HOME": os.environ.get("HOME", "/"), "PATH": path, **environment},
    )
    return await finish(process, timeout_s=120)


@pytest.mark.parametrize("script", ["up.sh", "install.sh", "demo.sh", "down.sh"])
async def test_what_is_missing_is_said_with_where_to_get_it(script: str, tmp_path: Path) -> None:
    (tmp_path / "dirname").symlink_to(shutil.which("dirname") or "")
    ran = await run(script, path=str(tmp_path))
    assert ran.code == 1
    assert "on the PATH: http" in ran.err


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def planes() -> AsyncIterator[Mapping[str, ControlPlane]]:
    """eu, us and ap."""
    async with AsyncExitStack() as stack:
        etcd = await stack.enter_async_context(EtcdCluster())
        made = {site: ControlPlane(site, etcd.endpoints, controllers=False) for site in SITES}
        await asyncio.gather(*(stack.enter_async_context(plane) for plane in made.values()))
        definitions = str(SCRIPTS.parent / "deploy" / "crds")
        await asyncio.gather(*(plane.kubectl("apply", "-f", definitions) for plane in made.values()))
        yield made


def issue_all(work: Path) -> None:
    """The identities that the script would issue, which takes it a second each."""
    init_trust_domain(work / "control", "control.gtm.test")
    for kind in ("operator", "root"):
        issue_identity(work / "control", kind, kind, work / kind)
    for site, address in SITES.items():
        init_trust_domain(work / site, f"{site}.gtm.test")
        issue_identity(work / "control", "etcd", site, work / f"etcd-{address}", ip_addresses=[address])
        for kind in ("manager", "dns", "agent"):
            issue_identity(work / "control", kind, site, work / f"{kind}-{site}")
        issue_identity(work / site, "cluster-agent", site, work / f"cluster-{site}")
        issue_identity(work / site, "gateway", site, work / f"gateway-{site}")


async def give_addresses(plane: ControlPlane, address: str) -> None:
    """What a load balancer's controller does."""
    patch = yaml.safe_dump({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
    for service in ("gtm-etcd", "gtm-manager", "gtm-dns", "edge-gateway"):
        words = ("patch", "service", service, "--subresource=status", "--type=merge", f"--patch={patch}")
        await plane.kubectl("--namespace=gtm", *words)


@pytest.mark.kubernetes
@needs_planes
async def test_a_fleet_is_installed_into_three_clusters(
    planes: Mapping[str, ControlPlane], tmp_path: Path
) -> None:
    tools = {Path(tool(name) or "").parent for name in ("kubectl", "helm")}
    path = os.pathsep.join([str(Path(sys.executable).parent), *map(str, tools), os.environ["PATH"]])
    words = ("--kubeconfig", *(str(plane.kubeconfig()) for plane in planes.values()))
    work = {"GTM_WORK": str(tmp_path), "XDG_STATE_HOME": str(tmp_path / "state")}
    issue_all(tmp_path)
    first = await run("install.sh", *words, "--only-services", path=path, **work)
    assert first.code == 0, first.err
    await asyncio.gather(*(give_addresses(planes[site], address) for site, address in SITES.items()))
    whole = await run("install.sh", *words, "--no-wait", path=path, **work)
    assert whole.code == 0, whole.err
    for site, plane in planes.items():
        found = yaml.safe_load(
            await plane.kubectl("get", "statefulsets,configmaps", "-n", "gtm", "-o", "yaml")
        )
        named = {(each["kind"], each["metadata"]["name"]): each for each in found["items"]}
        etcd = named["StatefulSet", "gtm-etcd"]
        assert etcd["metadata"]["labels"]["gtm.internal/trial"] == "false"
        arguments = etcd["spec"]["template"]["spec"]["containers"][0]["args"]
        members = ",".join(f"{name}=https://{address}:2380" for name, address in sorted(SITES.items()))
        assert f"--initial-cluster={members}" in arguments
        agent = yaml.safe_load(named["ConfigMap", "edge-agent"]["data"]["agent.yaml"])
        assert agent["gateways"][0]["address"] == SITES[site]
        assert len(agent["managers"]) == 3
        assert "web" in await plane.kubectl("get", "serviceexports", "--namespace=shop")
    assert "Cluster" in (tmp_path / "fleet.yaml").read_text()
