# SPDX-License-Identifier: Apache-2.0
"""The YAML of the tutorial's section on two clusters fails over when etcd's quorum dies with a cluster."""

import re
from pathlib import Path

import pytest
import yaml

from gtm.model.document import DnsZone
from gtm.model.ids import ServiceKey
from gtm.store import codec, keys
from tests.simulation.ingress_fleet import IngressFleet

PAGE = (Path(__file__).parents[2] / "docs/start/your-ingress.md").read_text()
HOST, SERVICE = "shop.apps.example.com", "shop/shop-apps-example-com"


def blocks(heading):
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"^```\w+\n(.*?)^```", section, re.DOTALL | re.MULTILINE)


def tutorial_fleet(zone_fields, service_fields):
    """Follow step 2, and step 5 if there are `service_fields`."""
    spec = {
        "origin": "apps.example.com",
        "soa": {"mname": "ns1.example.com", "rname": "hostmaster.example.com"},
        "ns": ["ns1.example.com"],
        **yaml.safe_load(blocks("2. Let clusters claim hosts")[1]),
        **zone_fields,
    }
    zone = DnsZone.model_validate({"metadata": {"name": "apps"}, "spec": spec})
    fleet = IngressFleet([], ("eu", "us"))
    fleet.export("shop/web", HOST)
    changes = {keys.document(zone.key): codec.encode(zone)}
    written = fleet.store.world.global_services()[ServiceKey("shop", "web")]
    changes[keys.document(written.key)] = None
    if service_fields is not None:
        manifest = yaml.safe_load(blocks("5. Tune one host")[0].partition("\n")[2].removesuffix("END\n"))
        manifest["spec"] |= service_fields
        document = type(written).model_validate(manifest)
        changes[keys.document(document.key)] = codec.encode(document)
    fleet.store.commit(changes)
    fleet.services = [SERVICE]
    fleet.run(20)
    return fleet


ZONE, TUNED = map(yaml.safe_load, blocks("Two clusters"))
WITHOUT_THE_SETTING = {"defaultRouting": {"strategy": "failover", "order": ["eu", "us"]}}


@pytest.mark.parametrize(
    ("zone_fields", "service_fields", "survivor"),
    [(ZONE, None, "us"), (ZONE, TUNED, "us"), (WITHOUT_THE_SETTING, None, "eu"), (ZONE, {}, "eu")],
    ids=["zone", "service", "zone without the setting", "service without the setting"],
)
def test_the_standby_gets_the_clients_without_a_quorum(zone_fields, service_fields, survivor):
    fleet = tutorial_fleet(zone_fields, service_fields)
    assert fleet.served_by("eu", "dns-us") == [SERVICE]
    assert bool(fleet.warnings()) == (survivor == "eu")
    fleet.kill("eu")
    fleet.change(etcd_up=False)
    fleet.run(60)
    assert [name for name in ("eu", "us") if fleet.served_by(name, "dns-us")] == [survivor]
