# SPDX-License-Identifier: Apache-2.0
"""Of two services that claim one host the older has it: in DNS, at gateways and in what `gtm apply` says."""

import pytest

from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.table import compile_table
from gtm.manager.outputs.dns import compile_zones
from gtm.model.document import DnsZone, Document, GlobalService
from gtm.model.world import World
from gtm.policy.analysis.rules import analyze
from gtm.routing.compute import compute_plan
from gtm.store import codec, keys
from gtm.store.codec import Epoch
from gtm.store.fold import fold_batch, fold_listing
from gtm.store.protocol import Entry, Listing, StoreKeyChange
from gtm.store.state_file import dump_world, load_world
from gtm.xds.service_policies import translate_services
from tests.support.records import service

HOST = "web.example.org"
ZETA, ALPHA = service("zeta", HOST), service("alpha", HOST)
ZONE = DnsZone.model_validate(
    {
        "metadata": {"name": "example"},
        "spec": {
            "origin": "example.org",
            "soa": {"mname": "ns1.example.org", "rname": "hostmaster.example.org"},
            "ns": ["ns1.example.org"],
            "records": [{"name": "ns1", "type": "A", "values": ["192.0.2.1"]}],
        },
    }
)


def _put(world: World, document: Document, revision: int) -> World:
    return fold_batch(
        world, [StoreKeyChange(keys.document(document.key), codec.encode(document), revision)], revision
    )


def _by_history() -> World:
    world = World()
    world = _put(_put(_put(world, ZONE, 2), ZETA, 3), ALPHA, 4)
    return _put(world, service("zeta", HOST, "more.example.org"), 9)


def _by_listing() -> World:
    epoch = Entry(keys.EPOCH, codec.encode(Epoch(number=1, cluster_id=7)), 1, 1)
    entries = [
        Entry(keys.document(document.key), codec.encode(document), revision, created)
        for document, revision, created in ((ZONE, 2, 2), (ZETA, 9, 3), (ALPHA, 4, 4))
    ]
    return fold_listing(World(), Listing((*entries, epoch), 9, 7))


@pytest.mark.parametrize("world", [_by_history(), _by_listing(), load_world(dump_world(_by_listing()))])
def test_the_older_service_has_the_host_everywhere(world: World) -> None:
    assert world.created[ZETA.key] < world.created[ALPHA.key]
    services = world.global_services()
    created = {str(key): world.created[document.key] for key, document in services.items()}
    zones, _ = compile_zones(world)
    table = compile_table(zones, compute_plan(world)[0], services=service_dns(services.values(), created))
    assert [finding for finding in table.findings if "shop/alpha" in finding]
    assert not [finding for finding in table.findings if finding.startswith("shop/zeta")]
    ir_services, conflicts = translate_services(world)
    assert [str(service.key) for service in ir_services] == ["shop/alpha", "shop/zeta"]
    assert conflicts == [f"GlobalService/shop/alpha: hosts: {HOST} is ignored; it belongs to shop/zeta"]
    errors = [str(finding) for finding in analyze(list(world.documents.values()), world.created)]
    assert any("shop/alpha" in error and "belongs to shop/zeta" in error for error in errors)


def test_who_leaves_and_comes_back_is_the_newer_one() -> None:
    world = fold_batch(_by_history(), [StoreKeyChange(keys.document(ZETA.key), None, 10)], 10)
    assert ZETA.key not in world.created
    world = _put(world, ZETA, 11)
    assert world.created[ZETA.key] == 11 > world.created[ALPHA.key]


def test_a_change_makes_nobody_younger() -> None:
    assert _by_history().created[ZETA.key] == 3
    assert isinstance(_by_history().documents[ZETA.key], GlobalService)
