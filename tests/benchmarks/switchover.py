# SPDX-License-Identifier: Apache-2.0
"""Measures the pause in PostgreSQL writes during a switchover, for the slowest of six pooled writers.

    python -m tests.benchmarks.switchover

gtm and HAProxy follow the same Patroni switchovers at the same time, with the same check timing.
"""

import asyncio
import tempfile
from contextlib import asynccontextmanager
from pathlib import Path
from statistics import median

from gtm.runtime.telemetry.log import configure_logging
from tests.database import guide
from tests.database.fleet import DATABASE_ADDRESSES, DatabaseLab, replicated_postgres
from tests.database.patroni import running_patroni
from tests.database.writers import CREATE_TABLE, pooled_writers
from tests.support.ports import free_port

_TARGETS = ["us", "eu"] * 5
_TIMED_PROMOTION = "TIMEFORMAT=%R; { time bash promote.sh >/dev/null 2>&1; } 2>>seconds\n"
_HAPROXY = """
global
    maxconn 100
listen database
    bind 127.0.0.1:{listen_port}
    timeout connect 4s
    timeout client 30m
    timeout server 30m
    timeout check {timeout}
    option httpchk GET {path}
    default-server inter {interval} rise {rise} fall {fall} on-marked-down shutdown-sessions
"""


@asynccontextmanager
async def running_haproxy(lab):
    port, config = free_port(), lab.directory / "haproxy.cfg"
    servers = "".join(
        f"    server {site} {address}:{lab.database_port} check port {lab.patroni_port}\n"
        for site, address in DATABASE_ADDRESSES.items()
    )
    config.write_text(_HAPROXY.format(listen_port=port, **guide.PATRONI_CHECK) + servers)
    process = await asyncio.create_subprocess_exec("haproxy", "-q", "-db", "-f", config)
    try:
        yield port
    finally:
        process.kill()
        await process.wait()


def report(title, seconds):
    print(f"{title}: median {median(seconds):.2f} s of {[round(value, 2) for value in seconds]}", flush=True)
    return median(seconds)


async def pause_against_haproxy(directory):
    lab = DatabaseLab(directory, "healthCheck")
    async with running_patroni(lab) as patroni, running_haproxy(lab) as port, lab:
        await patroni.servers["eu"].query(CREATE_TABLE)
        await lab.run("gtm apply -f db.yaml")
        async with (
            pooled_writers(lab.gateway_addresses, lab.gateway_port) as gtm,
            pooled_writers(["127.0.0.1"] * len(lab.gateway_addresses), port) as haproxy,
        ):

            async def reach(site):
                await gtm.reach(patroni.servers[site])
                await haproxy.reach(patroni.servers[site])

            await reach("eu")
            for target in _TARGETS:
                await patroni.switch_over(target)
                await reach(target)
    return report("Patroni, gtm", gtm.pauses_s()) / report("Patroni, HAProxy", haproxy.pauses_s())


async def pause_beyond_command(directory):
    lab = DatabaseLab(directory, "manual")
    (directory / "timed.sh").write_text(_TIMED_PROMOTION)
    async with replicated_postgres(lab) as servers, lab:
        await servers["eu"].query(CREATE_TABLE)
        for command in guide.OPENING_COMMANDS:
            await lab.run(command)
        async with pooled_writers(lab.gateway_addresses, lab.gateway_port) as writers:
            await writers.reach(servers["eu"])
            for target in _TARGETS:
                await lab.run(f"gtm switchover shop/db --to {target} --run 'bash timed.sh' --yes")
                await writers.reach(servers[target])
    commands_s = [float(line) for line in (directory / "seconds").read_text().split()]
    report("The operator's command", commands_s)
    beyond_s = [pause - command for pause, command in zip(writers.pauses_s(), commands_s, strict=True)]
    return report("The pause beyond it", beyond_s)


def measure(benchmark):
    with tempfile.TemporaryDirectory(prefix="gtm-switchover-") as directory:
        return asyncio.run(benchmark(Path(directory)))


def ratios():
    configure_logging("error")
    return {
        "switchover_pause_s": measure(pause_beyond_command),
        "patroni_pause": measure(pause_against_haproxy),
    }


if __name__ == "__main__":
    print(ratios())
