# SPDX-License-Identifier: Apache-2.0
"""The plan, resources, manifests and warnings of two sites, with and without a tie-breaker."""

import json
import subprocess

import pytest
import yaml
from msgspec.structs import replace

from gtm.installer.layout import describe_layout, describe_manual_failover, has_two_sites
from gtm.installer.plan import plan_changes
from gtm.installer.releases import MANAGER
from gtm.installer.resources import fleet_resources, obsolete_witnesses
from gtm.installer.state import ClusterInstallState, RecordedMachine
from gtm.installer.tie_breaker.record import machine_addresses
from gtm.installer.values import agent_values, release_values
from gtm.manager.settings import ManagerSettings
from gtm.model.errors import ConfigError, GuardRefused
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.takeover.member_state import world_of
from tests.support.fleet_api import fleet_api
from tests.support.kubernetes import needs, tool
from tests.unit.installer.test_plan import ADDRESSES, fleet_of, states_of
from tests.unit.policy.analysis.test_rules import service

_CLUSTER = {"name": "ap", "region": "ap", "context": "ap"}
_VM = {"name": "vm", "region": "ap", "address": "192.0.2.7"}
_JOINED = RecordedMachine(name="vm", address="192.0.2.7", has_joined=True)
_SERVICES = (
    service("db", "routing: {strategy: failover, order: [eu, us]}")
    + service("cache", "routing: {strategy: failover, order: [eu, us], withoutQuorum: localChecks}")
    + service("web", "")
)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"tie_breaker": _VM | _CLUSTER}, "either `address`"),
        ({"tie_breaker": {"name": "ap", "region": "ap"}}, "either `address`"),
        ({"tie_breaker": _VM | {"name": "eu"}}, "a cluster is named eu"),
        ({"tie_breaker": _VM | {"address": "vm.test:22"}}, "an IP address or a host name"),
        ({"tie_breaker": _VM, "etcd": {"endpoints": ["etcd.test:2379"]}}, "existing etcd"),
    ],
)
def test_invalid_entries(fields, error):
    with pytest.raises(ValueError, match=error):
        fleet_of("eu us", **fields)


@pytest.mark.parametrize("entry", [_CLUSTER, _VM])
def test_the_layout_counts_the_tie_breaker_and_its_region(entry):
    assert "warning" not in str(describe_layout(fleet_of("eu us", tie_breaker=entry)))
    beside_eu = fleet_of("eu us", tie_breaker=entry | {"region": "eu"})
    assert "if region eu is lost, etcd loses its quorum" in str(describe_layout(beside_eu))


def test_a_cluster_founds_a_new_etcd_joins_a_live_one_and_keeps_its_role():
    fleet = fleet_of("eu us", tie_breaker=_CLUSTER)
    empty = {name: ClusterInstallState(kube_system_uid=name) for name in ("eu", "us", "ap")}
    assert plan_changes(fleet, empty).clusters_joining_etcd == ()
    assert plan_changes(fleet, states_of("eu us ap", installed="eu us")).clusters_joining_etcd == ("ap",)
    with pytest.raises(ConfigError, match="cannot move between"):
        plan_changes(fleet, states_of("eu us ap", installed="eu us ap"))


def test_a_lost_cluster_can_be_forgotten_only_while_the_vm_stays():
    states = states_of("us", installed="eu us")
    states["us"].fleet_record = replace(states["us"].fleet_record, machine=_JOINED)
    assert plan_changes(fleet_of("us", tie_breaker=_VM), states, ["eu"]).removed_clusters
    with pytest.raises(GuardRefused, match="quorum"):
        plan_changes(fleet_of("us"), states, ["eu"])


@pytest.mark.parametrize("has_joined", [False, True])
def test_clients_and_witnesses_learn_of_a_vm_only_after_it_has_joined(has_joined):
    fleet = fleet_of("eu us", tie_breaker=_VM)
    addresses = ADDRESSES | machine_addresses(fleet, replace(_JOINED, has_joined=has_joined))
    endpoints = agent_values(fleet, fleet.clusters[0], addresses)["etcd"]["endpoints"]
    assert ("192.0.2.7:2379" in endpoints) == has_joined
    witnesses = obsolete_witnesses(fleet_of("eu us"), fleet_resources(fleet, addresses), ["vm"])
    assert witnesses == (["vm-gtm-witness"] if has_joined else [])


async def test_the_removal_of_a_vm_deletes_only_its_witness():
    fleet = fleet_of("eu us", tie_breaker=_VM)
    resources = fleet_resources(fleet, ADDRESSES | machine_addresses(fleet, _JOINED))
    async with fleet_api(fleet_of("eu us"), yaml.safe_dump_all(resources)) as (api, store):
        witnesses = set(world_of(await store.list()).witnesses())
        await api.delete_witnesses("vm")
        assert witnesses - set(world_of(await store.list()).witnesses()) == {"vm-gtm-witness"}


@needs("helm")
@pytest.mark.parametrize("provider", ["secret", "cert-manager"])
def test_the_chart_runs_one_witness_without_the_managers_settings(provider):
    manager = {"replicas": 3, "settings": {"xds": {"listen": "127.0.0.1:1"}}}
    shared = {"identity": {"provider": provider}, "manager": manager}
    fleet = fleet_of("eu us", tie_breaker=_CLUSTER, values={"manager": shared})
    (values,) = release_values(fleet, fleet.kubernetes_clusters[-1], ADDRESSES).values()
    command = [tool("helm"), "template", "gtm", MANAGER.chart_path, "--values=-", "--kube-version=1.30.0"]
    text = subprocess.check_output(command, input=json.dumps(values), text=True)
    objects = {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(text) if item}
    settings = yaml.safe_load(objects["ConfigMap", "gtm-manager"]["data"]["manager.yaml"])
    assert ManagerSettings.model_validate(settings).witness_only
    pod = objects["StatefulSet", "gtm-manager"]["spec"]["template"]["spec"]
    assert {"name": "GTM_NAME", "value": "ap-gtm-witness"} in pod["containers"][0]["env"]
    assert "gtm-dns-identity" in str(pod["volumes"])
    assert "gtm-manager-identity" not in text


async def test_both_apply_commands_name_the_waiting_services_and_the_choices():
    fleet = fleet_of("eu us")
    async with fleet_api(fleet, _SERVICES) as (api, _):
        waiting = await api.services_that_need_a_quorum()
    assert has_two_sites(fleet)
    (finding,) = _failover_findings(fleet)
    for text in (finding, describe_manual_failover(waiting)):
        for part in ("fail over shop/db by itself", "tie-breaker", "localChecks", "gtm takeover"):
            assert part in text


@pytest.mark.parametrize(("names", "entry"), [("eu", None), ("eu us ap", None), ("eu us", _CLUSTER)])
def test_other_layouts_get_no_such_warning(names, entry):
    fleet = fleet_of(names, tie_breaker=entry)
    assert not has_two_sites(fleet)
    assert not _failover_findings(fleet)


def _failover_findings(fleet):
    resources, _ = load_documents(yaml.safe_dump_all(fleet_resources(fleet, ADDRESSES)) + _SERVICES)
    return [str(finding) for finding in analyze(resources) if "by itself" in finding.message]
