# SPDX-License-Identifier: Apache-2.0
"""`gtm xds bootstrap` prints what gateways really start with."""

import json
from pathlib import Path

from tests.e2e.world import MARKS, World

pytestmark = MARKS


async def test_the_command_prints_what_a_running_gateway_started_with(lab: World, tmp_path: Path) -> None:
    folder = lab.lab.paths
    cluster = lab.lab.topology.cluster("ap")
    gateway = cluster.gateways[0]
    started = folder.config(gateway.name).with_suffix(".json")
    printed = await lab.gtm(
        *("xds", "bootstrap", "--node", gateway.name, "--cluster", cluster.name),
        *("--trust-domain", cluster.trust_domain, "--region", cluster.name, "--zone", gateway.zone),
        *("--agent", cluster.agent_xds_address, "--admin", f"{gateway.address}:{gateway.admin_port}"),
        *("--identity", str(folder.identity("agent-ap") / "gateway"), "--secrets", str(tmp_path)),
        *("--memory-limit", str(lab.lab.gateway_memory_bytes)),
    )
    assert printed.code == 0, printed.err
    own = started.with_suffix(".secrets")
    assert json.loads(printed.out.replace(str(tmp_path), str(own))) == json.loads(started.read_text())
    assert _texts(tmp_path) == _texts(own)


def _texts(folder: Path) -> dict[str, str]:
    return {file.name: file.read_text() for file in folder.iterdir()}
