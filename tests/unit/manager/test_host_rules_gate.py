# SPDX-License-Identifier: Apache-2.0
"""An older DNS node would reject a zone with a new field, and stop following it."""

import pytest

from gtm.control.writes.version_gate import check_running_processes
from tests.support.host_owners import Fleet, publication, zone


@pytest.mark.parametrize(
    "document", [zone(servicePerHost=True), zone(defaultRouting={}), publication(clusterHosts=True)]
)
def test_rules_for_discovered_hosts_wait_for_the_upgrade_of_all_processes(document) -> None:
    fleet = Fleet()
    assert not list(check_running_processes(fleet.world, [zone(), publication()]))
    (finding,) = check_running_processes(fleet.world, [document])
    assert finding.message.endswith(": eu, us")
    fleet.heartbeat("eu")
    fleet.heartbeat("us")
    assert not list(check_running_processes(fleet.world, [document]))
