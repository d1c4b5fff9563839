# SPDX-License-Identifier: Apache-2.0
"""The services of a group leave a cluster and return together, but none loses its last cluster."""

from gtm.model.document import DelayedFailback, GlobalService, Routing
from gtm.model.ids import ServiceKey
from gtm.model.override import Action
from gtm.model.persistent_map import Map
from gtm.model.report import ServiceReport
from gtm.model.world import World
from gtm.routing.compute import compute_plan, replan
from gtm.routing.simulation.scenarios import settle_ledgers
from tests.support.fleet_records import CLIENTS, WEB, report
from tests.unit.routing.worlds import NOW, override, world

CART = ServiceKey("shop", "cart")
ORDERED = Routing(strategy="failover", order=("eu", "us", "ap"))


def shop(
    *, web: dict[str, int], cart: dict[str, int], routing: Routing = ORDERED, group: str = "shop"
) -> World:
    """Return two services of one group, with the given healthy endpoints out of ten."""
    now = world(routing, healthy=web)
    (document,) = now.global_services().values()
    documents = {}
    for name in ("web", "cart"):
        metadata = document.metadata.model_copy(update={"name": name})
        spec = document.spec.model_copy(update={"group": group if name == "web" else "shop", "hosts": ()})
        found = GlobalService(metadata=metadata, spec=spec)
        documents[found.key] = found
    return now.evolve(
        documents=now.documents.update(documents), services=now.services.set(CART, reports(cart))
    )


def reports(healthy: dict[str, int]) -> Map[str, ServiceReport]:
    return Map({name: report(name, 10, count) for name, count in healthy.items()})


def shares(now: World, key: ServiceKey) -> dict[str, int]:
    route = compute_plan(now)[0].services[str(key)].route(CLIENTS)
    assert route is not None
    return {target.cluster: target.weight for target in route.targets}


FINE = {"eu": 10, "us": 10, "ap": 10}
SICK = {"eu": 0, "us": 10, "ap": 10}


def test_a_service_takes_its_group_out_of_a_cluster() -> None:
    now = settle_ledgers(shop(web=FINE, cart=SICK))
    assert shares(now, WEB) == shares(now, CART) == {"us": 100}
    route = compute_plan(now)[0].services[str(WEB)].route(CLIENTS)
    assert route is not None
    assert [str(each.because) for each in route.excluded] == [
        "eu is out of rotation for shop/cart, which is in the same group"
    ]
    assert now.service_ledgers[WEB].out["eu/public"].reason == "grouped"


def test_services_of_other_groups_stay() -> None:
    assert shares(settle_ledgers(shop(web=FINE, cart=SICK, group="other")), WEB) == {"eu": 100}


def test_the_group_fails_back_with_the_same_ramp() -> None:
    routing = ORDERED.model_copy(update={"failback": DelayedFailback(after="60s")})
    now = settle_ledgers(shop(web=FINE, cart=SICK, routing=routing))
    back = settle_ledgers(now.evolve(services=now.services.set(CART, reports(FINE))))
    assert shares(back, WEB) == shares(back, CART) == {"us": 100}
    due = settle_ledgers(back.evolve(clock=NOW + 60))
    for seconds, expected in ((0, {"us": 90, "eu": 10}), (20, {"us": 50, "eu": 50}), (45, {"eu": 100})):
        later = due.evolve(clock=NOW + 60 + seconds)
        assert shares(later, WEB) == shares(later, CART) == expected


def test_draining_one_service_drains_its_group() -> None:
    drain = override(Action.DRAIN, created_at=NOW - 20, service=str(CART))
    now = settle_ledgers(shop(web=FINE, cart=FINE).evolve(overrides=drain))
    assert shares(now, WEB) == shares(now, CART) == {"eu": 50, "us": 50}
    gone = settle_ledgers(now.evolve(clock=NOW + 100))
    assert shares(gone, WEB) == shares(gone, CART) == {"us": 100}


def test_a_group_never_removes_a_services_last_cluster() -> None:
    strict = ORDERED.model_copy(update={"all_down": "noData"})  # which never panics
    web, cart = {"eu": 10, "us": 0, "ap": 0}, {"eu": 0, "us": 10, "ap": 0}
    now = settle_ledgers(shop(web=web, cart=cart, routing=strict))
    assert shares(now, WEB) == {"eu": 100}
    assert shares(now, CART) == {"us": 100}


def test_a_service_that_is_down_everywhere_does_not_move_its_group() -> None:
    now = settle_ledgers(shop(web=FINE, cart={"eu": 0, "us": 0, "ap": 0}))
    assert shares(now, WEB) == {"eu": 100}


def test_a_service_in_panic_mode_does_not_move_its_group() -> None:
    """One service's broken health check must not push the whole group into its remaining cluster."""
    doubted = {"eu": 0, "us": 0, "ap": 10}
    now = settle_ledgers(shop(web=doubted, cart=FINE, routing=Routing(strategy="spray")))
    assert shares(now, WEB).keys() == FINE.keys(), "panic"
    assert shares(now, CART).keys() == FINE.keys()
    alone = settle_ledgers(now.evolve(services=now.services.set(WEB, reports(SICK))))
    assert "eu" not in shares(alone, CART), "one that isn't doubted pulls"


def test_a_report_of_one_service_replans_the_whole_group() -> None:
    now = settle_ledgers(shop(web=FINE, cart=FINE))
    memory = replan(None, now).plan_cache
    assert replan(
        memory, now.evolve(services=now.services.set(CART, reports(SICK)))
    ).replanned_or_deleted_services == {
        WEB,
        CART,
    }
