# SPDX-License-Identifier: Apache-2.0
"""CSV files as tools write them give the same samples, and ambiguous ones an error."""

from zoneinfo import ZoneInfo

import pytest

from gtm.forecast.csv_samples import read_samples
from gtm.model.errors import ConfigError

SAMPLES = [(1773489600.0, 1250.5), (1773493200.0, 7.0)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "text",
    [
        '"TimeStamp","Value","Label"\n"2026-03-14T12:00:00Z","1250.5","0"\n"2026-03-14T13:00:00Z","7","1"',
        "1773489600,1250.5\r\n\r\n1773490000,NaN\r\n1773493200000,7e0\r\n",
        "sep=;\nTraffic\nZeit;Anfragen\n14.03.2026 12:00;1.250,5\n14.03.2026 13:00;7\n;\n",
        'web\ttime\n"1,250.5"\t3/14/26 12:00 PM\n7\t3/14/26 1:00 PM\n',
        "# export\ntime, rps\n2026-03-14 13:00:00+01:00, 1250.5\n2026-03-14 13:00:00 UTC, 7\n",
    ],
)
def test_forms_of_the_same_file(text, encoding):
    assert read_samples(text.encode(encoding)) == SAMPLES


def test_the_zone_applies_only_to_times_without_an_offset():
    data = b"time,eu,us\n2026-03-14 13:00,1,1250.5\n2026-03-14T13:00Z,1,7"
    assert read_samples(data, rate_column_title="US", default_timezone=ZoneInfo("Europe/Berlin")) == SAMPLES


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "no row has a time and a rate"),
        ("time,eu,us\n1773489600,1,2", "--column"),
        ("01/02/2026 10:00,5", "line 1: .* day or the month"),
        ('1773489600,"1,250"', "line 1: the comma"),
        ("1773489600,5\n1773489900,5,5", "line 2: has more than 2 cells"),
        ("1773489600,5\n1773489900,-5", "line 2: '-5' is not a rate"),
        ("1773489600,5\n1773489900,1e400", "line 2: '1e400' is not a rate"),
        ("1773489600,1.2 K", "without a unit"),
        ("time,value\n1773489600,1.2K\n1773489900,900", "line 2: '1.2K'"),
        ("1773489600,5\n2026-02-30,5", "line 2: '2026-02-30' is not a time"),
        ("1773489600,5\n2026-03-14 10:00 CET,5", "line 2: .* is not a time"),
    ],
)
def test_errors_name_the_cause(text, message):
    with pytest.raises(ConfigError, match=message):
        read_samples(text.encode())
