# SPDX-License-Identifier: Apache-2.0
"""Recording, seeds, alerts and gauges of one manager, with an injected clock."""

from types import SimpleNamespace

import msgspec
import numpy as np
import pytest

from gtm.control.demand.forecaster import DemandForecaster, expected_demand
from gtm.control.demand.history_file import TOTAL, HistoryFile
from gtm.control.demand.seeds import Seed
from gtm.forecast.headroom import service_loads_and_limits
from gtm.forecast.outlook import forecast_demand
from gtm.forecast.series import DemandSeries
from gtm.forecast.steps import DAY, HISTORY_DAYS, HOUR, STEP_S
from gtm.model.document import Routing
from gtm.model.errors import ConfigError
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import with_demand, with_drain, without_cluster
from gtm.store import keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.support.fleet_records import WEB
from tests.unit.routing.simulation.test_impact import fleet
from tests.unit.routing.worlds import CLIENTS, world

SERVICE = str(WEB)
START = 20_000 * DAY
"""A step at midnight."""


class Site(SimpleNamespace):
    """A manager of three clusters with a limit of 100 requests/s each."""

    def __init__(self, folder):
        super().__init__(name="m1", store=MemoryStore(), connected=True, step=START, folder=folder)
        self.see(fleet({}))
        self.restart()

    def restart(self):
        self.forecaster = DemandForecaster(self, self.folder, lambda: self.step * STEP_S)

    def see(self, state):
        self.world, self.plan = state, compute_plan(state)[0]

    async def sample(self, step, **rates):
        self.step = START + step
        self.see(fleet(rates))
        await self.forecaster.sample()

    async def seed(self, rates):
        seed = Seed((START - len(rates)) * STEP_S, [float(rate) for rate in rates])
        await self.store.commit([], [Put(keys.demand_seed(SERVICE), msgspec.json.encode(seed))])
        await self.forecaster.predict()

    def totals(self):
        return self.forecaster.history(SERVICE)[TOTAL].values

    def gauge(self, name):
        (family,) = [each for each in self.forecaster.collect() if each.name == name]
        return {list(each.labels.values())[-1]: each.value for each in family.samples}


