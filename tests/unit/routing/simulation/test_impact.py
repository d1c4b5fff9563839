# SPDX-License-Identifier: Apache-2.0
"""The forecast impact of a change: moved traffic, added latency and egress cost."""

from typing import Any

import pytest

from gtm.model.document import CapacityPart, RegionTable, Routing
from gtm.model.outlook import Outlook
from gtm.model.persistent_map import Map
from gtm.model.report import LoadReport, ServiceLoad
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.impact import forecast_baseline, forecast_from_baseline
from gtm.routing.simulation.scenarios import with_drain, without_links
from tests.support.fleet_records import WEB
from tests.unit.routing.worlds import world

PAIRS = [
    {"source": "eu", "destination": "us", "roundTrip": "80ms", "egressPrice": 0.02},
    {"source": "eu", "destination": "ap", "roundTrip": "200ms", "egressPrice": 0.1},
    {"source": "us", "destination": "ap", "roundTrip": "120ms", "egressPrice": 0.05},
]


def fleet(rates: dict[str, float], **capacity: Any) -> World:
    """Each cluster's callers send at the given rate, and its ten endpoints serve 10 requests/s each."""
    base = world(Routing())
    document = base.global_services()[WEB]
    part = CapacityPart(requests_per_second_per_endpoint=10, target_utilisation=1, **capacity)
    changed = document.model_copy(update={"spec": document.spec.model_copy(update={"capacity": part})})
    table = RegionTable.model_validate({"metadata": {"name": "regions"}, "spec": {"pairs": PAIRS}})
    loads = {name: Map({"0": LoadReport(loads=(load(name, rate),))}) for name, rate in rates.items()}
    documents = base.documents.set(document.key, changed).set(table.key, table)
    return base.evolve(documents=documents, loads=Map(loads))


def load(cluster: str, rate: float) -> ServiceLoad:
    return ServiceLoad(service=str(WEB), source=f"cluster:{cluster}", requests_per_second=rate)


def look(before: World, after: World) -> Outlook:
    return forecast_from_baseline(
        forecast_baseline(before, compute_plan(before)[0]), after, compute_plan(after)[0]
    )


def test_a_drain_forecast_reports_moved_traffic_added_latency_and_egress_cost() -> None:
    now = fleet({"eu": 50, "us": 30, "ap": 20}, kilobytes_per_request=1000)
    found = look(now, with_drain(now, "eu")).impact
    assert found.moved.per_second == 50
    assert found.moved.percent == 50
    assert found.added_ms == pytest.approx(40)  # half of all requests go 80 ms further
    assert (found.crossing_before, found.crossing_after) == (0, 50)
    assert found.egress_before == 0
    assert found.egress_after == pytest.approx(50 * 3600 * 0.001 * 0.02)


def test_a_ttl_of_zero_leaves_no_stale_answers():
    before = fleet({})
    service = before.global_services()[WEB]
    dns = type(service.spec.dns).model_validate({"ttl": "0s"})
    uncached = service.model_copy(update={"spec": service.spec.model_copy(update={"dns": dns})})
    before = before.evolve(documents=before.documents.set(service.key, uncached))
    outlook = look(before, with_drain(before, "ap"))  # DNS clients are routed to ap
    assert any(change.source.startswith("clients:") for change in outlook.shares)
    assert outlook.impact.stale == ()


def test_rates_and_egress_cost_are_omitted_when_their_inputs_are_unknown() -> None:
    now = fleet({})
    found = look(now, with_drain(now, "eu")).impact
    assert found.moved.percent > 0
    assert found.moved.per_second is None
    assert found.egress_after is None
    assert look(fleet({"eu": 50}), with_drain(fleet({"eu": 50}), "eu")).impact.egress_after is None


def test_a_cut_link_moves_only_the_traffic_that_used_it() -> None:
    now = with_drain(fleet({"eu": 50, "us": 30, "ap": 20}), "eu")
    found = look(now, without_links(now, [("eu", "us")]))
    assert [(each.source, each.cluster, each.before, each.after) for each in found.shares] == [
        ("cluster:eu", "ap", 0, 100),
        ("cluster:eu", "us", 100, 0),
    ]
    assert found.impact.added_ms == pytest.approx(60)
    assert not look(now, without_links(now, [("us", "ap")])).shares


def test_a_limit_is_reported_as_exceeded_only_beyond_rounding_error() -> None:
    now = fleet({"eu": 90, "us": 60, "ap": 60})
    assert not look(now, now).impact.over_limit
    found = look(now, with_drain(now, "eu"))
    assert len(found.impact.over_limit) == 2
    assert "shop/web in us: 105/s of 100/s" in found.impact.over_limit
