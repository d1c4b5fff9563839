# SPDX-License-Identifier: Apache-2.0
"""The growth forecast, the choice of the revision to compact to, and the warnings about space."""

import pytest

from gtm.control.diagnostics.etcd_space import database_alerts, database_risks
from gtm.store.etcd.space import Database, DatabaseGrowth, DatabaseUsage, Retention

HOUR, DAY, MIB, GIB = 3600, 86400, 2**20, 2**30


def _forecasts(size_at, until_s):
    growth = DatabaseGrowth()
    for now_s in range(0, until_s, 300):
        growth.add(now_s, size_at(now_s))
        yield growth.full_in_s(2 * GIB - size_at(now_s))


def _usage(percent):
    return DatabaseUsage(size_bytes=percent, in_use_bytes=percent, quota_bytes=100, nospace=False)


def test_steady_growth_gives_the_time_until_full() -> None:
    *_, last = _forecasts(lambda now_s: 2 * GIB * now_s // (44 * DAY), 4 * DAY)
    assert last == pytest.approx(40 * DAY, rel=0.05)


@pytest.mark.parametrize(
    "size_at",
    [
        lambda now_s: MIB * (5 + 5 * (now_s % HOUR) / HOUR),
        lambda now_s: MIB * (500 if now_s > 5 * HOUR else 5),
    ],
    ids=["hourly compaction", "one bulk change"],
)
def test_irregular_growth_gives_no_forecast(size_at) -> None:
    assert set(_forecasts(size_at, 2 * DAY)) == {None}


def test_history_is_kept_for_the_retention_and_compacted_every_five_minutes() -> None:
    retention = Retention(HOUR)
    targets = {now_s: retention.next_revision(now_s, now_s + 1, _usage(1)) for now_s in range(0, 2 * HOUR, 5)}
    due = {now_s: target for now_s, target in targets.items() if target}
    assert due == {now_s: now_s + 1 - HOUR for now_s in range(HOUR, 2 * HOUR, 300)}


def test_live_keys_that_fill_the_database_do_not_cause_constant_compaction() -> None:
    retention = Retention(HOUR)
    percents = [70] * 100 + [73, 75]
    targets = [retention.next_revision(5 * i, i + 1, _usage(each)) for i, each in enumerate(percents)]
    assert [target for target in targets if target] == [1, 101]


@pytest.mark.parametrize(
    ("changes", "alert", "fix"),
    [
        ({}, False, None),
        ({"compaction": "denied"}, False, None),
        ({"quota_bytes": None}, False, None),
        ({"compaction": "missing"}, False, "--auto-compaction"),
        ({"full_in_s": 18 * DAY, "compaction": "off"}, False, "--auto-compaction"),
        ({"full_in_s": HOUR}, True, "--quota-backend-bytes"),
        ({"size_bytes": 85 * MIB}, False, "defragment"),
        ({"size_bytes": 95 * MIB, "in_use_bytes": 95 * MIB}, True, "--quota-backend-bytes"),
        ({"nospace": True, "quota_bytes": None}, True, "disarm"),
    ],
)
def test_status_and_doctor_name_the_fix(changes, alert, fix) -> None:
    healthy = {"size_bytes": MIB, "in_use_bytes": MIB, "quota_bytes": 100 * MIB, "nospace": False}
    database = Database(**{**healthy, "full_in_s": None, "compaction": "on", **changes})
    assert bool(database_alerts(database)) == alert
    assert [fix in risk.fix for risk in database_risks(database)] == ([True] if fix else [])
