# SPDX-License-Identifier: Apache-2.0
"""Images and node architectures, against a real API server. A script records the calls of Docker."""

import asyncio
import json
import os

import pytest
import pytest_asyncio

from gtm.installer.checkout.build import build_and_push, plan_builds
from gtm.installer.checkout.sources import source_digest
from gtm.installer.cluster import cluster_clients
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.images import check_image_pulls
from gtm.model.errors import ConfigError
from tests.architecture.tree import ROOT
from tests.support.command import Command
from tests.support.kubernetes import needs
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.usefixtures("nodes"),
    needs("kube-apiserver", "kubectl", "helm"),
]

ARCHITECTURE = "kubernetes.io/arch"
IMAGES = {"manager": "registry.test/manager", "agent": "registry.test/agent", "tag": "new"}
CACHED_IMAGE = "registry.test/manager:old"
DOCKER = """#!/bin/sh
cd "$(dirname "$0")"
echo "$@" >>calls
if [ -e "$1.error" ]; then cat "$1.error" >&2; exit 1; fi
case $1 in version) echo amd64 ;; inspect) cat labels ;; esac
"""


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def nodes(planes):
    for name in ("amd64", "arm64"):
        metadata = {"name": name, "labels": {ARCHITECTURE: name}}
        status = {"images": [{"names": [CACHED_IMAGE]}]}
        await planes["eu"].apply({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status})
    yield
    await planes["eu"].kubectl("delete", "node", "amd64", "arm64")


@pytest.fixture
def docker(test_fleet, monkeypatch):
    """The script's directory."""
    directory = test_fleet.directory / "docker"
    directory.mkdir()
    (directory / "docker").write_text(DOCKER)
    (directory / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)
    return directory


def pushes(docker):
    calls = [line.split() for line in (docker / "calls").read_text().splitlines()]
    return [call for call in calls if {"push", "--push"} & set(call)]


async def plan(test_fleet, **fields):
    fleet = load_fleet_file(test_fleet.write(["eu"], **fields))
    return await plan_builds(fleet, cluster_clients(fleet))


def terminated(**details):
    return {"containerStatuses": [{"name": "check", "state": {"terminated": details}}]}


async def test_a_cached_image_must_run_on_each_usable_architecture(test_fleet, planes):
    fleet = load_fleet_file(test_fleet.write(["eu"], images=IMAGES | {"tag": "old"}))
    await planes["eu"].kubectl("create", "namespace", fleet.namespace)

    async def check(arm64_status):
        task = asyncio.create_task(check_image_pulls(fleet, cluster_clients(fleet), print, 120))
        pods = {}

        async def run_pods():
            for name, pod in (await test_fleet.objects("eu", "pods")).items():
                if name not in pods:
                    spec = pods[name] = pod["spec"]
                    placement = spec["containers"][0]["image"], spec.get("nodeSelector")
                    is_wrong = placement == (CACHED_IMAGE, {ARCHITECTURE: "arm64"})
                    status = arm64_status if is_wrong else terminated(exitCode=0)
                    await test_fleet.request("eu", "PATCH", f"pods/{name}/status", {"status": status})
            return task.done()

        await until_answered(run_pods)
        await task
        return [spec["containers"][0] for spec in pods.values()]

    with pytest.raises(ConfigError, match=f"cannot run {CACHED_IMAGE}, which is not built for arm64"):
        await check(terminated(exitCode=255, message="exec /usr/bin/true: exec format error\n"))
    tainted = {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]}
    # The runtime writes the error only to the container's log.
    assert {entry["terminationMessagePolicy"] for entry in await check(tainted)} == {"FallbackToLogsOnError"}


async def test_each_image_is_built_for_the_nodes_that_it_selects(test_fleet, docker):
    values = {"agent": {"agent": {"nodeSelector": {ARCHITECTURE: "amd64"}}}}
    await build_and_push(await plan(test_fleet, images=IMAGES, values=values), print)
    manager, agent = pushes(docker)
    assert {"--platform=linux/amd64,linux/arm64", "--tag=registry.test/manager:new"} < set(manager)
    assert agent == ["push", "registry.test/agent:new"]

    (docker / "buildx.error").write_text("unknown command")
    with pytest.raises(ConfigError, match="linux/arm64, but Docker runs on amd64 and has no buildx"):
        await plan(test_fleet, images=IMAGES)


async def test_a_tag_in_use_gets_no_other_code(test_fleet, docker):
    builds = await plan(test_fleet, images=IMAGES | {"tag": "old"})
    for labels in (None, {"gtm.internal/source": "other"}):
        (docker / "labels").write_text(json.dumps(labels))
        with pytest.raises(ConfigError, match=r"set a new images\.tag"):
            await build_and_push(builds, print)
    assert not pushes(docker)
    (docker / "labels").write_text(json.dumps({"gtm.internal/source": source_digest(ROOT)}))
    await build_and_push(builds, print)
    assert len(pushes(docker)) == 2


@pytest.mark.usefixtures("docker")
@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"agent": "agent"}, "names no registry"),
        ({"agent": IMAGES["manager"]}, "must differ"),
        ({"tag": f"sha256:{'0' * 64}"}, "not a digest"),
    ],
)
async def test_unpushable_names_are_rejected(test_fleet, change, message):
    with pytest.raises(ConfigError, match=message):
        await plan(test_fleet, images=IMAGES | change)


async def test_a_failed_push_changes_no_cluster(test_fleet, planes, docker):
    (docker / "push.error").write_text("authentication required")
    path = test_fleet.write(["us"], images=IMAGES)
    result = await Command(test_fleet.directory)("fleet", "apply", "-f", str(path), "--build", timeout_s=300)
    assert result.code == 1
    assert "docker push failed: authentication required" in result.err
    assert test_fleet.namespace not in await planes["us"].kubectl("get", "namespaces")