def days(peak):
    """Three days of 50 requests/s, with a peak from 03:00 to 04:00."""
    return np.tile(np.where(np.arange(DAY) // HOUR == 3, peak, 50.0), 3)


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def room_of(state):
    return next(service_loads_and_limits(state, compute_plan(state)[0], {SERVICE}))


async def test_history_survives_a_restart_and_leaves_gaps_while_disconnected(site):
    await site.sample(0, eu=10)
    await site.sample(0, eu=20, us=10)
    site.connected = False
    await site.sample(1, eu=30)
    site.connected = True
    await site.sample(2, eu=0)
    await site.sample(3, eu=5)
    site.forecaster.save()
    site.restart()
    np.testing.assert_array_equal(site.totals(), [20, np.nan, 0, 5])


def test_history_is_bounded_and_a_wrong_clock_erases_at_most_a_day(tmp_path):
    file = HistoryFile(tmp_path / "demand.db")
    for day in (*range(30), 9999):
        file.record(START + day * DAY, {(SERVICE, TOTAL): day})
    assert not file.read(SERVICE, START + 7 * DAY, {})
    assert np.count_nonzero(file.read(SERVICE, START + 29 * DAY, {})[TOTAL].values > 0) == HISTORY_DAYS


async def test_a_corrupt_file_is_reported_set_aside_and_seeded_again(site):
    (site.folder / "demand.db").write_bytes(b"broken" * 1000)
    await site.seed([7])
    assert "cannot use the demand history" in site.forecaster.alerts[0]
    await site.forecaster.predict()
    assert (site.forecaster.alerts, site.totals().tolist()) == ([], [7])


async def test_a_failing_disk_does_not_stop_the_gauge(site):
    (site.folder / "demand.db").mkdir()
    await site.sample(0, eu=10)
    await site.sample(1, eu=20)
    assert "cannot use the demand history" in site.forecaster.alerts[0]
    assert site.gauge("gtm_demand_after_loss_requests_per_second")["eu"] == 20


async def test_recorded_values_win_over_a_seed_which_expires(site):
    await site.sample(-1, eu=9)
    await site.sample(0, eu=8)
    await site.seed([1, 2, 3])
    assert site.totals().tolist() == [1, 2, 9, 8]
    site.step += (HISTORY_DAYS + 1) * DAY
    await site.forecaster.predict()
    assert not (await site.store.list("demand/")).entries


@pytest.mark.parametrize(
    ("peak", "alert", "scopes"),
    [
        (190, "", []),
        (250, "its clusters if ap is lost", ["without-largest"]),
        (400, "all its clusters", None),
    ],
)
async def test_the_alert_comes_before_the_overload(site, peak, alert, scopes):
    await site.seed(days(peak))
    await site.sample(0, eu=50)
    scopes = ["fleet", "without-largest"] if scopes is None else scopes
    assert site.gauge("gtm_forecast_overload_seconds") == dict.fromkeys(scopes, 3 * 3600)
    assert [f"overload {alert} from 2024-10-04 03:00" in each for each in site.forecaster.alerts] == [
        True
    ] * bool(alert)


async def test_the_growth_ratio_rises_half_an_hour_before_a_peak(site):
    await site.seed(days(150))
    for step, ratio in ((2 * HOUR, 1), (2 * HOUR + 8, 3)):
        await site.sample(step, eu=50)
        await site.forecaster.predict()
        await site.forecaster.sample()
        assert site.gauge("gtm_forecast_growth_ratio") == {SERVICE: pytest.approx(ratio, rel=0.02)}


async def test_each_source_peaks_at_its_own_time(site):
    file = HistoryFile(site.folder / "demand.db")
    for hour in range(-72, 0):
        eu = 80 if hour % 24 < 12 else 20
        rates = {(SERVICE, TOTAL): 100, (SERVICE, "cluster:eu"): eu, (SERVICE, "cluster:us"): 100 - eu}
        file.record(START + hour * HOUR, rates)
    await site.sample(0, eu=80, us=20)
    found = await expected_demand(site.forecaster, site.world, site.plan, (START + 18 * HOUR) * STEP_S)
    assert found == {SERVICE: pytest.approx({"cluster:eu": 20, "cluster:us": 80}, abs=1)}
    with pytest.raises(ConfigError, match="within the next 7 days"):
        await expected_demand(site.forecaster, site.world, site.plan, (START + 8 * DAY) * STEP_S)


def test_overload_times_leave_out_a_drained_cluster():
    history, state = DemandSeries(START - 3 * DAY, days(150)), fleet({"eu": 50})

    def times(state):
        found = forecast_demand(room_of(state), history, {}, START * STEP_S, 86400).overloads
        return {(each.scope, each.cluster): each.expected_at for each in found if each.expected_at}

    at = (START + 3 * HOUR) * STEP_S
    assert times(state) == {("cluster", "eu"): at}
    assert times(with_drain(state, "ap")) == {("cluster", "eu"): at, ("without-largest", "eu"): at}


@pytest.mark.parametrize(
    "routing",
    [
        Routing(),
        Routing(strategy="failover", order=("eu", "us", "ap")),
        Routing(strategy="weighted", weights={"eu": 60, "us": 30, "ap": 10}),
    ],
)
def test_demand_after_a_loss_agrees_with_the_planner(routing):
    rates = {str(CLIENTS): 100.0}
    state = with_demand(world(routing), {SERVICE: rates})
    loads = [room_of(without_cluster(state, name)).loads(rates) for name in ("ap", "eu", "us")]
    worst = {name: max(each.get(name, 0) for each in loads) for name in ("ap", "eu", "us")}
    assert room_of(state).after_worst_loss() == pytest.approx(worst, abs=1)


def test_the_callers_of_a_lost_cluster_count_as_moved():
    assert max(room_of(fleet({"eu": 50, "us": 30, "ap": 20})).after_worst_loss().values()) >= 70
