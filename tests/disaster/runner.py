# SPDX-License-Identifier: Apache-2.0
"""Plays one disaster. A violation raises AssertionError."""

import asyncio
import re
import time
from contextlib import asynccontextmanager

from prometheus_client import CollectorRegistry

from gtm.api.client import ApiClient
from gtm.runtime.waiting import cancel_and_wait
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.store.etcd.store import EtcdStore
from tests.disaster.clients import Clients, resolve
from tests.disaster.database import Database
from tests.disaster.fleet import GTM_ROLES, DisasterLab
from tests.disaster.on_call import Operator
from tests.integration.dns_publish.servers import Primary
from tests.support.waiting import until_answered
from tests.upgrade.fleet import wait_until_empty, zone_manifest

_DEADLINE_S = 120.0
_MARKER_ADDRESS = "192.0.2.1"


async def play(scenario, directory, log):
    """Return the seconds from an uninterrupted takeover to the changed DNS answer, if there was one."""
    (directory / "knot").mkdir()
    zone_server = Primary("knot", directory / "knot")
    try:
        zone_server.start()
        async with DisasterLab(directory, scenario.layout, zone_server) as lab:
            disaster = _Disaster(scenario, lab, log)
            try:
                await disaster.run()
            except Exception:
                await disaster.operator.suggestions("")
                log(f"{disaster.operator.last_status}\nThe logs are in {await lab.keep_logs()}")
                raise
            finally:
                await lab.reconnect()
                await lab.kill(lab.names())
            return disaster.takeover_s
    finally:
        zone_server.stop()


