# SPDX-License-Identifier: Apache-2.0
"""The scenarios of test_postgresql_identity.py.

Each runs in a new process, because gRPC's threads and the fork server must start in the lab's network.
"""

import asyncio
import json
import sys
import time
from functools import partial
from pathlib import Path

import asyncpg

from tests.database import guide
from tests.database.injected_fleet import injected_lab
from tests.database.injected_pods import PORT, SITES, can_write
from tests.database.writers import pooled_writers
from tests.support.network import own_network
from tests.support.waiting import until_answered

_SHORT_TTL_S = 10
_CLIENTS_EXPIRE = "Clients' workload certificates expire"
_PRIMARY_EXPIRES = "The primary's workload certificate expires, unless its port is excluded"


async def _start_applications(lab):
    pods = {site: await lab.start_pod(site, "orders") for site in SITES}
    for pod in pods.values():
        await pod.open_session()
    return pods


async def _wait_for_replication(lab, standby):
    """Wait until the standby has a new row of the primary."""
    pod = lab.database_pods[standby]
    sessions = {site: await pod.open_session(f"gtm-db-{site}") for site in SITES}
    replica = sessions.pop(standby)
    (primary,) = sessions.values()
    row = await primary.fetchval("insert into orders values (gen_random_uuid()) returning id")
    await until_answered(lambda: replica.fetchval("select true from orders where id = $1", row))


async def _check_rejections(lab, application):
    site = application.site
    strangers = {"reports": await lab.start_pod(site, "reports"), "no sidecar": await lab.start_pod(site)}
    callers = strangers | {"orders": application}
    direct = [(name, target) for name in callers for target in (f"db-{site}", lab.servers[site].address)]
    rejected = [(name, f"gtm-db-{other}") for name in callers for other in SITES]
    rejected += [(name, "gtm-db") for name in strangers]
    if lab.is_port_excluded:  # This is why the guide asks for a NetworkPolicy.
        for name, target in direct:
            assert await callers[name].can_connect(target), f"{name} in {site} cannot reach {target}"
    else:
        rejected += direct
    before = lab.connection_count()
    for name, target in rejected * 3:
        assert not await callers[name].can_connect(target), f"{name} in {site} reached {target}"
    assert await application.can_connect()
    seen = lab.connection_count() - before
    assert seen == 1, f"the servers saw {seen} connections from {site}, of which one was permitted"


async def _move_and_return(directory, *, is_port_excluded):
    async with injected_lab(directory, is_port_excluded=is_port_excluded) as lab:
        applications = await _start_applications(lab)
        await _wait_for_replication(lab, "us")
        for application in applications.values():
            await _check_rejections(lab, application)
        await lab.install_plan()
        async with pooled_writers([await pod.host() for pod in applications.values()], PORT) as writers:
            await writers.reach(lab.servers["eu"])
            for command, old, new in zip(guide.MOVE_COMMANDS, SITES, reversed(SITES), strict=True):
                print((await lab.run(command)).out)
                await writers.reach(lab.servers[new])
                await _wait_for_replication(lab, old)
                for pod in applications.values():
                    assert not any([await pod.can_connect(f"gtm-db-{site}") for site in SITES])
        await _wait_for_replication(lab, "us")
        for site, server in lab.servers.items():
            with lab.database_pods[site].network():
                missing = await writers.rows_missing_on(server)
            assert not missing, f"{site} lacks {len(missing)} acknowledged rows"
        print(f"{sum(map(len, writers.histories))} writes, with pauses of {writers.pauses_s()} s")
        assert len(writers.pauses_s()) == 2
        unfenced = {asyncpg.ReadOnlySQLTransactionError, asyncpg.AdminShutdownError}
        assert unfenced.isdisjoint(writers.errors), writers.errors
        await lab.run_until_success("gtm status")
        if is_port_excluded:
            cells = await _expire_certificates(lab, applications, "eu")
            assert cells == guide.identity_faults()[_CLIENTS_EXPIRE], cells


