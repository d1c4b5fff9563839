# SPDX-License-Identifier: Apache-2.0
"""`gtm up` loads no code that only a fleet needs."""

import pytest

from tests.benchmarks.startup import SERVICE
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.upgrade.release import CURRENT

pytestmark = pytest.mark.integration

FLEET_MODULES = {
    "cryptography",
    "envoy",
    "etcd3",
    "google.protobuf",
    "grpc",
    "gtm.kubernetes",
    "kubernetes",
    "numpy",
}


async def test_a_plain_file_loads_no_fleet_code(tmp_path):
    site = Standalone(tmp_path)
    site.environment = {"PYTHONPROFILEIMPORTTIME": "1"}
    site.file.write_text(zone() + SERVICE % free_port())
    async with site.running():
        await site.until_answer("ns1.shop.test", "127.0.0.1")
        await CURRENT.gtm("status", codes=(0, 1), TMPDIR=str(tmp_path))

    imported = {line.rpartition("|")[2].strip() for line in site.log.read_text().splitlines()}
    assert {"gtm.routing.compute", "gtm.dns.serving.served_table"} <= imported, "both processes are traced"
    assert not imported & FLEET_MODULES
