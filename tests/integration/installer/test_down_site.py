# SPDX-License-Identifier: Apache-2.0
"""Operating a fleet while a site is down, with real API servers, Helm releases and etcd members."""

import json
import os
import shutil

import pytest
import yaml

from gtm.installer.cluster import InstallError
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.outage.detection import find_down_clusters
from gtm.installer.render import render_fleet
from tests.integration.installer.test_apply import _check_trusted_sidecars, _container, _live_fleet
from tests.integration.installer.test_etcd_recovery import _installed
from tests.integration.installer.test_use import write_kubeconfig
from tests.support.command import Command
from tests.support.kubernetes import ADMIN, needs
from tests.support.ports import free_port

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.timeout(1200),
    needs("kube-apiserver", "kubectl", "helm"),
]
_CHANGE = {"manager": {"dns": {"replicas": 1}}}
_APPLY = ("fleet", "apply", "--force", "--stop-after=control-plane", "--timeout=2m")
"""No manager runs, so the installer ignores incidents and stops after the control plane."""


def write_with_broken_eu(test_fleet, names, *, has_bad_token=False):
    plane, kubeconfig = test_fleet.planes["eu"], test_fleet.directory / "broken"
    damage = (
        (plane.tokens[ADMIN], "expired") if has_bad_token else (plane.url, f"https://127.0.0.1:{free_port()}")
    )
    kubeconfig.write_text(plane.kubeconfig().read_text().replace(*damage))
    path = test_fleet.write(names, values=_CHANGE)
    content = yaml.safe_load(path.read_text())
    content["clusters"][0]["kubeconfig"] = str(kubeconfig)
    path.write_text(yaml.safe_dump(content))
    return path


async def dns_replicas(test_fleet, names):
    return [(await test_fleet.objects(name, "statefulsets"))["gtm-dns"]["spec"]["replicas"] for name in names]


async def test_the_survivor_changes_after_a_takeover_and_the_lost_site_catches_up(test_fleet, tmp_path):
    names = ["eu", "us"]
    async with _installed(test_fleet, names) as fleet:
        gtm = Command(tmp_path)
        await fleet.nodes["eu"].lose()
        await fleet.take_over("us")
        path = write_with_broken_eu(test_fleet, names)
        result = await gtm(*_APPLY, f"--file={path}", timeout_s=600)
        assert result.code == 0, result.out + result.err
        assert "eu: skip, because it is down" in result.out
        assert await dns_replicas(test_fleet, names) == [2, 1]
        config_maps = await test_fleet.objects("us", "configmaps")
        assert "gtm-etcd-recovery" in config_maps
        assert fleet.nodes["eu"].endpoint in config_maps["gtm-manager"]["data"]["manager.yaml"]
        record = json.loads(config_maps["gtm-fleet"]["data"]["record.json"])
        assert [member["name"] for member in record["members"]] == names
        down = await find_down_clusters(load_fleet_file(path))
        assert down["eu"].member.dns_nodes == ("eu-gtm-dns-0", "eu-gtm-dns-1")

        fleet.nodes["eu"].come_back()
        await fleet.apply(values=_CHANGE)
        await fleet.require_one_store()
        assert await dns_replicas(test_fleet, names) == [1, 1]


