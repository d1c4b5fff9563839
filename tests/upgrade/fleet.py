# SPDX-License-Identifier: Apache-2.0
"""A fleet that starts on the previous release, and whose processes can be restarted on another release."""

import asyncio
import json
import secrets
import shutil
import time
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gtm.api.client import ApiClient
from gtm.model.errors import GtmError
from gtm.runtime.files.atomic import replace_file
from tests.support.command import Ran, finish
from tests.support.ports import free_port
from tests.support.waiting import until_answered
from tests.upgrade.release import CURRENT, DEADLINE_S, HERE, SCRIPTS, Release

SIGNED_ZONE = "signed.example.com"


async def wait_until_empty(find_problems) -> None:
    """Poll until `find_problems` returns nothing. A timeout reports the last problems."""
    problems = []

    async def solved() -> bool:
        try:
            problems[:] = await find_problems()
        except (GtmError, OSError) as error:
            problems[:] = [repr(error)]
        return not problems

    try:
        await until_answered(solved, DEADLINE_S, pause_s=0.3)
    except TimeoutError:
        raise AssertionError(f"still after {DEADLINE_S:.0f} s: {problems}") from None


class Fleet:
    """Three clusters, two managers, two DNS nodes and three etcd members, run by scripts/old_lab.py."""

    def __init__(self, directory: Path, old: Release, driver: asyncio.subprocess.Process, lab: dict) -> None:
        self.directory, self.old, self._driver = directory, old, driver
        self.root, self.data = directory / "lab", Path(lab["data"])
        self.identities = self.root / "identities"
        # With an identity inside the lab's directory, `gtm drill run` would send load of its own.
        self._operator = shutil.copytree(self.identities / "operator", directory / "operator")
        topology = lab["topology"]
        self.clusters = {cluster["name"]: cluster for cluster in topology["clusters"]}
        self.gateways = {each["name"]: each for one in topology["clusters"] for each in one["gateways"]}
        self.managers = [node["name"] for node in topology["managers"]]
        self.dns_nodes = [node["name"] for node in topology["dns_nodes"]]
        self.nodes = {node["name"]: node for node in (*topology["managers"], *topology["dns_nodes"])}
        self.agents = [f"agent-{name}" for name in self.clusters]
        self.releases = dict.fromkeys([*self.nodes, *self.agents], old)
        self._etcd = [f"https://{member['address']}:{member['client']}" for member in topology["etcd"]]

    async def _send(self, name: str, environment: dict[str, str] | None) -> dict[str, list[int]]:
        self._driver.stdin.write(json.dumps([name, environment]).encode() + b"\n")
        return json.loads(await self._driver.stdout.readline())

    async def pids(self) -> dict[str, list[int]]:
        """Return the PIDs of each process and its workers."""
        return await self._send("", None)

    async def stop(self, name: str) -> None:
        """Stop a process with SIGTERM."""
        await self._send(name, None)

    async def restart(self, name: str, release: Release) -> None:
        """Stop a process with SIGTERM, and start it on `release` with the same settings and state."""
        await self.stop(name)
        await self._send(name, release.environment)
        self.releases[name] = release

    async def restart_envoy(self, name: str) -> None:
        """Stop an Envoy with SIGTERM, and start it on its bootstrap file."""
        await self.stop(name)
        await self._send(name, CURRENT.environment)

    async def gtm(self, release: Release, *arguments, manager: str = "manager-1", **options) -> Ran:
        """Run a release's CLI against one manager."""
        identity, api = str(self._operator), self.nodes[manager]["api"]
        return await release.gtm(
            *arguments, GTM_API=api, GTM_IDENTITY=identity, TMPDIR=str(self.directory), **options
        )

    async def get(self, node: str, path: str):
        """Return a response of one manager's or DNS node's API."""
        async with ApiClient([self.nodes[node]["api"]], self._operator) as client:
            return await client.get(path)

    async def _read_etcd(self) -> dict:
        root = self.identities / "root"
        process = await asyncio.create_subprocess_exec(
            *(
                "etcdctl",
                f"--endpoints={','.join(self._etcd)}",
                "--dial-timeout=60s",
                "--command-timeout=60s",
            ),
            *(f"--cacert={root}/bundle.pem", f"--cert={root}/svid.pem", f"--key={root}/key.pem"),
            *("get", "--prefix", "/gtm/v1/", "--write-out=json"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        ran = await finish(process, timeout_s=DEADLINE_S)
        assert ran.code == 0, ran.err
        return ran.json()

    async def revision(self) -> int:
        """Return the revision of the last write to a key of gtm."""
        return max(each["mod_revision"] for each in (await self._read_etcd())["kvs"])

    async def records(self) -> dict[str, str]:
        """Return all etcd records, by key without the prefix."""
        return {
            b64decode(each["key"]).decode().removeprefix("/gtm/v1/"): b64decode(each.get("value", "")).decode(
                errors="surrogateescape"
            )
            for each in (await self._read_etcd())["kvs"]
        }

    async def settle(self, *, ramps: bool = False) -> None:
        """Wait until every node has settled and every gateway is synced, and optionally for ramps to end."""

        async def find_problems() -> list[str]:
            statuses = {name: await self.get(name, "status") for name in self.nodes}
            problems = [f"{name} has not settled" for name, each in statuses.items() if not each["settled"]]
            # Managers of different releases build different assignments, and an agent follows only one.
            rows = [row for name in self.managers for row in statuses[name]["gateways"]]
            synced = {row["gateway"] for row in rows if row["state"] == "SYNCED"}
            problems += [str(row) for row in rows if row["gateway"] not in synced]
            problems += [f"{name} is not synced" for name in self.gateways.keys() - synced]
            status = statuses["manager-1"]
            problems += [
                str(row)
                for row in status["clusters"]
                if row["liveness"] != "FRESH" or row["sides_out"] or row["gateways_in"] != row["gateways"]
            ]
            if ramps and status["next_change_at"] is not None:
                problems.append("a ramp is in progress")
            return problems

        await wait_until_empty(find_problems)

    async def write_history(self) -> None:
        """Use the old CLI to write resources, overrides, a drill report and their audit records."""
        old = self.old
        await self.gtm(old, "apply", "-f", HERE / "resources.yaml", "--reason", "add resources")
        await self.gtm(old, "apply", "-f", HERE / "resources-0.3.0.yaml", "--reason", "allow transfers")
        await self.settle(ramps=True)
        await self.gtm(old, "drill", "run", "drain-ap", "--reason", "rehearsal", "--yes")
        await self._start_rollout_and_seed_demand()
        backends = {site: self.clusters[site]["backends"][0] for site in ("eu", "us")}
        endpoints = {site: (each["addresses"][0], each["port"]) for site, each in backends.items()}
        await self.open_database("db", endpoints)
        await self.gtm(
            old, "drain", "eu", "--service", "shop/web", "--step", "100%", "--reason", "bad release"
        )
        weight = ("weight", "--weight", "30", "--service", "shop/checkout")
        await self.gtm(old, "override", "set", "us", *weight, "--reason", "canary")
        await self.edit_a_zone()

    async def edit_a_zone(self) -> None:
        """Write a zone twice, so that the last audit record is an edit that a test can roll back."""
        for reason, address in (("add a zone", "192.0.2.1"), ("edit a zone", "192.0.2.2")):
            await self.gtm(self.old, "apply", "-f", "-", "--reason", reason, stdin=zone_manifest(address))
        await self.settle()

    async def add_checked_targets(self) -> None:
        """Add a service with two health checks for each target, and an order of sites for one locality."""
        backends = {site: self.clusters[site]["backends"][0] for site in ("eu", "us")}
        checks = [{"name": "web", "protocol": "HTTP", "path": "/healthz"}, {"name": "db", "protocol": "TCP"}]
        spec = {
            "hosts": ["checked.shop.example.com"],
            "targets": [
                {
                    "cluster": site,
                    "address": backend["addresses"][0],
                    "checks": {check["name"]: {"port": backend["port"]} for check in checks},
                }
                for site, backend in backends.items()
            ],
            "healthChecks": [check | {"port": 80} for check in checks],
            "minimumChecks": 1,
            "routing": {"orderByLocality": {"ap": ["us", "eu"]}},
        }
        metadata = {"namespace": "shop", "name": "checked"}
        manifest = {"apiVersion": "gtm.internal/v1alpha1", "kind": "GlobalService", "metadata": metadata}
        await self.gtm(self.old, "apply", "-f", "-", stdin=json.dumps(manifest | {"spec": spec}))

    def export(self, site: str, *services: dict) -> None:
        """Add services to a cluster's static source."""
        file = self.root / "config" / f"services-{site}.yaml"
        content = {"services": [*yaml.safe_load(file.read_text())["services"], *services]}
        replace_file(file, yaml.safe_dump(content).encode(), 0o644)

    async def open_database(self, name: str, endpoints: dict[str, tuple[str, int]], **fields: object) -> int:
        """Use the old CLI to open a single-active service in eu, and return the gateways' port."""
        metadata, port = {"namespace": "data", "name": name}, {"port": 5432, "protocol": "TCP"}
        gateway_port = free_port()
        spec = {
            "ports": [port | {"name": "sql", "gatewayPort": gateway_port}],
            "routing": {"singleActive": "manual"},
        }
        manifest = {"apiVersion": "gtm.internal/v1alpha1", "kind": "GlobalService", "metadata": metadata}
        await self.gtm(self.old, "apply", "-f", "-", stdin=json.dumps(manifest | {"spec": spec}))
        for site, (address, endpoint_port) in endpoints.items():
            export = metadata | port | fields | {"endpoints": [{"address": address, "port": endpoint_port}]}
            self.export(site, export)

        async def find_missing_exports() -> list[str]:
            plan = (await self.get("manager-1", "plan"))["services"].get(f"data/{name}", {})
            return [site for site in endpoints if not plan.get("clusters", {}).get(site, {}).get("healthy")]

        await wait_until_empty(find_missing_exports)
        await self.gtm(self.old, "switchover", f"data/{name}", "--to", "eu", "--yes")
        return gateway_port

    async def undo_a_synced_change(self) -> None:
        """Have the managers watch an edit of a synced zone, and roll it back. The watch takes two minutes."""
        for address, flags in (("192.0.2.1", ()), ("192.0.2.2", ("--undo-if-broken",))):
            zone = json.loads(zone_manifest(address, "synced"))
            zone["metadata"]["annotations"] = {"gtm.internal/source": "eu"}
            apply = ("apply", "-f", "-", "--force", "--reason", "sync a zone", *flags)
            await self.gtm(self.old, *apply, stdin=json.dumps(zone), codes=(0, 8, 9))
        records = (await self.gtm(self.old, "audit", "-o", "json")).json()
        edit = max(each["record"] for each in records if each["why"] == "sync a zone")
        await self.gtm(self.old, "rollback", edit, "--force", "--reason", "undo the edit")

    async def _start_rollout_and_seed_demand(self) -> None:
        resources, csv = HERE / "resources-0.2.0.yaml", self.directory / "demand.csv"
        await self.gtm(self.old, "apply", "-f", resources, "--reason", "add a rollout")
        await self.settle()
        # The drill has just ended, so a safety check may reject the start.
        await self.gtm(self.old, "rollout", "start", "shop/web-v2", "--force", "--reason", "release v2")
        rows = [f"{int(time.time()) - 300 * age},{10 + age}\n" for age in range(2, 26)]
        csv.write_text("time,value\n" + "".join(rows))
        await self.gtm(self.old, "seed-demand", "shop/web", "--csv", csv)


def zone_manifest(address: str, name: str = "edited") -> str:
    """Return a zone in which `www.<name>.example.com` has this address."""
    spec = {
        "origin": f"{name}.example.com",
        "soa": {"mname": "ns1.example.com", "rname": "hostmaster.example.com"},
        "ns": ["ns1.example.com"],
        "records": [{"name": "www", "type": "A", "values": [address]}],
    }
    return json.dumps(
        {"apiVersion": "gtm.internal/v1alpha1", "kind": "DnsZone", "metadata": {"name": name}, "spec": spec}
    )


@asynccontextmanager
async def notification_settings(directory: Path) -> AsyncIterator[dict]:
    """Run a webhook that accepts every message, and yield the settings that send to it."""

    async def accept(_request) -> web.Response:
        return web.Response()

    secret = directory / "webhook.secret"
    secret.write_text(f"whsec_{b64encode(secrets.token_bytes(32)).decode()}")
    async with RawTestServer(accept) as server:
        destination = {"name": "pager", "url": str(server.make_url("/")), "secret_file": str(secret)}
        yield {"notifications": {"destinations": [destination], "group_wait": "1s"}}


@asynccontextmanager
async def old_fleet(directory: Path, old: Release, drain_time_s: int = 0) -> AsyncIterator[Fleet]:
    """Run the fleet in `directory`. The processes' logs remain in its `logs` subdirectory."""
    keys, log = directory / "dnssec", directory / "driver.log"
    await old.gtm("dns", "keys", "generate", SIGNED_ZONE, "--keys", keys, "--split")
    async with notification_settings(directory) as notifications:
        with log.open("wb") as stderr:
            driver = await old.start(
                *(SCRIPTS / "old_lab.py", directory / "lab", keys, json.dumps(notifications), drain_time_s),
                stderr=stderr,
                UPGRADE_IMPORT_LOG=str(directory / "imports.log"),
            )
        try:
            line = await driver.stdout.readline()
            assert line, log.read_text()
            yield Fleet(directory, old, driver, json.loads(line))
        finally:
            if (logs := directory / "lab" / "logs").exists():
                logs.rename(directory / "logs")
            driver.stdin.close()
            await driver.communicate()
