# SPDX-License-Identifier: Apache-2.0
"""Follows docs/operations/upgrade.md on a fleet of the previous release, under load."""

import asyncio
import contextlib
import json
from pathlib import Path

import aiohttp
import dns.asyncquery
import dns.dnssec
import dns.message
import pytest

from gtm.control.writes.audit_log import check_chain
from tests.support.ports import free_port
from tests.upgrade.fleet import SIGNED_ZONE, Fleet, old_fleet, wait_until_empty, zone_manifest
from tests.upgrade.load import Load
from tests.upgrade.release import CURRENT, Release, old_release

pytestmark = [pytest.mark.faults, pytest.mark.integration, pytest.mark.timeout(1200)]

TCP_LISTEN = "0A"


async def test_a_fleet_upgrades_and_rolls_back_without_a_failed_request(tmp_path):
    async with old_fleet(tmp_path, old_release()) as fleet:
        load = Load(fleet)
        async with load.running():
            await fleet.write_history()
            await check_stage(fleet, load)
            before = await fleet.records()
            old_bootstraps = {name: bootstrap_path(fleet, name).read_text() for name in fleet.gateways}

            for name in (*fleet.managers, *fleet.dns_nodes, *fleet.agents):
                load.stage = f"upgrade {name}"
                await restart(fleet, name, CURRENT)
                await check_stage(fleet, load)
                if name == fleet.managers[0]:
                    load.stage = "both CLIs"
                    await use_both_clis_with_both_managers(fleet)
                    await check_stage(fleet, load)
            await upgrade_gateways(fleet, load)
            assert not [key for key in await fleet.records() if key.startswith("bulk/")]

            load.stage = "notification"
            await cause_a_notification(fleet)

            load.stage = "bulk change"
            await apply_and_undo_a_bulk_change(fleet)
            await check_stage(fleet, load)
            await check_data(fleet, before)

            await roll_back(fleet, load, old_bootstraps)
            await check_data(fleet, before)

            load.stage = "new bootstrap with an old agent"
            eu = fleet.clusters["eu"]
            gateway = eu["gateways"][0]
            await restart_gateway(fleet, load, gateway, await new_bootstrap(fleet, eu, gateway))
            await check_stage(fleet, load)
        assert load.failures == []


async def roll_back(fleet: Fleet, load: Load, old_bootstraps: dict[str, str]) -> None:
    """Return one cluster, one DNS node and one manager to the old release, in reverse order."""
    for gateway in fleet.clusters["eu"]["gateways"]:
        load.stage = f"roll back {gateway['name']}"
        await restart_gateway(fleet, load, gateway, old_bootstraps[gateway["name"]])
        await check_stage(fleet, load)
    for name in ("agent-eu", "dns-1", "manager-1"):
        load.stage = f"roll back {name}"
        await restart(fleet, name, fleet.old)
        await check_stage(fleet, load)


async def restart(fleet: Fleet, name: str, release: Release) -> None:
    """Wait for the new process, because etcd still holds the healthy reports of the previous one."""
    cluster = fleet.clusters.get(name.removeprefix("agent-"))
    key = f"witnesses/{cluster['name'] if cluster else name}/heartbeat"

    async def instance() -> str | None:
        return json.loads((await fleet.records()).get(key, "{}")).get("instance")

    async def find_problems() -> list[str]:
        if await instance() in (previous, None):
            return [f"{name} has no new heartbeat"]
        gateways = [each["name"] for each in cluster["gateways"]] if cluster else []
        return [
            f"{gateway} has not reconnected"
            for gateway in gateways
            if list((await stats(fleet, gateway, "^control_plane.connected_state$")).values()) != [1]
        ]

    previous, sockets = await instance(), listening_sockets(fleet)
    await fleet.restart(name, release)
    await wait_until_empty(find_problems)
    await fleet.settle()
    assert listening_sockets(fleet) == sockets, f"a gateway replaced a socket when {name} restarted"


