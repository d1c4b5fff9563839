# SPDX-License-Identifier: Apache-2.0
"""The bounded store behind the dashboard's charts, and the DNS query rates in it."""

from gtm.control.views.dns_rates import DnsRateTable
from gtm.control.views.time_series import RETENTION_S, SeriesStore


def values(store, now_s, range_s=180, metric="rate", name="eu"):
    found = store.read("web", [name], now_s, range_s)
    return dict(zip(found.at_s, found.series[0].values[metric], strict=True))


def test_a_value_lasts_until_it_changes_and_a_missing_one_is_a_gap():
    store = SeriesStore(["rate"])
    for at_s, current in ((100, {"eu": [5]}), (105, {"eu": [5]}), (110, {}), (120, {"eu": [0]})):
        store.record(at_s, "web", current)
    seen = values(store, 130)
    assert [seen[at_s] for at_s in (99, 100, 109, 110, 119, 120, 130)] == [None, 5, 5, None, None, 0, 0]
    assert store.point_count == 3
    assert set(values(store, 5000).values()) == {0}


def test_a_short_spike_of_errors_shows_in_the_longest_range():
    store = SeriesStore(["errors"], peak_metrics=["errors"])
    for at_s, ratio in ((0, 0), (1000, 0.5), (1002, 0)):
        store.record(at_s, "web", {"eu": [ratio]})
    seen = values(store, 50_000, RETENTION_S, "errors")
    assert {at_s: ratio for at_s, ratio in seen.items() if ratio} == {1440: 0.5}


def test_at_the_limit_the_oldest_period_goes_and_steady_series_stay():
    store = SeriesStore(["rate"], max_total_points=100)
    for at_s in range(1000):
        store.record(at_s, "web", {"eu": [at_s], "us": [7]})
        assert store.point_count <= 100
    assert (values(store, 999)[960], values(store, 999)[850]) == (960, None)
    assert values(store, 999, name="us")[960] == 7


def test_more_series_than_the_limit_are_ignored_until_old_ones_expire():
    store = SeriesStore(["rate"], max_total_points=100)
    for value in range(5):
        store.record(0, "web", {str(number): [value] for number in range(500)})
    assert (len(store.names("web")), store.point_count <= 100) == (50, True)
    store.record(1, "web", {})
    store.record(2 * RETENTION_S, "web", {})
    store.record(2 * RETENTION_S, "web", {"new": [1]})
    assert store.names("web") == ["new"]


def test_a_clock_that_is_set_back_still_shows_the_latest_value():
    store = SeriesStore(["rate"])
    store.record(1000, "web", {"eu": [1]})
    store.record(400, "web", {"eu": [2]})
    assert values(store, 401)[1000] == 2


def test_dns_counters_become_rates():
    table = DnsRateTable()
    for second in range(0, 40, 2):
        busy = min(second, 20)
        counters = [
            ({"rcode": "NOERROR", "cluster": "eu"}, 30 * busy),
            ({"rcode": "NOERROR", "cluster": ""}, 10 * busy),
        ]
        table.update(1000 + second, second, counters)
    found = table.read(1038, 180)
    (code,), (cluster,) = found.by_rcode.series, found.by_cluster.series
    at = found.by_rcode.at_s.index(1020)
    assert (code.values["queries_per_s"][at], cluster.values["queries_per_s"][at]) == (40, 30)
    assert code.values["queries_per_s"][-1] == 0
