# SPDX-License-Identifier: Apache-2.0
"""Load balancers of others: which are told of, and for how long."""

import pytest

from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.model.report import Gateway, GatewayPorts
from gtm_agent.addresses.load_balancers import ExternalLoadBalancerTracker
from gtm_agent.services import LoadBalancerAddress

pytestmark = pytest.mark.asyncio

WEB, API = ServiceKey("shop", "web"), ServiceKey("shop", "api")
ONE, SIX, NAMED = (
    LoadBalancerAddress("192.0.2.1", 443),
    LoadBalancerAddress("2001:db8:0::1", 443),
    LoadBalancerAddress("localhost", 80),
)


def foreign(name: str, address: str, port: int) -> Gateway:
    return Gateway(
        name=name,
        addresses=(address,),
        ports=GatewayPorts(public=port),
        locality=Locality("eu"),
        connect_only=True,
    )


class Told:
    """Counts what is said."""

    def __init__(self) -> None:
        self.times = 0
        self.balancers = ExternalLoadBalancerTracker(self.tell)

    def tell(self) -> None:
        self.times += 1

    def names(self) -> list[str]:
        return [gateway.name for gateway in self.balancers.gateways("eu")]


async def test_an_address_shared_by_several_services_is_reported_once() -> None:
    told = Told()
    told.balancers.update({WEB: (ONE, SIX), API: (ONE,)})
    assert told.balancers.gateways("eu") == (
        foreign("192.0.2.1:443", "192.0.2.1", 443),
        foreign("[2001:db8:0::1]:443", "2001:db8::1", 443),
    )
    assert told.balancers.names(WEB) == ("192.0.2.1:443", "[2001:db8:0::1]:443")
    told.balancers.update({API: (ONE,)})
    assert told.times == 1


async def test_names_are_resolved() -> None:
    told = Told()
    told.balancers.update({WEB: (NAMED,)})
    assert told.names() == []
    await told.balancers.refresh()
    (gateway,) = told.balancers.gateways("eu")
    assert "127.0.0.1" in gateway.addresses
    assert told.times == 1


async def test_one_that_isn_t_used_any_more_outlives_reports_that_name_it() -> None:
    told = Told()
    told.balancers.update({WEB: (ONE,)})
    told.balancers.update({WEB: (SIX,)})
    assert told.balancers.names(WEB) == (SIX.name,)
    assert told.names() == [ONE.name, SIX.name]


async def test_a_briefly_unreported_address_is_kept_even_across_a_restart() -> None:
    # The C library rejects a name that starts with a hyphen without sending a query.
    told = Told()
    told.balancers.update({WEB: (ONE,)})
    told.balancers.update({WEB: ()})
    assert told.balancers.names(WEB) == (ONE.name,)
    again = Told()
    again.balancers.update({WEB: (), API: (LoadBalancerAddress("-gone.invalid", 443),)})
    stood = [foreign("-gone.invalid:443", "192.0.2.5", 443), foreign(ONE.name, ONE.host, 443)]
    again.balancers.restore({WEB: [ONE.name, "eu-gw-1"], API: ["-gone.invalid:443"]}, stood)
    await again.balancers.refresh()
    assert again.balancers.names(WEB) == (ONE.name,)
    assert again.balancers.gateways("eu") == tuple(stood)
    again.balancers.update({WEB: None})
    assert again.balancers.names(WEB) == ()


async def test_a_new_name_takes_over_once_it_has_an_address() -> None:
    told = Told()
    told.balancers.update({WEB: (ONE,)})
    told.balancers.update({WEB: (NAMED,)})
    assert told.balancers.names(WEB) == (ONE.name,)
    await told.balancers.refresh()
    assert told.balancers.names(WEB) == (NAMED.name,)
    assert told.names() == [ONE.name, NAMED.name]