def listening_sockets(fleet: Fleet) -> set[tuple[int, str]]:
    """Return the gateways' ports and inodes. Replacing a socket resets only the connections in its queue."""
    ports = {each[side] for each in fleet.gateways.values() for side in ("egress", "ingress", "public")}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    sockets = {(int(row[1].split(":")[1], 16), row[9]) for row in rows if row[3] == TCP_LISTEN}
    assert ports <= {port for port, _ in sockets}
    return {(port, inode) for port, inode in sockets if port in ports}


async def check_stage(fleet: Fleet, load: Load) -> None:
    await fleet.settle()
    for name in fleet.nodes:
        status = await fleet.get(name, "status")
        assert (status["rejected"], status["held"]) == ({}, {}), f"{load.stage}: {name}"
        assert not [row for row in status["gateways"] if row["nacks"]], f"{load.stage}: {name}"
    for name in fleet.dns_nodes:
        await wait_until_empty(lambda name=name: find_dns_problems(fleet, name))
    await load.check()
    for name in fleet.gateways:
        await check_no_nack(fleet, name)
    await check_imports(fleet)
    print(f"{load.stage}: {load.succeeded.total()} requests and queries have succeeded", flush=True)


async def check_imports(fleet: Fleet) -> None:
    """Assert that each process, and each of its workers, imported the release that it should run."""
    origins = {}
    for line in (fleet.directory / "imports.log").read_text().splitlines():
        pid, origin = line.split(" ", 1)
        root = Path(origin).parents[1]
        origins.setdefault(int(pid), set()).add(root.parent if root.name == "cluster-agents" else root)
    pids = await fleet.pids()
    for name, release in fleet.releases.items():
        assert len(pids[name]) >= (2 if name in fleet.dns_nodes else 1), name
        assert [origins.get(pid) for pid in pids[name]] == [{release.root}] * len(pids[name]), name


async def find_dns_problems(fleet: Fleet, node: str) -> list[str]:
    """Ask one node for a signed record, and validate the signature."""
    host, port = fleet.nodes[node]["dns"].split(":")
    answers = []
    for name, kind in ((SIGNED_ZONE, "DNSKEY"), (f"www.{SIGNED_ZONE}", "A")):
        query = dns.message.make_query(name, kind, want_dnssec=True)
        answers.append((await dns.asyncquery.tcp(query, host, timeout=60, port=int(port))).answer)
    (keys, _), (records, signatures) = answers
    dns.dnssec.validate(records, signatures, {keys.name: keys})
    return []


async def admin(fleet: Fleet, gateway: str, path: str, method: str = "GET") -> str:
    url = "http://{address}:{admin}/".format(**fleet.gateways[gateway]) + path
    async with aiohttp.request(method, url, raise_for_status=True) as response:
        return await response.text()


async def stats(fleet: Fleet, gateway: str, pattern: str) -> dict[str, int]:
    lines = (await admin(fleet, gateway, f"stats?filter={pattern}")).splitlines()
    return {name: int(value) for name, value in (line.rsplit(": ", 1) for line in lines)}


async def check_no_nack(fleet: Fleet, gateway: str) -> None:
    """Envoy's counters also show a NACK that a later update has replaced."""
    rejected = await stats(fleet, gateway, "update_rejected$")
    assert rejected, gateway
    assert {name: count for name, count in rejected.items() if count} == {}, gateway


