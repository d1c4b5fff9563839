# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet apply` stops for anything too old, unless it replaces it or repairs the fleet."""

from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest

from gtm.api.client import ApiUnreachable
from gtm.installer.cluster import InstallError
from gtm.installer.installation import FleetApplyStage
from gtm.installer.minimum_version import check_minimum_version
from tests.unit.installer.test_plan import live_installation


def installation_with(versions=None, gateways=(), **flags):
    versions = dict.fromkeys(("eu", "us", "vms"), "0.9.0.dev0") | (versions or {})
    rows = [
        {"name": name, "site": name, "version": version, "heartbeat": True, "stale": False}
        for name, version in versions.items()
    ]
    responses = {"witnesses": rows, "gateways": gateways}

    async def get(path):
        return responses[path]

    @asynccontextmanager
    async def connect():
        yield SimpleNamespace(get=get)

    return replace(live_installation(**flags), api=SimpleNamespace(connect=connect))


async def test_an_old_process_stops_the_run_even_if_it_is_forced():
    await check_minimum_version(installation_with({"us": "0.10.0.dev0"}))
    with pytest.raises(InstallError, match=r"vms \(0\.8\.0\)\. Nothing was changed"):
        await check_minimum_version(installation_with({"vms": "0.8.0"}, force=True))


async def test_silent_managers_stop_the_run_only_if_the_charts_are_old():
    def connect():
        raise ApiUnreachable("no manager responds")

    installation = replace(live_installation(), api=SimpleNamespace(connect=connect))
    await check_minimum_version(installation)
    installation.state_by_cluster["us"].workload_versions = frozenset({"0.8.0"})
    with pytest.raises(InstallError, match="the charts in us"):
        await check_minimum_version(installation)


@pytest.mark.parametrize(
    ("cluster", "stop_after", "stops"),
    [("eu", None, False), ("eu", FleetApplyStage.CONTROL_PLANE, True), ("vms", None, True)],
)
async def test_an_old_bootstrap_stops_a_run_that_does_not_replace_it(cluster, stop_after, stops):
    installation = installation_with(
        gateways=[{"cluster": cluster, "old_bootstrap": True}], stop_after=stop_after
    )
    if stops:
        with pytest.raises(InstallError, match=f"bootstrap in {cluster}"):
            await check_minimum_version(installation)
    else:
        await check_minimum_version(installation)


async def test_a_repair_or_the_removal_of_the_old_cluster_goes_on(capsys):
    old = installation_with({"vms": "0.8.0"})
    await check_minimum_version(replace(old, pending_removals=[SimpleNamespace(name="vms")]))
    await check_minimum_version(replace(old, must_restore_quorum=True))
    await check_minimum_version(replace(old, is_gitops=True))
    await check_minimum_version(replace(old, plan=replace(old.plan, clusters_rejoining_etcd=("us",))))
    assert capsys.readouterr().out.count("warning: these are older") == 3
