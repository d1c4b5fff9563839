# SPDX-License-Identifier: Apache-2.0
"""A lab checks its round trip before it starts, and lengthens its timeouts to suit it."""

from dataclasses import replace

import pytest

from gtm.lab.lab import Lab
from gtm.model.errors import ConfigError
from gtm.settings.sections import WitnessSettings
from tests.support.long_link import edited_yaml


@pytest.mark.parametrize(
    ("round_trip_s", "message"), [(2.0, "must be at most 1s"), (0.16, "nftables isn't installed")]
)
async def test_an_impossible_round_trip_is_rejected_before_anything_starts(
    tmp_path, monkeypatch, round_trip_s, message
):
    monkeypatch.setenv("PATH", str(tmp_path))
    lab = Lab(tmp_path / "lab", print)
    lab.round_trip_s = round_trip_s
    with pytest.raises(ConfigError, match=f"--round-trip: {message}"):
        await lab.__aenter__()
    assert not lab.paths.root.exists()


@pytest.mark.parametrize(("round_trip_s", "timeout_s"), [(0.0, 0.8), (0.16, 0.8), (0.3, 1.5), (1.0, 5.0)])
def test_the_check_timeout_covers_five_round_trips(tmp_path, round_trip_s, timeout_s):
    lab = Lab(tmp_path / "lab", print)
    lab.topology = replace(lab.topology, round_trip_s=round_trip_s)
    lab.write_files()
    for name in ("agent-eu", "manager-1", "dns-1"):
        with edited_yaml(lab.paths.config(name)) as (settings,):
            assert WitnessSettings.model_validate(settings["witness"]).probe.timeout == timeout_s