async def use_both_clis_with_both_managers(fleet: Fleet) -> None:
    """Each CLI writes through one manager, and reads and undoes the change through the other."""
    first = zone_manifest("192.0.2.8", "mixed")  # so that no rollback removes the zone's last name
    await fleet.gtm(fleet.old, "apply", "-f", "-", "--reason", "add", stdin=first, manager=fleet.managers[1])
    await wait_for_revision(fleet, fleet.managers[1], fleet.managers[0])
    for cli in (fleet.old, CURRENT):
        for writer, reader in (fleet.managers, fleet.managers[::-1]):
            reason = ("--reason", f"{cli.name} CLI through {writer}")
            manifest = zone_manifest("192.0.2.9", "mixed")
            await fleet.gtm(cli, "apply", "-f", "-", *reason, stdin=manifest, manager=writer)
            await wait_for_revision(fleet, writer, reader)
            shown = await fleet.gtm(cli, "get", "DnsZone", "mixed", "-o", "json", manager=reader)
            assert "192.0.2.9" in shown.out
            assert reason[1] in (await fleet.gtm(cli, "audit", "-o", "json", manager=reader)).out
            await fleet.gtm(cli, "rollback", await last_change(fleet), *reason, manager=reader)

            service = ("--service", "shop/checkout", "--step", "100%")
            await fleet.gtm(cli, "drain", "ap", *service, *reason, manager=writer)
            await wait_for_revision(fleet, writer, reader)
            status = await fleet.gtm(cli, "status", "-o", "json", manager=reader, codes=(0, 1))
            assert reason[1] in status.out, status.out + status.err
            await fleet.gtm(cli, "undrain", "ap", *reason, manager=reader)
    await fleet.gtm(CURRENT, "delete", "DnsZone", "mixed", "--force", "--reason", "remove the test's zone")


async def wait_for_revision(fleet: Fleet, *nodes: str) -> None:
    """Wait until these nodes have seen everything that etcd holds."""
    revision = await fleet.revision()

    async def find_lagging() -> list[str]:
        positions = {name: (await fleet.get(name, "status"))["position"] for name in nodes}
        return [name for name, position in positions.items() if int(position.split(".")[1]) < revision]

    await wait_until_empty(find_lagging)


async def last_change(fleet: Fleet) -> int:
    return json.loads((await fleet.records())["audit/_head"])[0]


async def upgrade_gateways(fleet: Fleet, load: Load) -> None:
    """Restart each Envoy with a new bootstrap. A cluster with a single gateway is drained first."""
    for cluster, site in fleet.clusters.items():
        single = len(site["gateways"]) == 1
        if single:
            load.stage = f"drain {cluster}"
            # One service is already drained in eu, so the safety check rejects a second drain.
            options = ("--step", "100%", "--wait", "--force", "--reason", "upgrade")
            await fleet.gtm(CURRENT, "drain", cluster, *options)
        for gateway in site["gateways"]:
            load.stage = f"upgrade {gateway['name']}"
            await upgrade_gateway(fleet, load, site, gateway)
            await check_stage(fleet, load)
        if single:
            load.stage = f"undrain {cluster}"
            await fleet.gtm(CURRENT, "undrain", cluster)
            await fleet.settle(ramps=True)


async def upgrade_gateway(fleet: Fleet, load: Load, cluster: dict, gateway: dict) -> None:
    name = gateway["name"]
    await restart_gateway(fleet, load, gateway, await new_bootstrap(fleet, cluster, gateway))
    assert "internal_listener" in await admin(fleet, name, "config_dump?resource=dynamic_listeners")


def bootstrap_path(fleet: Fleet, gateway: str) -> Path:
    return fleet.root / "config" / f"{gateway}.json"


async def new_bootstrap(fleet: Fleet, cluster: dict, gateway: dict) -> str:
    name = gateway["name"]
    bootstrap = await CURRENT.gtm(
        *("xds", "bootstrap", "--cluster", cluster["name"], "--node", name, "--zone", gateway["zone"]),
        *("--identity", fleet.identities / f"agent-{cluster['name']}" / "gateway"),
        *("--agent", cluster["agent_xds"], "--admin", f"{gateway['address']}:{gateway['admin']}"),
        *("--secrets", bootstrap_path(fleet, name).with_suffix(".secrets")),
    )
    return bootstrap.out


