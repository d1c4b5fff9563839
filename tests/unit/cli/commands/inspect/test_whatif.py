# SPDX-License-Identifier: Apache-2.0
"""What-if tables fit 80 columns and say what breaks; demand files are read or refused with every fault."""

import io
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from gtm.api.decoding import decode
from gtm.cli.commands.inspect.whatif import _parse_time, _print_losses, _read_demand
from gtm.cli.render.forecasts import show_shares
from gtm.model.errors import ConfigError
from gtm.model.outlook import Comparison, Loss


def changes(load: float, *, unserved: float = 0, outcome: str = "") -> dict[str, Any]:
    rates = {"before": 100.0, "after": load, "limit": 160.0}
    return {
        "shares": [
            {
                "service": "shop/checkout",
                "source": "clients:eu-west-1",
                "cluster": "eu",
                "before": 100,
                "after": 0,
            }
        ],
        "outcomes": [outcome] if outcome else [],
        "loads": [
            {"service": "shop/checkout", "cluster": "us", **rates},
            {"service": "shop/web", "cluster": "us", **rates},
        ],
        "totals": [
            {"cluster": "ap", "before": 0.0, "after": 0.0, "limit": 0.0},
            {"cluster": "us", "before": 200.0, "after": 2 * load, "limit": 320.0},
        ],
        "verdict": {"result": "failing", "summary": "some traffic would have no healthy cluster"},
        "unserved": {"shop/web": unserved} if unserved else {},
        "impact": {"moved": {"percent": 12.5, "per_second": 80.0}, "over_limit": []},
    }


def test_losses_in_eighty_columns() -> None:
    out = io.StringIO()
    console = Console(file=out, width=80, color_system=None)
    nowhere = "shop/web from cluster:eu: no cluster is in rotation; DNS answers with no data"
    _print_losses(
        decode(dict[str, Loss], {"eu": changes(150), "eu+us": changes(200, unserved=80, outcome=nowhere)}),
        console,
    )
    lines = [line.rstrip() for line in out.getvalue().splitlines()]
    assert max(map(len, lines)) <= 80
    assert any(line.split() == ["eu", "12.5", "%", "us", "300/s", "320/s", "-"] for line in lines)
    assert any(line.split() == ["eu", "and", "us", "12.5", "%", "-", "-", "-", "80/s"] for line in lines)
    assert "without eu and us  some traffic would have no healthy cluster" in lines
    assert any(line.startswith("without eu and us  no target: shop/web") for line in lines)
    assert any(line.startswith("without eu and us  no capacity: shop/web: 80/s") for line in lines)


def test_of_many_changes_the_largest_are_shown() -> None:
    out = io.StringIO()
    shares = [
        {"service": f"shop/s{change}", "source": "clients:eu", "cluster": "eu", "before": 0, "after": change}
        for change in range(1, 101)
    ]
    show_shares(decode(Comparison, {"shares": shares}), Console(file=out, width=80, color_system=None))
    assert "shop/s100 " in out.getvalue()
    assert "shop/s1 " not in out.getvalue()
    assert "40 of 100 shares change; --output json has all" in out.getvalue()


def test_a_demand_file_is_read(tmp_path: Path) -> None:
    path = tmp_path / "demand.yaml"
    path.write_text("shop/web: {eu: 500, clients:us: 12.5}\n")
    assert _read_demand(path) == {"shop/web": {"eu": 500.0, "clients:us": 12.5}}


@pytest.mark.parametrize(
    ("text", "faults"),
    [
        ("- 1", ["isn't one mapping"]),
        ("", ["isn't one mapping"]),
        ("a: 1\nb: {eu: many, us: true}", ["a: isn't a mapping", "b: eu: 'many'", "b: us: True"]),
        ("a: [", ["demand.yaml: "]),
    ],
)
def test_what_is_wrong_with_a_demand_file_is_told_at_once(
    tmp_path: Path, text: str, faults: list[str]
) -> None:
    path = tmp_path / "demand.yaml"
    path.write_text(text)
    with pytest.raises(ConfigError) as caught:
        _read_demand(path)
    assert len(caught.value.faults) == len(faults)
    for told, wanted in zip(caught.value.faults, faults, strict=True):
        assert wanted in told


def test_a_missing_demand_file_is_told(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="can't be read"):
        _read_demand(tmp_path / "none.yaml")


@pytest.mark.parametrize(
    ("text", "hours"),
    [("6h", 6), ("+30m", 0.5), ("18:00", 6), ("9:00", 21), ("14:00+01:00", 1), ("1970-01-02 12:00 UTC", 24)],
)
def test_at_takes_a_delay_a_time_of_day_or_a_date(text, hours):
    assert _parse_time(text, 12 * 3600) == (12 + hours) * 3600
