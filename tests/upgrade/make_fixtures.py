# SPDX-License-Identifier: Apache-2.0
"""Writes the fixtures of the previous release: `python -m tests.upgrade.make_fixtures DIRECTORY`.

Processes of that release write every file. This script only starts them and copies the results.
"""

import asyncio
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

import dns.asyncquery
import dns.message

from tests.upgrade.fleet import SIGNED_ZONE, Fleet, old_fleet, wait_until_empty, zone_manifest
from tests.upgrade.load import Load
from tests.upgrade.release import HERE, SCRIPTS, Release, old_release
from tests.upgrade.standalone import gtm_up

QUESTIONS = (
    "web.shop.example.com A",
    "shop.example.com TXT",
    "www.edited.example.com A",
    "www.signed.example.com AAAA",
    "signed.example.com MX",
    "signed.example.com DNSKEY",
    "transferred.example.com SOA",
)
SURVIVORS = ("manager-1", "dns-1", "agent-eu")
TRANSIENT = shutil.ignore_patterns("*.sock", "*.pid", "*.new", "*.next")


def write_json(path: Path, value) -> None:
    path.write_text(json.dumps(value, indent=1, sort_keys=True) + "\n")


async def copy_keys(fleet: Fleet, target: Path) -> dict:
    """Copy a CA, one of its identities, a CA in a root rotation, and DNSSEC keys."""
    old, authorities = fleet.old, fleet.root / "authorities"
    ca, rotating, keys = target / "ca", target / "ca-rotating", target / "dnssec"
    shutil.copytree(authorities / "control.gtm.internal", ca)
    shutil.copytree(authorities / "eu.lab.gtm.internal", rotating)
    shutil.copytree(fleet.directory / "dnssec", keys)
    await old.gtm("ca", "issue", ca, "operator", "test", "--out", target / "identity", "--ttl", "18250d")
    await old.gtm("ca", "rotate", rotating, "--root", "--wait", "18250d")
    return {
        "ca": (await old.gtm("ca", "bundle", ca)).json(),
        "ca-rotating": (await old.gtm("ca", "bundle", rotating)).json(),
        "identity": (await old.gtm("ca", "show", target / "identity", "-o", "json")).json(),
        "dnssec": (await old.gtm("dns", "keys", "list", "--keys", keys, "-o", "json")).json(),
        "ds": (await old.gtm("dns", "ds", SIGNED_ZONE, "--keys", keys, "-o", "json")).json(),
    }


async def dns_answers(fleet: Fleet) -> dict[str, list[str]]:
    host, port = fleet.nodes["dns-1"]["dns"].split(":")
    answers = {}
    for question in QUESTIONS:
        query = dns.message.make_query(*question.split())
        response = await dns.asyncquery.tcp(query, host, timeout=60, port=int(port))
        answers[question] = sorted(record.to_text() for records in response.answer for record in records)
    return answers


async def wait_for_records(fleet: Fleet, *fragments: str) -> None:
    async def find_missing() -> list[str]:
        keys = " ".join(await fleet.records())
        return [fragment for fragment in fragments if fragment not in keys]

    await wait_until_empty(find_missing)


async def copy_demand(fleet: Fleet, target: Path) -> dict:
    """Stop a manager, which saves its current samples, and copy its demand history."""
    await fleet.gtm(fleet.old, "forecast", "shop/web", codes=(0, 1))  # makes the manager copy the seed
    await fleet.stop("manager-1")
    path, now_s = target / "state" / "manager-1" / "demand.db", time.time()
    shutil.copy(fleet.data / "state" / "manager-1" / "demand.db", path)
    return {"now_s": now_s, "history": (await fleet.old.python(SCRIPTS / "demand.py", path, now_s)).json()}


async def large_change(fleet: Fleet) -> dict[str, str]:
    """Grow a zone beyond one etcd request, and return the changed records. Comments compress well."""
    before, zone = await fleet.records(), json.loads(zone_manifest("192.0.2.2"))
    zone["spec"]["zoneFile"] = "; padding\n" * 160_000 + "last 300 IN A 192.0.2.3\n"
    apply = ("apply", "-f", "-", "--reason", "grow a zone")
    await fleet.gtm(fleet.old, *apply, stdin=json.dumps(zone), manager="manager-2")
    return {
        key: value
        for key, value in (await fleet.records()).items()
        if key.startswith(("audit/", "bulk/", "config/")) and before.get(key) != value
    }