async def restart_gateway(fleet: Fleet, load: Load, gateway: dict, bootstrap: str) -> None:
    name = gateway["name"]
    bootstrap_path(fleet, name).write_text(bootstrap)

    async def find_open_requests() -> list[str]:
        with contextlib.suppress(ConnectionError):
            _, writer = await asyncio.open_connection(gateway["address"], gateway["public"])
            writer.close()
            return [f"{name} still accepts connections"]
        active = await stats(fleet, name, "downstream_rq_active$")
        return [stat for stat, count in active.items() if count and not stat.startswith("http.admin.")]

    async def find_not_ready() -> list[str]:
        try:
            async with aiohttp.request(
                "GET", "http://{address}:{egress}/.gtm/ready".format(**gateway)
            ) as ready:
                return [] if ready.status == 200 else [f"{name}: HTTP {ready.status}"]
        except aiohttp.ClientError as error:
            return [repr(error)]

    async with load.without(name):
        await admin(fleet, name, "drain_listeners?graceful", "POST")
        await wait_until_empty(find_open_requests)
        await check_no_nack(fleet, name)
        await fleet.restart_envoy(name)
        await wait_until_empty(find_not_ready)


async def cause_a_notification(fleet: Fleet) -> None:
    """Add a service that is down until the managers have reported it. The upgrade itself reports nothing."""
    manifest = f"""
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {{namespace: shop, name: down}}
spec:
  hosts: [down.shop.example.com]
  targets: [{{cluster: eu, address: 127.0.10.99, port: {free_port()}}}]
  healthCheck: {{protocol: TCP, interval: 1s, fall: 1}}
"""

    async def find_missing() -> list[str]:
        log = [text for key, text in (await fleet.records()).items() if key.startswith("notifications/log/")]
        return [] if any("shop/down" in text for text in log) else ["no notification names shop/down"]

    await fleet.gtm(CURRENT, "apply", "-f", "-", "--reason", "test", stdin=manifest)
    await wait_until_empty(find_missing)
    await fleet.gtm(CURRENT, "delete", "GlobalService", "shop/down", "--force", "--reason", "test")


async def apply_and_undo_a_bulk_change(fleet: Fleet) -> None:
    manifest = "\n---\n".join(zone_manifest("192.0.2.7", f"bulk-{number}") for number in range(130))
    await fleet.gtm(fleet.old, "apply", "-f", "-", "--reason", "bulk", stdin=manifest)
    await wait_for_revision(fleet, *fleet.nodes)
    records = await fleet.records()
    assert sum(key.startswith("config/dnszone/_/bulk-") for key in records) == 130
    assert any(key.startswith("bulk/") for key in records)
    await fleet.gtm(CURRENT, "rollback", await last_change(fleet), "--force", "--reason", "undo")
    await wait_for_revision(fleet, *fleet.nodes)


async def check_data(fleet: Fleet, before: dict[str, str]) -> None:
    """Assert that what the old release stored is unchanged, and that both hash chains verify."""
    after = await fleet.records()
    for prefix in ("config/", "overrides/", "audit/", "drills/"):
        old, new = (
            {
                key: value
                for key, value in records.items()
                if key.startswith(prefix) and key[len(prefix)] != "_"
            }
            for records in (before, after)
        )
        assert old, prefix
        assert old.items() < new.items() if prefix == "audit/" else old == new, prefix
    assert (
        check_chain([(key, value.encode()) for key, value in after.items() if key.startswith("audit/")]) == []
    )
    check_rollout_and_notifications(before, after)
    for manager in fleet.managers:
        history = await fleet.get(manager, "drills")
        assert (len(history["drills"]), history["faults"]) == (1, [])
        status = await fleet.get(manager, "status")
        assert not [text for text in (*status["alarms"], *status["findings"]) if "audit" in text]


def check_rollout_and_notifications(before: dict[str, str], after: dict[str, str]) -> None:
    """Assert that the same rollout is still active, and that the notification log has only grown."""
    old, new = (json.loads(records["rollouts/shop/web"]) for records in (before, after))
    assert (new["run_id"], new["step"]) == (old["run_id"], old["step"])
    assert new["phase"] in ("progressing", "paused"), new
    old, new = (
        {record for record in records.items() if record[0].startswith("notifications/log/")}
        for records in (before, after)
    )
    assert set() < old < new
