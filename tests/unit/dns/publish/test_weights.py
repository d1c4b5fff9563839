# SPDX-License-Identifier: Apache-2.0
"""The weights that a provider ends up with if external-dns never deletes a record.

Every step uses a new publisher, as after a restart or a change of leader.
"""

import tempfile
from pathlib import Path

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.publish.external_dns_dir import DirectoryPublication
from gtm.model.document import DnsPublicationSpec
from tests.support.dns_endpoints import DUAL_STACK, fleet


class UpsertOnly:
    """A directory publication, and the weights of a provider that applies it with `upsert-only`."""

    def __init__(self, directory):
        self.directory = directory
        self.file = directory / "corp.web.example.com.yaml"
        self.weights = {"A": {}, "AAAA": {}}

    async def publish(self, inputs, weights="aws", **more):
        part = {"folder": str(self.directory), "weights": weights}
        spec = DnsPublicationSpec.model_validate(
            {"zone": "example.com", "owner": "prod", "dnsEndpoint": part} | more
        )
        publication = DirectoryPublication("corp", spec, spec.dns_endpoint)
        proposal = await publication.publish(inputs, may_write=lambda: True)
        assert (await publication.publish(inputs, may_write=lambda: True)).changes == ()
        for endpoint in self.endpoints():
            assert endpoint["targets"]
            for weight in endpoint.get("providerSpecific", ()):
                self.weights[endpoint["recordType"]][endpoint["setIdentifier"]] = int(weight["value"])
        return proposal

    def endpoints(self):
        return yaml.safe_load(self.file.read_text())["spec"]["endpoints"]


@pytest.fixture
def provider(tmp_path):
    return UpsertOnly(tmp_path)


@pytest.mark.parametrize(
    "after",
    [
        fleet({"eu": 0, "us": 100}),
        fleet({"eu": 0, "us": 100}, addresses={"eu": ()}),
        fleet({"eu": 0, "us": 100}, addresses={"eu": ("lb.example.net",)}),
        fleet({"us": 100}),
    ],
    ids=["down", "no addresses", "only a host name", "removed"],
)
async def test_a_cluster_without_traffic_has_weight_zero(provider, after):
    await provider.publish(fleet({"eu": 60, "us": 40}))
    assert provider.weights["A"] == {"eu": 60, "us": 40}
    await provider.publish(after)
    assert provider.weights == {"A": {"eu": 0, "us": 100}, "AAAA": {"eu": 0, "us": 100}}


async def test_a_record_that_is_only_in_the_provider_is_zeroed(provider):
    provider.weights["A"] = {"eu": 3, "us": 1, "fallback": 1}
    await provider.publish(fleet({"eu": 0, "us": 100}, fallback=("192.0.2.77",)))
    assert provider.weights["A"] == {"eu": 0, "us": 100, "fallback": 0}


async def test_a_cluster_that_loses_one_family_keeps_the_other(provider):
    await provider.publish(fleet({"eu": 60, "us": 40}))
    await provider.publish(fleet({"eu": 60, "us": 40}, addresses={"eu": DUAL_STACK["eu"][:1]}))
    assert provider.weights == {"A": {"eu": 60, "us": 40}, "AAAA": {"eu": 0, "us": 100}}


async def test_a_cluster_outside_the_publication_appears_only_if_it_was_published(provider):
    await provider.publish(fleet({"eu": 60, "us": 39, "ap": 1}), clusters=["eu", "us"])
    assert provider.weights["A"] == {"eu": 61, "us": 39}
    await provider.publish(fleet({"eu": 60, "us": 39, "ap": 1}), clusters=["us"])
    assert provider.weights["A"] == {"eu": 0, "us": 100}


async def test_a_small_canary_keeps_its_share(provider):
    await provider.publish(fleet({"eu": 98, "us": 1, "ap": 1}), clusters=["eu", "ap"])
    assert provider.weights["A"] == {"eu": 99, "ap": 1}


async def test_a_family_without_traffic_is_withdrawn_reported_and_remembered(provider):
    await provider.publish(fleet({"eu": 100}))
    proposal = await provider.publish(fleet({"us": 100}, addresses={"us": DUAL_STACK["us"][:1]}))
    assert {endpoint["recordType"] for endpoint in provider.endpoints()} == {"A"}
    (finding,) = proposal.findings
    assert "web.example.com AAAA" in finding
    assert "--policy=sync" in finding
    assert (await provider.publish(fleet({"us": 100}))).findings == ()
    assert provider.weights["AAAA"] == {"eu": 0, "us": 100}


async def test_without_weights_the_one_record_is_replaced(provider):
    await provider.publish(fleet({"eu": 60, "us": 40}))
    await provider.publish(fleet({"eu": 0, "us": 100}), weights="none")
    assert [(*each["targets"], each.get("setIdentifier")) for each in provider.endpoints()] == [
        (address, None) for address in DUAL_STACK["us"]
    ]
    assert "--policy=sync" in (await provider.publish(fleet({"us": 0}), weights="none")).findings[0]


async def test_a_cluster_named_fallback_has_one_record(provider):
    addresses = {"fallback": ("192.0.2.1",)}
    await provider.publish(fleet({"fallback": 100}, addresses=addresses, fallback=("192.0.2.77",)))
    assert [each["targets"] for each in provider.endpoints()] == [["192.0.2.1"]]


async def test_the_oldest_removed_clusters_are_dropped_at_route_53s_record_limit(provider):
    for generation in range(4):
        names = [f"g{generation}-{number:02}" for number in range(50)]
        addresses = dict.fromkeys(names, ("192.0.2.1",))
        await provider.publish(fleet(dict.fromkeys(names, 2), addresses=addresses))
    assert {each["setIdentifier"][:2] for each in provider.endpoints()} == {"g2", "g3"}
    assert sum(provider.weights["A"].values()) == 100


@pytest.mark.parametrize("damage", ["spec: [", "spec: {endpoints: [7, {recordType: A}]}", "metadata: 7"])
async def test_a_damaged_file_is_replaced(provider, damage):
    await provider.publish(fleet({"eu": 100}))
    provider.file.write_text(provider.file.read_text().partition("\n")[0] + "\n" + damage)
    await provider.publish(fleet({"eu": 0, "us": 100}))
    assert provider.weights["A"] == {"eu": 0, "us": 100}


CLUSTER = st.tuples(st.integers(0, 33), st.sets(st.sampled_from([0, 1])))


@settings(max_examples=50, deadline=None)
@given(st.lists(st.dictionaries(st.sampled_from(sorted(DUAL_STACK)), CLUSTER), max_size=6))
async def test_after_any_history_the_provider_has_the_planned_shares(steps):
    with tempfile.TemporaryDirectory() as directory:
        provider = UpsertOnly(Path(directory))
        for step in steps:
            addresses = {name: tuple(DUAL_STACK[name][at] for at in has) for name, (_, has) in step.items()}
            await provider.publish(fleet({name: step[name][0] for name in step}, addresses=addresses))
            for family, published in enumerate(provider.weights.values()):
                planned = {name: weight for name, (weight, has) in step.items() if weight and family in has}
                assert not published or sum(published.values()) == 100
                addressed = sum(weight for weight, has in step.values() if has)
                if not published and 2 * sum(planned.values()) <= addressed:
                    continue  # a partial family is withheld until it is first published
                if planned:
                    assert {name for name in published if published[name]} == planned.keys()
                for name, weight in planned.items():
                    assert abs(published[name] - 100 * weight / sum(planned.values())) < 1
