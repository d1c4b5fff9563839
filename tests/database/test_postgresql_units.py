# SPDX-License-Identifier: Apache-2.0
"""install-postgresql.sh, with the real systemd and Debian's PostgreSQL units. One machine has both sites."""

import asyncio
import json
import uuid
from contextlib import closing

import pytest

from tests.support import postgres, vms

pytestmark = [
    pytest.mark.integration,
    pytest.mark.faults,
    pytest.mark.skipif(postgres.BIN is None, reason="PostgreSQL is not installed"),
    pytest.mark.skipif(bool(vms.SKIP_REASON), reason=vms.SKIP_REASON),
]
PORTS = {"eu": 5441, "us": 5442}
_INSTALL = r"""
printf '#!/bin/sh\nexec /opt/gtm/bin/python -m gtm_agent.hooks.wrapper "$@"\n' >/opt/gtm/bin/gtm-hook
chmod +x /opt/gtm/bin/gtm-hook
id gtm || useradd --system gtm
pg_createcluster $version eu --port 5441 -o ssl=off -o wal_keep_size=64MB \
    -o 'primary_conninfo=host=127.0.0.1 port=5442' -- --auth trust --no-sync
pg_createcluster $version us --port 5442 -o ssl=off -o wal_keep_size=64MB -- --auth trust --no-sync
systemctl start postgresql@$version-eu
psql -U postgres -p 5441 -f $hooks/heartbeat.sql -c 'create table orders ()'
rm -r /var/lib/postgresql/$version/us
runuser -u postgres -- pg_basebackup -p 5441 -R --no-sync -c fast -D /var/lib/postgresql/$version/us
systemctl start postgresql@$version-us

install_hooks() {
    sed "s/SITE=eu/SITE=$1/; s/main/$1/; s/15/$version/; s/5432/$2/; s/db-us.example.com/127.0.0.1 port=$3/
        s/$/\r/" $hooks/postgresql.env >settings
    $hooks/install-postgresql.sh $1/db settings
}
install_hooks eu 5441 5442
install_hooks us 5442 5441
"""


async def run_hook(machine, role, source, target, demote_output=""):
    """Start a hook through its socket, as the agent does."""
    site = source if role == "demote" else target
    variables = {"HOOK_ROLE": role, "NAMESPACE": site, "PLAN": "shop", "SERVICE": f"{site}/db"}
    variables |= {"FROM": source, "TO": target, "FENCED": "false", "DEMOTE_OUTPUT": demote_output}
    environment = {f"GTM_{name}": value for name, value in variables.items()}
    reader, writer = await asyncio.open_unix_connection(machine.path(f"/run/gtm-hooks/{site}.db-{role}.sock"))
    with closing(writer):
        for message in ({"execution": uuid.uuid4().hex, "create": True}, environment):
            await reader.readline()
            writer.write(json.dumps(message).encode() + b"\n")
        result = json.loads(await reader.readline())
    assert result["state"] == "succeeded", result
    return result


async def test_the_installed_units_move_the_database_there_and_back(tmp_path):
    async with vms.machines(tmp_path, {"db": "192.0.2.10"}) as booted:
        machine = booted["db"]
        await machine.run(f"version={postgres.BIN.parent.name} hooks={vms.CHECKOUT}/deploy/hooks{_INSTALL}")
        for source, target in [("eu", "us"), ("us", "eu")]:
            assert (await run_hook(machine, "check", source, target))["data_age_s"] > 0
            await machine.run(f"psql -U postgres -p {PORTS[source]} -c 'insert into orders default values'")
            demoted = await run_hook(machine, "demote", source, target)
            await run_hook(machine, "promote", source, target, demoted["output"])
        assert await machine.run("psql -U postgres -p 5441 -Atc 'select count(*) from orders'") == "2\n"
        await run_hook(machine, "check", "eu", "us")
