# SPDX-License-Identifier: Apache-2.0
"""Gateways route a host to the namespace that DNS serves."""

from gtm.xds.snapshot import prepare_translation
from tests.support.host_owners import HOST, Fleet, listing, zone


def test_gateways_follow_the_owner_of_a_host_and_its_release() -> None:
    fleet = Fleet(zone(), listing("rival/old", synced=True), listing("shop/web", HOST, synced=True))
    translation = None

    def serving() -> list[str]:
        nonlocal translation
        translation = prepare_translation(fleet.cycle.world, fleet.cycle.plan, translation)
        services = translation.catalog.services
        return [str(key) for key, parts in services.items() if HOST in parts.service.hosts.public]

    fleet.apply(listing("rival/old", HOST, synced=True))
    assert serving() == ["shop/web"]
    fleet.apply(listing("shop/web", synced=True))
    assert serving() == []
    fleet.wait(600)
    assert serving() == ["rival/old"]
