# SPDX-License-Identifier: Apache-2.0
"""A takeover succeeds only if the site's real manager then uses the new store."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import yaml

from gtm.manager.settings import ManagerSettings
from gtm.model.document import Witness
from gtm.settings.load import load_settings
from gtm.store import codec, keys
from gtm.store.protocol import Put
from gtm.takeover.host import RecoveryError
from gtm.takeover.member_state import wait_for_quorum
from gtm.takeover.takeover import plan_keep, plan_takeover, record_takeover, verify_takeover
from tests.integration.manager.stage import running
from tests.integration.takeover.machines import ALICE, Machines
from tests.integration.takeover.test_takeover import answers, services
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.faults, pytest.mark.timeout(900)]


async def manager_at_us(machines, member_sites=("eu", "us")):
    api = f"127.0.0.1:{free_port()}"
    witness = Witness.model_validate(
        {"metadata": {"name": "manager"}, "spec": {"site": "us", "region": "us", "ready": api}}
    )
    async with machines.client("us") as client:
        await client.store.commit([], [Put(keys.document(witness.key), codec.encode(witness))])
        await client.flush()
    settings = {
        "name": "manager",
        "etcd": {
            "endpoints": [machines.sites[name].host.client.endpoints[0] for name in member_sites],
            "tls": {"ca": "manager/bundle.pem", "certificate": "manager/svid.pem", "key": "manager/key.pem"},
        },
        "api": {"listen": api},
        "xds": {"listen": f"127.0.0.1:{free_port()}"},
        "state_dir": "state",
        "identity": {"dir": "manager"},
    }
    path = machines.directory / "manager.yaml"
    path.write_text(yaml.safe_dump(settings))
    return SimpleNamespace(name="manager", api=api, settings=load_settings(ManagerSettings, path, {}))


def members_of(app):
    return {member.name: (member.responds, member.has_leader) for member in app.quorum_facts().etcd_members}


async def follow_a_takeover_by_eu(machines, app):
    await until(lambda: app.connected and app.world.trust)  # A manager stores its bundle at its start.
    await wait_for_quorum(machines.sites["us"])
    async with machines.client("us") as client:
        await client.flush()
    await machines.processes.kill(*machines.sites)
    await machines.take_over("eu")
    await machines.add_service("eu", "new")
    await until(lambda: "new" in services(app.world))
    await machines.processes.kill("eu")


@pytest.mark.parametrize("sites", [("eu", "us"), ("eu", "us", "ap")], ids=["alone", "with an old quorum"])
async def test_a_site_that_followed_a_takeover_can_take_over(tmp_path, sites):
    async with Machines(tmp_path, sites) as machines, running(await manager_at_us(machines)) as app:
        await follow_a_takeover_by_eu(machines, app)
        await machines.start(*sites[1:])
        if "ap" in sites:
            await wait_for_quorum(machines.sites["us"])
            # The status suggests no takeover while it counts a member with a leader.
            await until(lambda: members_of(app).get("us") == (True, False))
        plan = await plan_takeover(machines.sites["us"])
        assert plan.replaced_sites == ["eu"]
        assert plan.lost_changes == ["added GlobalService/shop/new"]
        await machines.take_over("us")
        assert (services(app.world), answers(app.world)) == ({"web"}, {"127.0.0.2"})
        (backup,) = machines.sites["us"].snapshot_dir.glob("*.json")
        assert "shop/new" in backup.read_text()
        assert "overrides/" not in backup.read_text()


async def test_a_manager_that_was_stopped_during_the_takeover_follows_after_keep(tmp_path, capsys):
    async with Machines(tmp_path) as machines:
        node, site = await manager_at_us(machines), machines.sites["us"]
        async with running(node) as app:
            await follow_a_takeover_by_eu(machines, app)
        on_its_machine = replace(site, process_state_dirs=[node.settings.state_dir])
        assert (await plan_takeover(on_its_machine)).replaced_sites == ["eu"]
        await machines.take_over("us")
        assert "manager is not running" in capsys.readouterr().out
        async with running(node) as app:
            with pytest.raises(RecoveryError, match=r"manager knows .* `gtm takeover us --keep`"):
                await verify_takeover(replace(site, follow_timeout_s=1), print)
            await record_takeover(site.host, await plan_keep(site), ALICE)
            await verify_takeover(site, print)
            assert answers(app.world) == {"127.0.0.2"}


async def test_a_manager_that_cannot_reach_the_new_store_fails_the_takeover(tmp_path):
    async with Machines(tmp_path) as machines, running(await manager_at_us(machines, ["eu"])) as app:
        await until(lambda: app.connected)
        await machines.lose("eu", survivor="us")
        machines.sites["us"] = replace(machines.sites["us"], follow_timeout_s=1)
        for _ in range(2):
            with pytest.raises(RecoveryError, match=r"manager does not use the new store.*etcd.endpoints"):
                await machines.take_over("us")
