# SPDX-License-Identifier: Apache-2.0
"""whatif, doctor and recovery status give a verdict on a lost site for every state that can be planned."""

from unittest.mock import patch

from hypothesis import assume, given
from hypothesis import strategies as st

from gtm.api.handlers.fleet import WhatIf
from gtm.control.diagnostics.doctor import DoctorInput, find_risks
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.routing.compute import replan
from gtm.routing.simulation import site_loss
from gtm.routing.simulation.losses import after_loss
from tests.property.test_equivalent_services import with_similar_services
from tests.property.test_plan import FEW, worlds
from tests.support.whatif import whatif_json
from tests.unit.routing.test_site_verdict import members


@FEW
@given(worlds(), st.data())
def test_every_state_gets_a_verdict_whose_gaps_are_at_the_lost_cluster(world, data):
    names = sorted(world.clusters())
    assume(names)
    etcd = data.draw(st.sampled_from([None, members("unknown"), members(*names[:2]), members(*names)]))
    lost, planned = data.draw(st.sampled_from(names)), replan(None, world)

    warnings = after_loss(world, planned, [lost], etcd=etcd).undetected_loss_warnings
    assert all(lost in warning for warning in warnings)
    assert recovery_status(world, planned.plan, etcd=etcd).sites
    list(find_risks(DoctorInput(world=world, now_s=0, heartbeat_s=5, etcd_members=(), etcd=etcd)))


@FEW
@given(with_similar_services(), worlds(), st.data())
def test_neither_shared_plans_nor_the_cache_of_another_state_change_a_verdict(world, other, data):
    names = sorted(world.clusters())
    assume(names)
    lost, etcd = data.draw(st.sampled_from(names)), members(*names)
    cache = replan(None, data.draw(st.sampled_from([world, other]))).plan_cache

    def verdicts(cache):
        fleet = DoctorInput(world=world, now_s=0, heartbeat_s=5, etcd_members=(), etcd=etcd, plan_cache=cache)
        return find_risks(fleet), whatif_json(world, WhatIf(without=[lost]), {}, ANY_OBSERVER, etcd, cache)

    with patch.object(site_loss, "find_equivalents", return_value={}):
        separate = verdicts(None)
    assert verdicts(cache) == separate
