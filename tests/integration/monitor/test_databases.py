# SPDX-License-Identifier: Apache-2.0
"""The checks in the health check guide, against real Redis and MariaDB servers."""

import asyncio
import getpass
import os
import re
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import yaml

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.checker import AddressChecker, SharedCheckResources
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import CheckTarget, LocalCheckError
from tests.support.ports import free_port
from tests.support.skips import not_applicable
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[3]
MARIADBD = shutil.which("mariadbd", path=f"{os.environ['PATH']}:/usr/sbin")
UNSHARE = ["unshare", "--map-root-user", "--mount", "--net"]
ADDRESS = "192.0.2.1"
"""Exists only in the test's network namespace. MariaDB never bans loopback, or an address without a name."""
CONNECT_ONLY = {"protocol": "TCP"}


def documented(heading, pattern):
    section = (ROOT / "docs/routing/health-checks.md").read_text().partition(f"### {heading}\n")[2]
    return re.search(pattern, section, re.DOTALL)[1]


def documented_check(heading):
    return yaml.safe_load(documented(heading, "```yaml\n(.*?)```"))["healthCheck"]


async def failure(fields, port, address="127.0.0.1"):
    target = CheckTarget(HealthCheck.model_validate({**fields, "timeout": "60s"}), address, port)
    with closing(AddressChecker(SharedCheckResources(CheckSettings(), "gtm"), target, address)) as checker:
        try:
            return await checker.run()
        except LocalCheckError as error:  # a failure while this process stalled
            return str(error)


def wait_for(expected_failure, *check):
    async def matches():
        return await failure(*check) == expected_failure

    asyncio.run(until_answered(matches))


@contextmanager
def running(*command):
    with subprocess.Popen(command) as process:
        try:
            yield
        finally:
            process.kill()


@pytest.mark.skipif(not shutil.which("redis-server"), reason="needs Redis")
def test_the_redis_check_passes_only_on_the_master(tmp_path):
    port, check = free_port(), documented_check("Redis")

    def redis(command):
        subprocess.run(["redis-cli", "-e", "-p", str(port), *command.split()], check=True)

    with running("redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", tmp_path):
        wait_for(None, check, port)
        redis(f"REPLICAOF 127.0.0.1 {free_port()}")
        wait_for("response lacks the expected data", check, port)
        redis("REPLICAOF NO ONE")
        wait_for(None, check, port)
        redis("ACL SETUSER " + documented("Redis", "`user (.*?)`"))
        redis("CONFIG SET requirepass secret")
        wait_for("response lacks the expected data", check, port)
        login = documented("Redis", r"`(AUTH .*?)\\r")
        wait_for(None, {**check, "send": f"{login}\r\n{check['send']}"}, port)


@pytest.mark.skipif(not MARIADBD, reason="needs MariaDB")
def test_the_mariadb_check_is_never_banned_and_notices_a_ban(tmp_path):
    if subprocess.run([*UNSHARE, "true"], check=False).returncode:
        pytest.skip(not_applicable("this host allows no user namespaces"))
    (tmp_path / "hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} gateway.test\n")
    script = f'mount --bind "$0" /etc/hosts && ip link set lo up && ip addr add {ADDRESS} dev lo && exec "$@"'
    command = [*UNSHARE, "sh", "-c", script, tmp_path / "hosts", sys.executable, "-m", __name__, tmp_path]
    subprocess.run(command, check=True, cwd=ROOT)


def check_mariadb(directory):
    os.chdir(directory)
    options = ["--no-defaults", f"--datadir={directory}/data", "--innodb-log-file-size=4M"]
    subprocess.run(["mariadb-install-db", *options, "--force", "--skip-test-db"], check=True)
    check, server = documented_check("MariaDB"), (3306, ADDRESS)

    def sql(statement):
        return subprocess.check_output(["mariadb", "--no-defaults", "-NS", "data/socket", "-e", statement])

    def is_banned():
        login = ["mariadb", "--no-defaults", "-h", ADDRESS, "-u", "gtm", "-e", "SELECT 1"]
        return b"1129" in subprocess.run(login, check=False, capture_output=True).stderr

    def failures(fields):
        return {asyncio.run(failure(fields, *server)) for _ in range(250)}

    with running(MARIADBD, *options, f"--user={getpass.getuser()}", "--socket=socket"):
        wait_for("response lacks the expected data", check, 3306)
        sql("CREATE USER 'app'@'%'")
        assert None not in failures(check), "the check's user is missing"
        assert not is_banned()

        sql(documented("MariaDB", "```sql\n(.*?)```"))
        aborted = sql("SHOW GLOBAL STATUS LIKE 'Aborted%'")
        assert failures(check) == {None}
        assert sql("SHOW GLOBAL STATUS LIKE 'Aborted%'") == aborted
        assert not is_banned()

        # Waiting for the greeting or the error keeps these connections from piling up.
        failures({**CONNECT_ONLY, "expect": {"hex": "00"}})
        assert is_banned()
        assert asyncio.run(failure(CONNECT_ONLY, *server)) is None
        assert None not in failures(check)
        sql("FLUSH HOSTS")
        assert asyncio.run(failure(check, *server)) is None


if __name__ == "__main__":
    check_mariadb(sys.argv[1])
