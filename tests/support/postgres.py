# SPDX-License-Identifier: Apache-2.0
"""Real PostgreSQL servers on loopback. The user `postgres` needs no password."""

import asyncio
import os
import shutil
import tempfile
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.command import finish

BIN = max((path.parent for path in Path("/usr/lib/postgresql").glob("*/bin/postgres")), default=None)
_IS_ROOT = os.getuid() == 0
AS_OWNER = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "--") if _IS_ROOT else ()
"""PostgreSQL does not run as root."""
ACCESS_RULES = ("host all all all trust", "host replication all all trust")
SETTINGS = {
    "fsync": "off",
    "shared_buffers": "16MB",
    "unix_socket_directories": "",
    "wal_keep_size": "64MB",
    "wal_retrieve_retry_interval": "100ms",
}


@contextmanager
def owned_directory():
    with tempfile.TemporaryDirectory(prefix="gtm-postgres-") as directory:
        if _IS_ROOT:
            shutil.chown(directory, "nobody")
        yield Path(directory)


@dataclass(frozen=True)
class Postgres:
    address: str
    port: int
    data_dir: Path

    @property
    def environment(self):
        return {
            "PATH": f"{BIN}:/usr/bin:/bin",
            "PGDATA": str(self.data_dir),
            "PGHOST": self.address,
            "PGPORT": str(self.port),
            "PGUSER": "postgres",
        }

    async def run(self, *command):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE)
        process = await asyncio.create_subprocess_exec(
            *AS_OWNER, *command, env=self.environment, cwd="/", **pipes
        )
        ran = await finish(process)
        assert ran.code == 0, f"{command}: {ran.err}"
        return ran.out.strip()

    async def query(self, sql):
        return await self.run("psql", "-XAtc", sql)

    async def follow(self, primary):
        """Name the server to replicate from whenever this one is a standby."""
        await self.query(f"alter system set primary_conninfo = 'host={primary.address} port={primary.port}'")


@asynccontextmanager
async def running_postgres(address, port, *, standby_of=None):
    with owned_directory() as directory:
        server = Postgres(address, port, directory / "data")
        if standby_of:
            source = f"host={standby_of.address} port={standby_of.port}"
            options = ("--no-sync", "--checkpoint=fast", "--write-recovery-conf")
            await server.run("pg_basebackup", "-d", source, "-D", server.data_dir, *options)
        else:
            await server.run("initdb", "--no-sync", "--no-locale", "--wal-segsize=1", "-U", "postgres")
        settings = SETTINGS | {"listen_addresses": address, "port": port}
        lines = (f"{name} = '{value}'\n" for name, value in settings.items())
        (server.data_dir / "postgresql.conf").write_text("".join(lines))
        (server.data_dir / "pg_hba.conf").write_text("\n".join(ACCESS_RULES))
        try:
            await server.run("pg_ctl", "start", "--log", directory / "server.log")
            yield server
        finally:
            if (server.data_dir / "postmaster.pid").exists():
                await server.run("pg_ctl", "stop", "--mode=immediate")
