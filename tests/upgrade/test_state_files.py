# SPDX-License-Identifier: Apache-2.0
"""The current code opens the small state files of each release's agents and DNS nodes.

A process only logs a file that it cannot read, so each test checks what was loaded.
"""

import json
import os
import shutil

import msgspec
import pytest

from gtm.manager.outputs import saved_results
from gtm.model.ids import ServiceKey
from gtm.xds.resource import LISTENER
from gtm.xds.sidecar.export_gaps import has_policies
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.open_replicas import OpenReplicas
from gtm_agent.gateways.private_ranges import PrivateRangesWatcher
from gtm_agent.gateways.session_clusters import SessionClusters
from gtm_agent.health._saved_addresses import SavedAddresses
from gtm_agent.sidecars.kept_services import KeptServices
from gtm_agent.sources.kubernetes._route_parents import ParentHistory
from gtm_agent.wasm.cache import ModuleCache
from tests.upgrade.release import COMMITS, FIXTURES
from tests.upgrade.test_fixtures import assert_contains

pytestmark = pytest.mark.parametrize("release", list(COMMITS)[8:])
WEB = ServiceKey("shop", "web")


@pytest.fixture
def agent(release):
    """The files that scripts/agent_state.py wrote."""
    return FIXTURES / release / "agent-state"


def test_a_dns_node_resumes_from_its_last_results(release, tmp_path, monkeypatch):
    path = shutil.copy(FIXTURES / release / "state" / "dns-1" / saved_results.RESULTS_FILE, tmp_path)
    stored = json.loads((tmp_path / saved_results.RESULTS_FILE).read_text())
    # The results count only in the same boot, within seconds, and beside the answers that were served.
    (tmp_path / "boot_id").write_text(stored["boot_id"])
    monkeypatch.setattr(saved_results, "_BOOT_ID", tmp_path / "boot_id")
    monkeypatch.setattr(saved_results, "take_supervised_mark", lambda _: (0, stored["table_digest"]))
    monkeypatch.setattr(saved_results, "uptime_s", lambda: 1001)
    os.utime(path, (1000, 1000))

    votes = saved_results.SavedResults(tmp_path).take_recent()

    assert stored["votes"]["shop/checked"]["checks"]
    assert_contains(
        {str(key): json.loads(msgspec.json.encode(each)) for key, each in votes.items()}, stored["votes"]
    )


def test_an_agent_remembers_the_envoys_with_an_open_gate(release):
    assert OpenReplicas(FIXTURES / release / "state" / "agent-eu").by_service == {
        "data/db": {"eu-gw-1", "eu-gw-2"}
    }


@pytest.mark.parametrize("name", ["endpoint-addresses", "leaders", "kept-secrets", "starting-pods"])
def test_an_agents_saved_lists_open_whole(agent, name):
    path = agent / f"{name}.json"
    loaded = {key: list(entries) for key, entries in SavedAddresses(path).by_name.items()}
    assert loaded == json.loads(path.read_text()) != {}


def test_a_route_keeps_its_parents(agent):
    (attachment,) = (
        ParentHistory(agent / "route-parents.json").previous(("HTTPRoute", WEB), "5f3a").attachments
    )
    assert (str(attachment.gateway), attachment.listeners[0].hostname) == ("infra/front", "*.example.com")


def test_the_pods_of_a_deleted_service_keep_their_policies(agent):
    ((service, packed),) = KeptServices(agent).load()
    assert (service.key, service.selector, service.target_ports) == (WEB, {("app", "web")}, ((80, 8080),))
    assert has_policies(service, packed)


def test_the_clusters_of_earlier_sessions_are_kept(agent):
    stored = json.loads((agent / "session-clusters.json").read_text())
    assert SessionClusters(agent)._bodies["data/db"].keys() == stored["data/db"].keys() != set()


def test_a_gateways_last_accepted_resources_open(agent):
    accepted, _ = AssignmentCache(agent / "accepted" / "eu-gw-1").load()
    assert accepted.of(LISTENER)


def test_a_cached_wasm_module_opens(agent):
    plugin = ModuleCache(agent / "wasm").load()["shop/login"]
    assert (plugin.settings.url, plugin.module[:4]) == ("oci://registry.example.com/login:v1", b"\0asm")


def test_the_private_ranges_apply_before_etcd_responds(agent):
    applied = []
    PrivateRangesWatcher("eu", agent, applied.extend)
    assert list(map(str, applied)) == ["198.51.100.0/24", "2001:db8::/32"]
