# SPDX-License-Identifier: Apache-2.0
"""A Patroni cluster with synchronous replication, one member at each site, and an etcd of its own."""

import asyncio
import os
import signal
from contextlib import asynccontextmanager, suppress

import aiohttp
import yaml

from tests.database.fleet import DATABASE_ADDRESSES, OTHER_SITE
from tests.support.etcd import EtcdCluster
from tests.support.postgres import ACCESS_RULES, AS_OWNER, SETTINGS, Postgres, owned_directory
from tests.support.waiting import until_answered


class Patroni:
    def __init__(self, lab, directory, etcd_endpoint):
        self._lab, self._directory, self._etcd_endpoint = lab, directory, etcd_endpoint
        self._processes = {}
        self.servers = {
            site: Postgres(address, lab.database_port, directory / site)
            for site, address in DATABASE_ADDRESSES.items()
        }

    async def start(self, site):
        config = self._directory / f"{site}.yaml"
        config.write_text(yaml.safe_dump(self._settings(site)))
        with (self._lab.directory / f"patroni-{site}.log").open("a") as log:
            environment = {"PATH": self.servers[site].environment["PATH"]}
            self._processes[site] = await asyncio.create_subprocess_exec(
                *AS_OWNER, "patroni", config, env=environment, cwd="/", stdout=log, stderr=log
            )

    async def kill(self, site):
        """End Patroni and its server without a shutdown."""
        if process := self._processes.pop(site, None):
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
            pid_file = self.servers[site].data_dir / "postmaster.pid"
            with suppress(FileNotFoundError, ProcessLookupError):
                os.kill(abs(int(pid_file.read_text().split()[0])), signal.SIGQUIT)
                await until_answered(lambda: asyncio.to_thread(lambda: not pid_file.exists()))

    async def wait_for_role(self, site, role):
        async def has_role():
            with suppress(aiohttp.ClientError):
                async with aiohttp.request("GET", f"http://{self._api(site)}/{role}") as response:
                    return response.ok

        await until_answered(has_role, 180, pause_s=0.3)

    async def switch_over(self, target):
        await self.wait_for_role(target, "synchronous")
        body = {"leader": OTHER_SITE[target], "candidate": target}
        async with aiohttp.request("POST", f"http://{self._api(target)}/switchover", json=body) as response:
            assert response.ok, await response.text()

    def _api(self, site):
        return f"{DATABASE_ADDRESSES[site]}:{self._lab.patroni_port}"

    def _settings(self, site):
        server = self.servers[site]
        listen, user = f"{server.address}:{server.port}", {"username": "postgres"}
        return {
            "scope": "shop",
            "name": site,
            "restapi": {"listen": self._api(site), "connect_address": self._api(site)},
            "etcd3": {"host": self._etcd_endpoint},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": 20, "loop_wait": 1, "retry_timeout": 9, "synchronous_mode": True},
                "initdb": ["no-sync", "no-locale"],
            },
            "postgresql": {
                "listen": listen,
                "connect_address": listen,
                "data_dir": str(server.data_dir),
                "pgpass": str(self._directory / f"{site}.pgpass"),
                "authentication": {"superuser": user, "replication": user},
                "parameters": SETTINGS,
                "pg_hba": list(ACCESS_RULES),
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
            },
        }


@asynccontextmanager
async def running_patroni(lab):
    """Yield a cluster whose leader is in eu."""
    with owned_directory() as directory:
        async with EtcdCluster() as etcd:
            patroni = Patroni(lab, directory, etcd.endpoints[0])
            try:
                await patroni.start("eu")
                await patroni.wait_for_role("eu", "primary")
                await patroni.start("us")
                yield patroni
            finally:
                for site in patroni.servers:
                    await patroni.kill(site)
