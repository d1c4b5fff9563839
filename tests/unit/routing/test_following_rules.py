# SPDX-License-Identifier: Apache-2.0
"""The conditions for moving a single-active record without an operator."""

import pytest

from gtm.model.lineage import Lineage, Takeover
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.single_active.following import leader_changes
from tests.support.single_active_fleet import failing, tcp_fleet


def moves(world):
    return [(change.previous, change.cluster) for change in leader_changes(fleet_inputs_of(world))]


@pytest.mark.parametrize("mode", ["healthCheck", "leader"])
def test_the_record_stays_while_a_rival_takeover_is_known(mode):
    world = failing(tcp_fleet(mode), "eu", "ap")
    assert moves(world) == [("eu", "us")]
    rival = Lineage(id="rival", epoch=2, takeover=Takeover(id="rival", site="ap"))
    assert moves(world.evolve(rivals=(rival,))) == []


@pytest.mark.parametrize("mode", ["healthCheck", "leader"])
@pytest.mark.parametrize(
    ("failed", "expected"),
    [
        (["eu"], []),
        (["eu", "ap"], [("eu", "us")]),
        (["eu", "us"], [("eu", "ap")]),
        (["eu", "us", "ap"], []),
        (["us", "ap"], []),
    ],
)
def test_the_record_moves_only_to_the_single_cluster_that_passes(mode, failed, expected):
    assert moves(failing(tcp_fleet(mode), *failed)) == expected