async def test_a_majority_changes_without_a_takeover(test_fleet, tmp_path):
    names, rendered = ["eu", "us", "ap"], tmp_path / "rendered"
    async with _installed(test_fleet, names) as fleet:
        gtm = Command(tmp_path)
        await render_fleet(fleet.file, rendered, print)
        path = write_with_broken_eu(test_fleet, names, has_bad_token=True)
        with pytest.raises(InstallError, match="credentials"):
            await find_down_clusters(load_fleet_file(path))

        await fleet.nodes["eu"].lose()
        await fleet.put("us", "test/second", b"written without eu")
        write_with_broken_eu(test_fleet, names)
        result = await gtm(*_APPLY, f"--file={path}", "--yes", timeout_s=600)
        assert "eu: unreachable. Only the other sites were updated" in result.err, result.out
        assert result.code == 1
        assert "etcd has no spare member" in result.out
        assert await dns_replicas(test_fleet, names) == [2, 1, 1]

        with pytest.raises(InstallError, match="first copy the current files of eu"):
            await render_fleet(load_fleet_file(path), tmp_path / "empty", print)
        result = await gtm("fleet", "apply", f"--file={path}", f"--render={rendered}", timeout_s=600)
        assert result.code == 1
        eu, us = (
            yaml.safe_load((rendered / f"clusters/{name}/gtm-values.yaml").read_text()) for name in names[:2]
        )
        assert (eu["dns"].get("replicas"), us["dns"]["replicas"]) == (None, 1)
        assert eu["etcd"]["endpoints"] == us["etcd"]["endpoints"]
        assert us["etcd"]["bootstrap"]["enabled"]
        assert "eu-gtm-dns-1" in us["etcd"]["bootstrap"]["dnsNodes"]


async def test_an_upgrade_skips_a_cluster_whose_nodes_are_gone(test_fleet, planes, tmp_path):
    names = ["eu", "ap"]

    async def images():
        return [
            _container((await test_fleet.objects(name, "statefulsets"))["edge-agent"])["image"]
            for name in names
        ]

    async with _live_fleet(test_fleet, tmp_path) as fleet:
        await fleet.apply(names)
        status = {"conditions": [{"type": "Ready", "status": "Unknown"}]}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "lost"}, "status": status}
        await planes["ap"].kubectl("create", "--filename=-", stdin=json.dumps(node))
        try:
            await fleet.apply(names, agent_image="newer")
        finally:
            await planes["ap"].kubectl("delete", "node", "lost")
        assert await images() == ["newer:1", "agent:1"]
        assert (await fleet.resources("Cluster"))["ap"]["state"] == "active"
        await _check_trusted_sidecars(fleet, test_fleet, names)
        await fleet.apply(names, agent_image="newer")
        assert await images() == ["newer:1", "newer:1"]


async def test_a_colleague_takes_over_and_rejoins_with_only_kubeconfigs(
    test_fleet, planes, tmp_path, monkeypatch
):
    async with _installed(test_fleet, ["eu", "us"]) as fleet:
        accept_context_flag(tmp_path, monkeypatch)
        gtm = Command(
            tmp_path, XDG_STATE_HOME=str(tmp_path / "colleague"), GTM_API=f"127.0.0.1:{free_port()}"
        )

        async def succeeds(*arguments):
            result = await gtm(*arguments, timeout_s=600)
            assert result.code == 0, result.out + result.err

        async def use(name):
            path = write_kubeconfig(tmp_path / planes[name].directory.name / "config", default=planes[name])
            await succeeds(
                "fleet", "use", "--context=default", f"--kubeconfig={path}", "-n", test_fleet.namespace
            )

        await fleet.nodes["eu"].lose()
        assert "gtm fleet use --context" in (await gtm("takeover", "us", "--yes")).out
        await use("us")
        await succeeds("takeover", "us", "--yes")
        assert await fleet.forced_down("us") == {"eu"}

        fleet.nodes["eu"].come_back()
        assert "gtm fleet use --context" in (await gtm("rejoin", "eu", "--yes")).err
        await use("eu")
        await succeeds("rejoin", "eu", "--yes")
        await fleet.require_one_store()


def accept_context_flag(directory, monkeypatch):
    """The nodes' `port-forward` and `exec` find their cluster by the kubeconfig's directory alone."""
    (directory / "kubectl").write_text(
        '#!/bin/bash\ncase "$3 $4" in --context=*" port-forward" | --context=*" exec") '
        f'set -- "$1" "$2" "${{@:4}}" ;; esac\nexec {shutil.which("kubectl")} "$@"\n'
    )
    (directory / "kubectl").chmod(0o700)
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)