class _Disaster:
    def __init__(self, scenario, lab, log):
        self.scenario, self.lab, self.log = scenario, lab, log
        self.clients = Clients(lab)
        self.operator = Operator(lab, scenario.operator_site, log)
        self.database = Database(lab)
        self.active_sites = ["eu"]
        self.changes = []
        self.takeover_s = None

    async def run(self):
        self.log("the lab is ready")
        await self.lab.open_database()
        async with self.database.writers():
            await self.database.expect_writes(self.scenario.sites, "eu")
            await self.lose_and_recover_sites()
            async with asyncio.TaskGroup() as group:
                group.create_task(self.fail_back_database())
                group.create_task(self.expect_all_changes())

    async def lose_and_recover_sites(self):
        await self.expect_usual_routing()
        await self.make_change("before")
        await self.lose_sites()
        await self.restart_survivors()
        if self.scenario.loses_quorum:
            await self.recover_by_takeover()
        else:
            await self.recover_by_itself()
        await self.expect_usual_routing()

    async def fail_over_database(self):
        """Fence the lost site only if gtm asks for that."""
        scenario, site = self.scenario, self.scenario.operator_site
        if site == self.active_sites[-1]:
            await self.expect_writes(scenario.survivors, site)  # An open primary needs no command.
        if site != self.active_sites[-1] or scenario.loses_quorum:
            command = await self.advice(f"gtm switchover shop/db --to {site}")
            if (await self.operator.attempt(f"gtm switchover shop/db --to {site} --yes")).code:
                # A killed database restarts unfenced, because a site that reboots must stay closed by itself.
                if scenario.failure != "kill":
                    self.database.fence(scenario.lost[0])
                await self.operator.run(f"{command} --yes")
        await self.expect_writes(scenario.survivors, site)

    async def fail_back_database(self):
        scenario = self.scenario
        await self.expect_writes(scenario.sites, scenario.operator_site)
        self.database.unfence(scenario.lost[0])
        await self.operator.run(f"gtm switchover shop/db --to {scenario.lost[0]} --yes")
        await self.expect_writes(scenario.sites, scenario.lost[0])

    async def expect_writes(self, caller_sites, site):
        await self.database.expect_writes(caller_sites, site)
        if site != self.active_sites[-1]:
            self.active_sites.append(site)
        self.database.require_one_writer(self.active_sites)
        self.log(f"writers at {', '.join(caller_sites)} reach {site}")

    async def recover_by_itself(self):
        await self.expect(self.scenario.survivors, self.scenario.survivors)
        await self.fail_over_database()
        await self.make_change("during")
        await self.return_sites()
        if self.scenario.loses_disks:
            await self.rejoin()

    async def recover_by_takeover(self):
        scenario, survivors = self.scenario, self.scenario.survivors
        # In a partition, the zone's one writer may be on the other side.
        with_zone = scenario.failure != "partition"
        await self.expect(survivors, survivors, ["web"], with_zone=with_zone)
        await self.take_over()
        await self.expect(survivors, survivors)
        await self.fail_over_database()
        await self.make_change("during")
        if scenario.both_take_over:
            await self.take_over_on_the_other_side_too()
        await self.return_and_rejoin()
        if scenario.second_loss:
            await self.lose_the_survivor_too()
            await self.return_and_rejoin()
        for cluster in self.lab.topology.clusters:
            if cluster.name in self.scenario.lost:
                await self.operator.run(await self.advice(f"gtm override clear {cluster.name}"))

    async def return_and_rejoin(self):
        scenario = self.scenario
        async with self.lost_sites_stay_out():
            await self.return_sites()
            await self.expect(scenario.sites, scenario.survivors)
            await self.expect_writes(scenario.sites, scenario.operator_site)
            if scenario.second_loss != "before rejoin":
                await self.rejoin()
                await self.expect(scenario.sites, scenario.survivors)

    async def lose_the_survivor_too(self):
        """The first lost site takes over while it is still forced down."""
        has_rejoined = self.scenario.second_loss == "after rejoin"
        self.scenario = self.scenario.reversed()
        site = self.scenario.operator_site
        self.operator = Operator(self.lab, site, self.log)
        self.database.unfence(site)
        await self.lose_sites()
        ran = await self.operator.run(f"{await self.advice(f'gtm takeover {site}')} --yes")
        await self.require_moved_answers()
        await self.expect([site], [site])
        assert bool(re.search("added DnsZone.*during", ran.out)) != has_rejoined
        if not has_rejoined:
            await self.operator.run(re.search("`(gtm restore .*)`", ran.out + ran.err)[1])
        # An old store can name this site as active, but its database lacks the other site's writes.
        await self.require_closed([site])
        await self.fail_over_database()

    async def require_moved_answers(self):
        """After a successful takeover, the first DNS query already gets the survivor."""
        survivors = self.scenario.survivors
        observed = await self.clients.destinations(survivors, with_zone=False, with_callers=False)
        assert all(sites <= set(survivors) for sites in observed.values()), observed

    async def require_closed(self, sites):
        await self.database.wait_for_attempts(sites)
        self.database.require_one_writer(self.active_sites)
        self.log(f"the database stays closed at {', '.join(sites)}")

    async def lose_sites(self):
        scenario = self.scenario
        self.log(f"{scenario.failure} {', '.join(scenario.lost)}")
        if scenario.failure == "kill":
            await self.lab.kill(self.lab.processes_at(scenario.lost), erase_disks=scenario.loses_disks)
        elif scenario.failure == "freeze":
            self.lab.freeze(self.lab.processes_at(scenario.lost))
        else:
            await self.lab.partition(scenario.lost, scenario.survivors)

    async def restart_survivors(self):
        if restart := self.scenario.restart:
            self.log(f"restart {restart}")
            roles = (*GTM_ROLES, "etcd") if restart == "gtm and etcd" else GTM_ROLES
            names = self.lab.processes_at([self.scenario.operator_site], roles)
            await self.lab.kill(names, erase_disks=restart == "gtm without state")
            await self.lab.resume(names)

    async def return_sites(self):
        scenario = self.scenario
        self.log(f"return {', '.join(scenario.lost)}")
        if scenario.reboots:
            await self.lab.kill(self.lab.processes_at(scenario.lost))
            self.database.unfence(scenario.lost[0])  # Only gtm keeps the old primary closed now.
            await self.lab.reconnect()
        if scenario.boots_in_partition:
            await self.lab.partition(scenario.lost, scenario.survivors)
        await self.lab.resume(self.lab.processes_at(scenario.lost))
        if scenario.boots_in_partition:
            await wait_until_empty(self.managers_still_booting)
            if scenario.reboots or (scenario.failure == "kill" and not scenario.loses_disks):
                # A gateway without a configuration would prove nothing.
                await self.expect(scenario.lost[:1], scenario.sites, ["web"], with_zone=False)
                await self.require_closed(scenario.lost[:1])
        await self.lab.reconnect()

    async def managers_still_booting(self):
        """Two lost members revive the old etcd, so their manager has booted once it plans from that."""
        (manager,) = (node for node in self.lab.topology.managers if node.site in self.scenario.lost)
        async with ApiClient([manager.api_address], self.lab.paths.operator) as api:
            status = await api.get("status")
        revives_etcd = len(self.scenario.lost) == 2 and not self.scenario.loses_disks
        return [manager.name] if revives_etcd and not (status["etcd_connected"] and status["settled"]) else []

    async def take_over(self):
        scenario, survivors = self.scenario, self.scenario.survivors
        command = await self.advice("gtm takeover")
        is_timed = "eu" in scenario.lost and scenario.interrupt_after_s is None
        started_at = time.monotonic()

        async def time_answers():
            await self.expect(survivors, survivors, ["checkout"], with_zone=False, with_callers=False)
            if is_timed:
                self.takeover_s = time.monotonic() - started_at

        async with asyncio.TaskGroup() as group:
            group.create_task(time_answers())
            await self.operator.run(
                f"{command} --yes", interrupt_after_s=scenario.interrupt_after_s, is_timed=is_timed
            )
            await self.require_moved_answers()

    async def take_over_on_the_other_side_too(self):
        lost, survivors = self.scenario.lost, self.scenario.survivors
        await Operator(self.lab, lost[0], self.log).run(f"gtm takeover {lost[0]} --yes")
        await self.expect(lost, lost, with_zone=False)
        await self.lab.reconnect()
        command = await self.advice(f"gtm takeover {self.scenario.operator_site} --keep")
        for side in (lost, survivors):
            await self.expect(side, side, with_zone=False)
        await self.operator.run(f"{command} --yes")
        await self.expect(survivors, survivors)

    async def rejoin(self):
        for site in self.scenario.lost:
            command = await self.advice(f"gtm rejoin {site}")
            await self.operator.run(f"{command} --yes", interrupt_after_s=self.scenario.interrupt_after_s)

    async def advice(self, prefix):
        """Wait until `gtm status` suggests a command with this prefix, and return it."""
        commands = []

        async def find_missing():
            commands[:] = await self.operator.suggestions(prefix)
            return [] if commands else [f"`gtm status` does not suggest `{prefix}`"]

        await wait_until_empty(find_missing)
        return commands[0]

    async def make_change(self, name):
        """Add a zone, and return as soon as it has reached the member at the operator's site."""
        site = self.scenario.operator_site
        managers = [node.api_address for node in self.lab.topology.managers if node.site == site]
        async with ApiClient(managers, self.lab.paths.operator) as api:
            await api.post("documents", {"text": zone_manifest(_MARKER_ADDRESS, name), "reason": "test"})
        self.changes.append(name)
        if len(self.scenario.sites) > 2:  # Two members both take part in every commit.
            await self.read_through_member(site)

    async def read_through_member(self, site):
        (member,) = (member for member in self.lab.topology.etcd_members if member.site == site)
        identity = self.lab.paths.operator
        tls = TlsFiles(identity / "bundle.pem", identity / "svid.pem", identity / "key.pem")
        config = EtcdClientConfig(endpoints=(f"{member.address}:{member.client_port}",), tls=tls)
        store = EtcdStore(config, CollectorRegistry())
        try:
            await store.list("config/")
        finally:
            await store.close()

    async def expect(self, client_sites, destinations, *services, **options):
        """Wait until the DNS nodes and gateways at `client_sites` send clients only to `destinations`."""

        async def find_misrouted():
            observed = await self.clients.destinations(client_sites, *services, **options)
            return [f"{client}: {sites}" for client, sites in observed.items() if sites - set(destinations)]

        await wait_until_empty(find_misrouted)
        self.log(f"clients of {', '.join(client_sites)} get {', '.join(destinations)}")

    async def expect_usual_routing(self):
        await self.expect(self.scenario.sites, ["eu"], ["checkout"])
        await self.expect(self.scenario.sites, self.scenario.sites, ["web"])

    async def expect_all_changes(self):
        """The DNS nodes start empty, so that their saved state cannot hide a record that etcd has lost."""
        nodes = self.lab.topology.dns_nodes
        await self.lab.kill([node.name for node in nodes], erase_disks=True)
        await self.lab.resume([node.name for node in nodes])

        async def are_all_served():
            lookups = (resolve(node, f"www.{name}.example.com") for node in nodes for name in self.changes)
            return all(answer == [_MARKER_ADDRESS] for answer in await asyncio.gather(*lookups))

        await until_answered(are_all_served, _DEADLINE_S, pause_s=0.2)

    @asynccontextmanager
    async def lost_sites_stay_out(self):
        """Fail if the zone or a survivor sends even one client to a lost site during the block."""
        violations = set()

        async def is_violated():
            observed = await self.clients.destinations(self.scenario.survivors)
            violations.update(client for client, sites in observed.items() if sites & set(self.scenario.lost))
            return bool(violations)

        watcher = asyncio.create_task(until_answered(is_violated, deadline_s=None, pause_s=0.2))
        try:
            yield
            if watcher.done():
                watcher.result()
        finally:
            await cancel_and_wait(watcher)
        assert not violations, f"a forced-down site got traffic: {violations}"