async def _observe(sessions, applications, site, new_pod=None):
    """Return the cells "Open sessions" and "New connections fail from"."""
    pods = applications | ({"new": new_pod} if new_pod else {})
    failing = tuple([name for name, pod in pods.items() if not await pod.can_connect()])
    scopes = {("new",): "that pod", (site,): "that site", SITES: "every site"}
    are_open = all([await can_write(session) for session in sessions])
    return ["continue" if are_open else "end", scopes.get(failing, failing)]


async def _start_pods_without_agent(lab, applications, site):
    sessions = [await pod.open_session() for pod in applications.values()]
    async with lab.without_agent(site):
        plain, injected = await lab.start_pod(site), await lab.start_pod(site, "orders")
        plain_cells = await _observe(sessions, applications, site, plain)
        injected_cells = await _observe(sessions, applications, site, injected)
    sessions.append(await injected.open_session())
    assert not await plain.can_connect()
    recreated = await lab.start_pod(site, "orders")
    sessions.append(await recreated.open_session())
    assert all([await can_write(session) for session in sessions])
    return {
        "A new pod gets no sidecar": [*plain_cells, "recreate the pod"],
        "A new pod's sidecar awaits configuration": [*injected_cells, "automatic"],
    }


async def _expire_certificates(lab, applications, site):
    async def last_expiry():
        return max([await pod.certificate_expiry() for pod in (applications[site], lab.database_pods[site])])

    async def are_short_lived():
        return await last_expiry() <= time.time() + _SHORT_TTL_S

    async def have_expired():
        return await last_expiry() + 1 < time.time()

    await lab.serve_sidecars(site, certificate_ttl=f"{_SHORT_TTL_S}s")
    await until_answered(are_short_lived, pause_s=0.5)
    sessions = [await pod.open_session() for pod in applications.values()]
    async with lab.without_agent(site):
        await until_answered(have_expired, pause_s=0.5)
        cells = await _observe(sessions, applications, site)
    sessions += [await pod.open_session() for pod in applications.values()]
    assert all([await can_write(session) for session in sessions])
    await _wait_for_replication(lab, "us")
    return [*cells, "automatic"]


async def _lose_agents(directory):
    async with injected_lab(directory) as lab:
        applications = await _start_applications(lab)
        table = await _start_pods_without_agent(lab, applications, "eu")
        at_standby = await _start_pods_without_agent(lab, applications, "us")
        assert at_standby == table, (at_standby, table)
        table[_CLIENTS_EXPIRE] = await _expire_certificates(lab, applications, "us")
        table[_PRIMARY_EXPIRES] = await _expire_certificates(lab, applications, "eu")
        assert table == guide.identity_faults(), table


async def _turn_enforcement_off(directory):
    async with injected_lab(directory) as lab:
        applications = await _start_applications(lab)
        await lab.apply(lab.workload_identity(enforce=False))

        async def is_closed():
            return not any([await pod.can_connect() for pod in applications.values()])

        await until_answered(is_closed, pause_s=0.5)
        status = json.loads((await lab.command("status", "-o", "json")).out)
        (row,) = status["single_active"]
        assert row["state"].startswith("shop/db:5432 closed by PeerAuthentication/shop/"), row
        assert "port-closed" in [incident["kind"] for incident in status["incidents"]]
        print((await lab.command("status")).out)
        await lab.apply(lab.workload_identity(enforce=True))
        for pod in applications.values():
            await pod.open_session()
        await lab.run_until_success("gtm status")


_SCENARIOS = {
    "not-enforced": _turn_enforcement_off,
    "intercepted-port": partial(_move_and_return, is_port_excluded=False),
    "excluded-port": partial(_move_and_return, is_port_excluded=True),
    "lost-agents": _lose_agents,
}

if __name__ == "__main__":
    with own_network():
        # This timeout precedes the test's, so that a hung scenario still stops its servers.
        asyncio.run(asyncio.wait_for(_SCENARIOS[sys.argv[1]](Path(sys.argv[2])), 780))
