# SPDX-License-Identifier: Apache-2.0
"""The records to publish to a server that cannot steer: names, addresses, TTLs and findings."""

from dataclasses import replace
from ipaddress import ip_address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.dns.answer_table.service_inputs import ServiceDns
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import name_from_text, name_to_text
from gtm.dns.publish.desired import (
    DesiredRecords,
    PublicationInputs,
    PublishedShare,
    choose_addresses,
    desired_records,
)
from gtm.dns.zone import parse_zone
from gtm.model.document import DnsPublicationSpec
from gtm.model.reason import Because, Reason
from tests.support.dns import CLIENT_MAP, ZONE, plan, route, service

INPUTS = PublicationInputs(plan=plan(), client_map=CLIENT_MAP)
EMPTY = {"zone": "example.com", "owner": "prod", "rfc2136": {"server": "127.0.0.1:53"}}


def desired(inputs: PublicationInputs = INPUTS, **spec: object) -> DesiredRecords:
    return desired_records(DnsPublicationSpec.model_validate(EMPTY | spec), inputs)


def texts(found: DesiredRecords, rtype: int = RRType.A) -> dict[str, list[str]]:
    return {
        name_to_text(name): [str(ip_address(rdata)) for rdata in wanted.rrsets[rtype].rdatas]
        for name, wanted in found.names.items()
        if rtype in wanted.rrsets
    }


WEB = "web.shop.example.com."


def test_the_default_locality_is_published_and_a_host_that_is_down_keeps_its_name() -> None:
    found = desired()
    assert texts(found) == {WEB: ["203.0.113.11"]}
    down = found.names[name_from_text("down.shop.example.com.")]
    assert (down.rrsets, down.owned_types, down.service) == ({}, (RRType.A, RRType.AAAA), "shop/down")


def test_a_chosen_locality_is_published_with_addresses_from_each_cluster_in_turn() -> None:
    found = desired(clientLocality="east")
    assert texts(found) == {WEB: ["203.0.113.1", "203.0.113.2", "203.0.113.11"]}
    assert texts(found, RRType.AAAA) == {WEB: ["2001:db8:1::1"]}
    assert texts(desired(clientLocality="east", maxAnswers=2)) == {WEB: ["203.0.113.1", "203.0.113.11"]}
    assert found.names[name_from_text(WEB)].rrsets[RRType.A].ttl == 20
    assert desired(ttl="5m").names[name_from_text(WEB)].rrsets[RRType.A].ttl == 300


@pytest.mark.parametrize(
    ("least", "eu", "published"),
    [
        (0.5, 99, {"eu"}),
        (0, 99, {"eu", "us"}),
        (0.5, 60, {"eu", "us"}),
        (1, 50, {"eu", "us"}),
        (1, 51, {"eu"}),
    ],
)
def test_a_cluster_below_least_share_is_not_published(least: float, eu: int, published: set[str]) -> None:
    inputs = replace(INPUTS, plan=plan(web=service(route("west", eu=eu, us=100 - eu))))
    found = texts(desired(inputs, leastShare=least))[WEB]
    assert {"us" if text.endswith(".11") else "eu" for text in found} == published


def test_only_the_named_clusters_are_published() -> None:
    assert texts(desired(clientLocality="east", clusters=["us"])) == {WEB: ["203.0.113.11"]}
    assert texts(desired(clusters=["eu"])) == {}


def test_fallback_addresses_are_published_whatever_clusters_are_named() -> None:
    outcome = Because(Reason.ALL_DOWN_FALLBACK)
    down = service(route("west", outcome), fallback_addresses=("192.0.2.77",))
    assert texts(desired(replace(INPUTS, plan=plan(web=down)), clusters=["eu"])) == {WEB: ["192.0.2.77"]}


def test_hosts_outside_the_zone_and_of_other_namespaces_are_left_out() -> None:
    assert desired(zone="example.net").names == {}
    own = replace(parse_zone(ZONE, "example.com"), namespaces=("other",))
    found = desired(replace(INPUTS, zones={own.key: own}))
    assert found.names == {}
    assert "only for namespaces other" in found.findings[0]


def test_named_ports_are_published_as_srv() -> None:
    inputs = replace(INPUTS, services={"shop/web": ServiceDns(ports=(("http", 80),))})
    wanted = desired(inputs).names[name_from_text("_http._tcp." + WEB)]
    assert wanted.owned_types == (RRType.SRV,)
    assert wanted.rrsets[RRType.SRV].rdatas == (b"\0\0\0\0\0\x50" + name_from_text(WEB),)


def test_static_records_are_published_on_request_except_the_apex_soa_and_ns() -> None:
    own = parse_zone(ZONE, "example.com")
    inputs = replace(INPUTS, zones={own.key: own})
    apex = desired(inputs, staticRecords=True).names[own.key]
    assert set(apex.rrsets) == {RRType.MX}
    assert name_from_text("www.example.com.") in desired(inputs, staticRecords=True).names
    assert name_from_text("www.example.com.") not in desired(inputs).names
    assert "there is no DnsZone" in desired(staticRecords=True).findings[0]


def test_an_unknown_locality_is_reported_and_replaced_by_the_default() -> None:
    found = desired(clientLocality="north")
    assert texts(found) == {WEB: ["203.0.113.11"]}
    assert "north isn't in the ClientMap; west is published" in found.findings[0]


def test_hosts_with_the_reserved_registry_label_are_omitted() -> None:
    hosts = ("_gtm.web.example.com", "web.example.com")
    found = desired(replace(INPUTS, plan=plan(web=service(route("west", us=100), hosts=hosts))))
    assert list(texts(found)) == ["web.example.com."]
    assert "the label _gtm is reserved" in found.findings[0]


SHARES = st.lists(
    st.builds(
        PublishedShare,
        cluster=st.text("abcdef", min_size=1, max_size=3),
        weight=st.integers(1, 100),
        addresses=st.lists(st.binary(min_size=4, max_size=4), max_size=5, unique=True).map(tuple),
    ),
    max_size=6,
    unique_by=lambda share: share.cluster,
)


@given(SHARES, st.floats(0, 1), st.integers(1, 8), st.randoms(use_true_random=False))
def test_chosen_addresses_are_bounded_order_independent_and_include_the_largest_share(
    shares: list[PublishedShare], least: float, limit: int, order: object
) -> None:
    found = choose_addresses(shares, least, limit)
    assert len(found) == len(set(found)) <= limit
    assert found == tuple(sorted(found))
    shuffled = list(shares)
    order.shuffle(shuffled)  # type: ignore[attr-defined]
    assert choose_addresses(shuffled, least, limit) == found
    if shares:
        heaviest = min(shares, key=lambda share: (-share.weight, share.cluster))
        assert (
            not heaviest.addresses
            or heaviest.addresses[0] in found
            or heaviest.weight < max(share.weight for share in shares)
        )
        allowed = {a for share in shares if share.weight >= least * heaviest.weight for a in share.addresses}
        assert set(found) <= allowed
        assert len(found) == min(limit, len(allowed))
