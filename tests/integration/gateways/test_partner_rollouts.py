# SPDX-License-Identifier: Apache-2.0
"""A partner's real calls get the version that a rollout selects."""

from dataclasses import dataclass, replace

import msgspec
import pytest

from gtm.model.plan import SubsetSplit
from gtm.routing.rollout import commands
from tests.integration.gateways.mesh import ask
from tests.support.envoy import eventually
from tests.support.gateway_world import Fleet, policy_document
from tests.support.partner_fleets import partner_fleets
from tests.unit.routing.rollout.fleet import RULE, WEB, RolloutFleet, manifest

pytestmark = pytest.mark.integration


@dataclass(frozen=True, kw_only=True)
class SplitFleet(Fleet):
    split: SubsetSplit

    def plan(self):
        plan = super().plan()
        service = msgspec.structs.replace(plan.services[str(WEB)], subset_split=self.split)
        return msgspec.structs.replace(plan, services={str(WEB): service})


@pytest.mark.parametrize(("command", "version"), [(commands.abort, "v1"), (commands.promote, "v2")])
async def test_a_partner_gets_the_same_version_as_local_callers(tmp_path, session, command, version):
    rollout = RolloutFleet()
    async with partner_fleets(tmp_path) as (acme, lab):
        eu = acme.sites["eu"]
        backends = zip(eu.backends[str(WEB)], ("v1", "v2"), strict=True)
        eu.labels = {backend.name: {"version": name} for backend, name in backends}
        policies = (*acme.fleet.policies, policy_document(manifest("DestinationRule", "web", RULE)))
        reports = {(str(WEB), "eu"): rollout.world.services[WEB]["eu"]}
        fields = vars(replace(acme.fleet, policies=policies, reports=reports))
        callers = ((eu, "web.shop.global"), (lab.sites["lab"], "web.shop.acme.global"))

        async def follow_rollout():
            acme.fleet = SplitFleet(**fields, split=rollout.plan.services[str(WEB)].subset_split)
            acme.publish()
            await acme.settle()

        async def versions(site, host):
            answers = [await ask(session, site, host=host) for _ in range(40)]
            return {
                eu.labels[body["backend"]]["version"] if status == 200 else status
                for status, _, body in answers
            }

        async def all_get(*expected):
            return [await versions(*caller) for caller in callers] == [set(expected)] * len(callers)

        await lab.settle()
        await follow_rollout()
        await eventually(lambda: all_get("v1", "v2"), "all callers get both versions")
        rollout.command(command)
        await follow_rollout()
        await eventually(lambda: all_get(version), f"all callers get only {version}")
