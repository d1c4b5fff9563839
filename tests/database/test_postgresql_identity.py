# SPDX-License-Identifier: Apache-2.0
"""The guide's policies, replication through the gateways and identity faults, with injected sidecars."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import pods, postgres

pytestmark = [
    pytest.mark.integration,
    pytest.mark.faults,
    pytest.mark.timeout(900),
    pytest.mark.skipif(postgres.BIN is None, reason="PostgreSQL is not installed"),
    pytest.mark.skipif(bool(pods.SKIP_REASON), reason=pods.SKIP_REASON),
]


def run_scenario(name, directory):
    command = [sys.executable, "-u", "-m", "tests.database.identity_scenarios", name, directory]
    subprocess.run(command, cwd=Path(__file__).parents[2], check=True)


@pytest.mark.parametrize("scenario", ["intercepted-port", "excluded-port"])
def test_replication_through_gateways_loses_no_write_and_rejects_the_application(tmp_path, scenario):
    run_scenario(scenario, tmp_path)


def test_new_pods_and_expired_certificates_match_the_fault_table(tmp_path):
    run_scenario("lost-agents", tmp_path)


def test_status_reports_a_port_that_the_servers_sidecar_closes(tmp_path):
    run_scenario("not-enforced", tmp_path)
