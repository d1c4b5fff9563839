# SPDX-License-Identifier: Apache-2.0
"""The final proof and the uninstall warnings, against real gateways, a manager and its DNS server."""

import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from gtm.installer.addresses import ClusterAddresses
from gtm.installer.cluster import ClusterClient, InstallError
from gtm.installer.delegation import delegation_warnings
from gtm.installer.fleet_file import FleetFile
from gtm.installer.uninstall_checks import traffic_warnings
from gtm.installer.verify import verify_fleet
from tests.integration.gateways.mesh import running_mesh
from tests.integration.manager.stage import open_stage, running

pytestmark = pytest.mark.integration

# Runs the command of `kubectl exec` on this machine, with the test's identities and DNS port.
_KUBECTL = """#!/bin/sh
cluster=${{2#--context=}}
while [ "$1" != python ]; do shift; done
shift
sed -e "s|/identity/|{identities}/$cluster/|g" -e 's|"port": 53}}|"port": {dns_port}}}|g' | {python} -S "$@"
"""


@dataclass(frozen=True)
class LocalCluster(ClusterClient):
    kubectl_script: Path

    def kubectl_command(self, *arguments):
        return [str(self.kubectl_script), *super().kubectl_command(*arguments)[1:]]


def fleet_file(mesh, zone="example.org"):
    clusters = [
        {
            "name": name,
            "region": name,
            "context": name,
            "values": {"agent": {"gateway": {"ports": site.ports}}},
        }
        for name, site in mesh.sites.items()
    ]
    return FleetFile.model_validate({"domain": "cluster.gtm.internal", "zone": zone, "clusters": clusters})


async def test_a_fleet_without_services_is_verified(tmp_path):
    # Without services, Envoy never requests the peers' trust bundles, so it cannot acknowledge them.
    async with (
        open_stage(tmp_path) as stage,
        running_mesh(tmp_path, stage.pki, ["eu", "us"], (), {}, wait_for_acks=False) as mesh,
    ):
        node, kubectl = stage.node("m1"), tmp_path / "kubectl"
        identities = stage.pki.agent_folder("eu").parent
        kubectl.write_text(_KUBECTL.format(identities=identities, dns_port=node.dns, python=sys.executable))
        kubectl.chmod(0o700)
        async with running(node), stage.client(node) as api:
            await stage.until_resolved(node)
            await _check_proof(mesh, api, kubectl)
            await _check_delegation_warnings(mesh, ("127.0.0.1", node.dns))
            (warning,) = await traffic_warnings(partial(stage.client, node))
            assert "shop/web" in warning


async def _check_proof(mesh, api, kubectl):
    addresses = {
        name: ClusterAddresses(gateway=site.address, dns="127.0.0.1") for name, site in mesh.sites.items()
    }

    async def verify(fleet, timeout_s):
        lines = []
        clusters = [LocalCluster(spec, fleet.namespace, kubectl) for spec in fleet.clusters]
        await verify_fleet(fleet, clusters, addresses, api, lines.append, timeout_s)
        return lines

    lines = await verify(fleet_file(mesh), 90)
    assert {line.partition(" (")[0].strip() for line in lines if line.endswith(": ok")} == {
        "eu -> gateway of us",
        "us -> gateway of eu",
        "eu -> name server of us",
        "us -> name server of eu",
    }
    assert {"  example.org. IN NS ns-eu.example.org.", "  ns-eu.example.org. IN A 127.0.0.1"} < set(lines)
    alone = fleet_file(mesh).model_copy(update={"clusters": fleet_file(mesh).clusters[:1]})
    assert any("eu -> gateway of eu" in line for line in await verify(alone, 90))
    with pytest.raises(InstallError, match=r"no authoritative answer \(REFUSED\)"):
        await verify(fleet_file(mesh, "other.test"), 0)
    await mesh.sites["us"].envoy.kill()
    with pytest.raises(InstallError, match=r"eu -> gateway of us .*Connection refused"):
        await verify(fleet_file(mesh), 0)


async def _check_delegation_warnings(mesh, resolver):
    async def warnings(zone, name_server):
        addresses = dict.fromkeys(mesh.sites, ClusterAddresses(dns=name_server))
        return "".join(await delegation_warnings(fleet_file(mesh, zone), addresses, [resolver]))

    assert "still delegated to ns1.example.org" in await warnings("example.org", "ns1.example.org")
    assert await warnings("example.org", "lb.test") == ""
    assert await warnings("gone.example.org", "ns1.example.org") == ""
    assert "cannot check whether other.test is still delegated" in await warnings("other.test", "lb.test")
