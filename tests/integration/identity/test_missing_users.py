# SPDX-License-Identifier: Apache-2.0
"""Restore, status and doctor report an etcd that has lost its users."""

import pytest
import yaml

from gtm.api.client import ApiClient
from gtm.model.errors import GtmError
from tests.integration.deploy.test_place import CLUSTER
from tests.support.command import Command, interrupt
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

PROBLEM = "authentication is off"


def manager_config(etcd, directory, api_address):
    identity = etcd.pki.manager()
    tls = {"ca": identity.bundle_path, "certificate": identity.svid_path, "key": identity.key_path}
    settings = {
        "name": "m1",
        "etcd": {"endpoints": [etcd.endpoint], "tls": {name: str(path) for name, path in tls.items()}},
        "api": {"listen": api_address},
        "xds": {"listen": f"127.0.0.1:{free_port()}"},
        "state_dir": str(directory / "state"),
        "identity": {"dir": str(identity.directory)},
    }
    (directory / "manager.yaml").write_text(yaml.safe_dump(settings))
    return str(directory / "manager.yaml")


async def wait_for_report(api, *, is_expected):
    async def status_agrees():
        try:
            status = await api.get("status")
        except GtmError:
            return False
        is_measured = status["etcd_connected"] and status["etcd_database"]
        return is_measured and (PROBLEM in str(status["incidents"])) == is_expected

    await until_answered(status_agrees, 90)
    assert (PROBLEM in str((await api.get("doctor"))["risks"])) == is_expected


async def test_a_restore_into_a_new_etcd_reports_the_missing_users(etcd, tmp_path):
    address, operator, backup = f"127.0.0.1:{free_port()}", etcd.pki.operator().directory, tmp_path / "backup"
    gtm = Command(tmp_path, GTM_API=address, GTM_IDENTITY=str(operator))
    await etcd.bootstrap("eu")
    manager = await gtm.start("serve", "--config", manager_config(etcd, tmp_path, address))
    try:
        async with ApiClient([address], operator) as api:
            await wait_for_report(api, is_expected=False)
            # The fixture's peer port has no TLS.
            assert "peer port admits clients at m0" in str((await api.get("doctor"))["risks"])
            await api.post("documents", {"text": CLUSTER, "reason": "test"})
            assert (await gtm("backup", str(backup))).code == 0

            await etcd.cluster.wipe()
            await wait_for_report(api, is_expected=True)
            restored = await gtm("restore", str(backup), "--yes", "--reason=test")
            assert restored.code == 0, restored.err
            assert PROBLEM in restored.out

            await etcd.bootstrap("eu")
            await wait_for_report(api, is_expected=False)
            assert PROBLEM not in (await gtm("restore", str(backup))).out
    finally:
        await interrupt(manager)
