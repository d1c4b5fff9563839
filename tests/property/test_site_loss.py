# SPDX-License-Identifier: Apache-2.0
"""whatif, doctor and recovery status give a verdict on a lost site for every state that can be planned."""

from hypothesis import assume, given
from hypothesis import strategies as st

from gtm.control.diagnostics.doctor import DoctorInput, find_risks
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.routing.compute import replan
from gtm.routing.simulation.losses import after_loss
from tests.property.test_plan import FEW, worlds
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
