# SPDX-License-Identifier: Apache-2.0
"""New managers get a volume, and an API server accepts the upgrade of managers with and without one."""

import pytest

from gtm.installer.addresses import ClusterAddresses
from gtm.installer.installation import FleetApplyOptions, plan_installation
from gtm.installer.releases import MANAGER, install_release, merge_values
from gtm.installer.values import manager_values
from tests.integration.installer.test_certificates import create_namespaces
from tests.support.installer import ADDRESSES
from tests.support.kubernetes import needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="package"),
    needs("kube-apiserver", "kubectl", "helm"),
]


@pytest.mark.parametrize("is_new", [True, False])
async def test_only_new_managers_get_a_volume(test_fleet, is_new):
    fleet, (cluster,) = await create_namespaces(test_fleet.write(["eu"]))
    addresses = {} if is_new else {"eu": ClusterAddresses(etcd=ADDRESSES["eu"])}
    old_chart = {"image": {"tag": "old"}, "manager": {"storage": ""}}
    values = merge_values(manager_values(fleet, cluster.spec, addresses), old_chart)
    await install_release(cluster, MANAGER, values)
    await test_fleet.assign_addresses(["eu"])
    for is_current in (False, True):
        installation = await plan_installation(fleet, FleetApplyOptions(timeout_s=0), None, print)
        assert installation.is_current(cluster, MANAGER) == is_current
        await installation.install(cluster, MANAGER)
    managers = await test_fleet.request("eu", "GET", "statefulsets/gtm-manager")
    assert ("volumeClaimTemplates" in managers["spec"]) == is_new