async def copy_fleet(fleet: Fleet, target: Path) -> dict:
    """Write the fixtures of a fleet, and return the release's own output for them."""
    await fleet.add_checked_targets()
    async with Load(fleet).running():
        expected, *_ = await asyncio.gather(
            copy_keys(fleet, target), fleet.undo_a_synced_change(), fleet.write_history()
        )
        await fleet.edit_a_zone()
        await fleet.settle(ramps=True)
        await wait_for_records(fleet, "/signals/", "/load/", "notifications/cursors/")
        await wait_for_records(fleet, "timeline/head", "timeline/events/")
        expected["answers"] = await dns_answers(fleet)
        commands = ("get", "audit", "drill history", "override list")
        runs = await asyncio.gather(*(fleet.gtm(fleet.old, *each.split(), "-o", "json") for each in commands))
        expected |= {command: ran.json() for command, ran in zip(commands, runs, strict=True)}
        await fleet.gtm(fleet.old, "backup", target / "backup.json")
        write_json(target / "etcd.json", await fleet.records())
        for name in SURVIVORS:
            shutil.copytree(fleet.data / "state" / name, target / "state" / name, ignore=TRANSIENT)
    write_json(target / "expected.json", expected)
    write_json(target / "large_change.json", await large_change(fleet))
    expected["demand"] = await copy_demand(fleet, target)
    return expected


async def copy_takeover(fleet: Fleet, target: Path) -> None:
    """Leave a switchover unfinished, let eu take over, and copy the records and state directories."""
    old = fleet.old
    backend = fleet.clusters["eu"]["backends"][0]
    endpoints = dict.fromkeys(("eu", "us"), (backend["addresses"][0], backend["port"]))
    await asyncio.gather(*(fleet.open_database(name, endpoints) for name in ("db", "queue")))
    await fleet.gtm(
        old, "switchover", "data/queue", "--to", "us", "--run", "false", "--yes", codes=range(1, 9)
    )
    pids = await fleet.pids()
    for name in ("manager-2", "dns-2", "agent-us", "agent-ap", "us-gw-1", "ap-gw-1", "etcd-2", "etcd-3"):
        for pid in pids[name]:
            os.kill(pid, signal.SIGKILL)
    await old.gtm("takeover", "eu", "--yes", "--force", GTM_IDENTITY=str(fleet.identities / "operator"))
    lineage_id = json.loads((await fleet.records())["epoch"])["lineage"]["id"]
    state = fleet.data / "state"
    paths = [state / name / "lineage" for name in SURVIVORS] + [state / "manager-1" / "world"]

    async def find_old_files() -> list[Path]:
        return [path for path in paths if not path.exists() or lineage_id not in path.read_text()]

    await wait_until_empty(find_old_files)
    for name in SURVIVORS:
        ignore = shutil.ignore_patterns("dns", "demand.db*", "*.new", "*.sock", "*.pid")
        shutil.copytree(state / name, target / "state" / name, ignore=ignore)
    write_json(target / "etcd.json", await fleet.records())


async def copy_tie_breaker(old: Release, target: Path) -> None:
    await asyncio.to_thread(target.mkdir)
    path = shutil.copy(HERE / "fleet-0.4.0.yaml", target / "fleet.yaml")
    ran = await old.python(SCRIPTS / "tie_breaker.py", path, target / "vm", KUBECONFIG="")
    write_json(target / "stored.json", ran.json())


async def copy_standalone(old: Release, directory: Path, target: Path) -> None:
    """Write the file and the state directory of a `gtm up` that has a drain and an applied zone."""
    await old.gtm("init", directory / "gtm.yaml")
    async with gtm_up(old, directory) as instance:
        await instance.gtm("apply", "-f", "-", "--reason", "add a zone", stdin=zone_manifest("192.0.2.1"))
        await instance.gtm("drain", "primary", "--step", "100%", "--wait", "--reason", "maintenance")
        expected = {
            command: (await instance.gtm(*command.split(), "-o", "json")).json()
            for command in ("get", "audit", "override list")
        }
    shutil.copytree(directory / "state", target / "state", ignore=TRANSIENT)
    shutil.copy(directory / "gtm.yaml", target)
    write_json(target / "expected.json", expected)


async def copy_installation(old: Release, target: Path) -> None:
    """Write a fleet file, and the saved fleet, Secrets and provider leases that the release makes."""
    await asyncio.to_thread(target.mkdir)
    path = shutil.copy(HERE / "fleet-0.3.0.yaml", target / "fleet.yaml")
    ran = await old.python(SCRIPTS / "fleet_files.py", path, XDG_STATE_HOME=str(target), KUBECONFIG="")
    write_json(target / "stored.json", ran.json())


async def main(target: Path, old: Release) -> None:
    with tempfile.TemporaryDirectory() as directory:
        async with old_fleet(Path(directory), old) as fleet:
            write_json(target / "expected.json", await copy_fleet(fleet, target))
    await old.python(SCRIPTS / "agent_state.py", target / "agent-state", target / "state" / "agent-eu")
    with tempfile.TemporaryDirectory() as directory:
        await copy_standalone(old, Path(directory), target / "standalone")
    await copy_installation(old, target / "installation")
    await copy_tie_breaker(old, target / "tie-breaker")
    with tempfile.TemporaryDirectory() as directory:
        async with old_fleet(Path(directory), old) as fleet:
            await copy_takeover(fleet, target / "takeover")


if __name__ == "__main__":
    output = Path(sys.argv[1]).resolve()
    output.mkdir(parents=True)
    asyncio.run(main(output, old_release()))
